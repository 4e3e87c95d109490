// The table of nodes. The URL has the view, the controller filters and sorts, and the overview keeps the states live.

import { call, explain, withQuery } from "./api.js";
import { columnMenu } from "./columns.js";
import { saveCSV } from "./csv.js";
import { changes, h, redraw } from "./dom.js";
import { count, number, parseSelection } from "./format.js";
import { cluster, load } from "./live.js";
import { describe } from "./looks.js";
import { nodeMenus } from "./menus.js";
import { unfinishedOperations } from "./operations.js";
import { href } from "./route.js";
import { foldNames, rackSelection } from "./selection.js";
import { imageLink, nodeLink, note, stateOf, warnings } from "./widgets.js";

/**
 * @import { Leaf } from "./dom.js"
 * @typedef {{filter: string, select: string, columns: string, sort: string}} View The parameters of the URL and of the
 *   request, except the page.
 */

const pageSize = 100;

/** Milliseconds after which a page is loaded again, since states may decide which rows it has. */
const maxAge = 5000;

/** The last page, which stays in view until the next has come. @type {Api.NodeTable | undefined} */
let last;

/** The checked nodes, on all pages. Another filter or selection clears them, so that no action hits hidden rows. */
const checked = {
  /** @type {Set<string>} */
  names: new Set(),
  /** The names as a selection. */
  select: "",
  /** The scopeOf the view in which they were checked. */
  under: "",
  /** The node that was clicked last. */
  latest: "",
};

/** Why the last request for all rows failed. */
let failure = "";

/**
 * Returns the view of a route, and the latest answer with its page of rows.
 * @param {import("./route.js").Route} route
 */
export function loadRows({ query }) {
  const parameter = (/** @type {string} */ name) => query.get(name) ?? "";
  /** @type {View} */
  const view = {
    filter: parameter("filter"),
    select: parameter("select"),
    columns: parameter("columns"),
    sort: parameter("sort"),
  };
  const page = Math.max(1, Number.parseInt(parameter("page")) || 1);
  // Each step of an operation is a revision, and changes no setting.
  const costly = unfinishedOperations().length > 0;
  /** @type {import("./live.js").Loaded<Api.NodeTable>} */
  const answer = load("/v1/table", maxAge, { ...view, offset: (page - 1) * pageSize, limit: pageSize }, { costly });
  return { view, answer };
}

/** @param {import("./route.js").Route} route */
export function tableView(route) {
  const { view, answer: { value, error } } = loadRows(route);
  last = value ?? (error ? undefined : last);
  if (checked.under !== scopeOf(view)) Object.assign(checked, { names: new Set(), select: "", under: scopeOf(view) });
  const gone = [...checked.names].filter((name) => !cluster.cells.has(name)); // deleted, or outside the user's limit
  if (gone.length > 0) check(gone, false);
  return [
    h("h1.hidden", {}, "Nodes"),
    h("section.card.nodes", { "aria-label": "Nodes" },
      toolbar(view),
      (error || failure) && h("p.notice.bad", { role: "alert" }, error || failure, " ",
        !value && h("a", { href: href("nodes") }, "Reset the table")),
      warnings(last?.warnings),
      last ? [summary(view, last), rows(view, last, !value)] : !error && note("Loading…")),
  ];
}

/** @param {View} view */
function scopeOf({ filter, select }) {
  return JSON.stringify([filter, select]);
}

/**
 * Returns the URL of a view with some changes, by default on its first page.
 * @param {View} view
 * @param {Partial<View> & {page?: number}} changed
 */
function link(view, changed) {
  return href("nodes", "", { ...view, ...changed });
}

/** @param {View} view */
function toolbar(view) {
  /** @param {HTMLFormElement | null} form */
  const typed = (form) => link(view, { filter: form?.filter.value, select: parseSelection(form?.select.value) });
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    location.hash = typed(event.target);
  };
  // The text applies while it is typed, without an entry in the browser's history for each letter.
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => location.replace(typed(target.form));
  const plain = { autocomplete: "off", spellcheck: "false" };
  return h("div.toolbar", {},
    h("form", { onsubmit },
      h("input", { name: "filter", value: view.filter, "aria-label": "Filter by text", ...plain, oninput,
        placeholder: "Filter by text", maxlength: 200 }),
      h("input", { name: "select", value: view.select, "aria-label": "Selection of nodes", ...plain,
        placeholder: "Select, such as @rack3 or &state=failing" }),
      h("button", {}, "Filter"),
      (view.filter || view.select) && h("a", { href: link(view, { filter: "", select: "" }) }, "Clear")),
    h("div.buttons", {},
      last && columnMenu(view.columns ? view.columns.split(",") : (last.columns ?? []).map(({ name }) => name),
        (columns) => location.replace(link(view, { columns }))),
      h("button", { onclick: () => withAllRows(view, exportRows), disabled: !last }, "Export CSV")));
}

/**
 * Requests the rows of all pages.
 * @param {View} view
 * @param {(table: Api.NodeTable) => void} use
 */
async function withAllRows(view, use) {
  failure = "";
  await call("GET", withQuery("/v1/table", view)).then(use, (error) => failure = explain(error));
  redraw();
}

/** @param {Api.NodeTable} table */
function exportRows({ columns, rows }) {
  const texts = (rows ?? []).map(({ values }) => (values ?? []).map((value, i, [name]) => {
    const cell = cluster.cells.get(name);
    return cell && columns?.[i].name === "state" ? describe(cell) : value;
  }));
  saveCSV(`${cluster.parts.summary?.cluster}-nodes.csv`, [(columns ?? []).map(({ title }) => title), ...texts]);
}

/** @param {Api.NodeTable} table */
function namesOf({ rows }) {
  return (rows ?? []).map(({ values }) => values?.[0] ?? "");
}

/**
 * @param {string[]} names
 * @param {boolean} on
 */
function check(names, on) {
  names.forEach((name) => on ? checked.names.add(name) : checked.names.delete(name));
  checked.select = foldNames(checked.names);
  redraw();
}

/**
 * Shows how many rows there are and which are checked, with the actions on these. It has the buttons for the pages too,
 * which the keyboard would reach only after hundreds of links if they stood below the rows.
 * @param {View} view
 * @param {Api.NodeTable} table
 */
function summary(view, table) {
  const { total } = table, { select, names: { size } } = checked;
  const checkAll = () => withAllRows(view, (all) => checked.under === scopeOf(view) && check(namesOf(all), true));
  const complete = size >= total;
  return h("div.toolbar", {},
    h("p", { role: "status" },
      h("strong", {}, count(total, "node")), total < cluster.cells.size && ` of ${number(cluster.cells.size)}`,
      size > 0 && `, ${number(size)} checked`),
    size > 0 && h("code.clip", { title: select }, select),
    total > 0 && h("button.plain", { onclick: complete ? () => check([...checked.names], false) : checkAll },
      complete ? "Uncheck all" : `Check all ${number(total)}`),
    h("div.buttons", {}, pages(view, table), nodeMenus(select)));
}

/**
 * @param {View} view
 * @param {Api.NodeTable} table
 * @param {boolean} outdated another page is on its way
 */
function rows(view, table, outdated) {
  const names = namesOf(table), columns = table.columns ?? [];
  if (names.length === 0) return note(cluster.cells.size > 0 ? "No node matches." : "There are no nodes yet.");
  const ticked = names.filter((name) => checked.names.has(name)).length;

  /** With Shift, a click also applies to the rows up to the one that was clicked before. */
  const box = (/** @type {string} */ name) => checkBox(`Check ${name}`, checked.names.has(name), ({ shiftKey }) => {
    const from = shiftKey && names.includes(checked.latest) ? checked.latest : name;
    const ends = [names.indexOf(from), names.indexOf(name)];
    check(names.slice(Math.min(...ends), Math.max(...ends) + 1), !checked.names.has(name));
    checked.latest = name;
  });
  /** @type {(row: Api.TableRow, index: number) => Leaf} */
  const line = ({ values, match }, i) => h(checked.names.has(names[i]) ? "tr.checked" : "tr", { key: names[i] },
    h("td", {}, box(names[i])),
    h("th", { scope: "row" }, nodeLink(names[i]), match && h("div.muted.clip", {}, `${match.field} ${match.value}`)),
    columns.slice(1).map(({ name }, at) => h("td", {}, content(view, name, names[i], values?.[at + 1] ?? ""))));

  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": "Table of nodes", "aria-busy": `${outdated}` },
    h("table", { "aria-label": "Nodes" },
      h("thead", {}, h("tr", {},
        h("td", {}, checkBox("Check the rows of this page", ticked === names.length || ticked > 0 && "mixed",
          () => check(names, ticked === 0))),
        columns.map((column) => heading(view, column)))),
      h("tbody", {}, (table.rows ?? []).map(line))));
}

/**
 * @param {string} label
 * @param {boolean | "mixed"} state
 * @param {(event: MouseEvent) => void} onclick
 */
function checkBox(label, state, onclick) {
  return h("input", { type: "checkbox", "aria-label": label, onclick,
    checked: state === true, "data-mixed": state === "mixed" });
}

/**
 * @param {View} view
 * @param {Api.TableColumn} column
 */
function heading(view, { name, title }) {
  const sort = view.sort || "name", order = sort === name ? "ascending" : sort === `-${name}` && "descending";
  const onclick = () => location.replace(link(view, { sort: sort === name ? `-${name}` : name }));
  return h("th", { scope: "col", "aria-sort": order }, h("button.plain", { onclick }, title));
}

/**
 * @param {View} view
 * @param {string} column
 * @param {string} node
 * @param {string} value
 */
function content(view, column, node, value) {
  const cell = cluster.cells.get(node);
  switch (column) {
    case "state":
      return cell ? [stateOf(cell), cell.jobs && h("div.muted.clip", { title: cell.jobs }, cell.jobs)] : value;
    case "running": return imageLink(cell ? cell.running : value);
    case "rack": return value && h("a", { href: link(view, { select: rackSelection(value) }) }, value);
    default: return value.length > 30 ? h("span.clip", { title: value }, value) : value;
  }
}

/**
 * @param {View} view
 * @param {Api.NodeTable} table
 */
function pages(view, { offset, total }) {
  const page = Math.floor(offset / pageSize) + 1, final = Math.ceil(total / pageSize);
  /** @type {(label: string, sign: string, to: number) => Leaf} */
  const turn = (label, sign, to) => {
    const possible = to >= 1 && to <= final && to !== page;
    const onclick = () => possible && location.assign(link(view, { page: to > 1 ? to : undefined }));
    // A button that became disabled would lose the focus.
    return h("button", { onclick, title: label, "aria-label": label, "aria-disabled": `${!possible}` }, sign);
  };
  return final > 1 && h("nav.buttons", { "aria-label": "Pages" },
    h("p.muted", { role: "status" },
      `Rows ${number(offset + 1)} to ${number(Math.min(total, offset + pageSize))}`),
    turn("First page", "«", 1), turn("Previous page", "‹", page - 1),
    turn("Next page", "›", page + 1), turn("Last page", "»", final));
}

/** The offset of the page in view. Another page is shown from its top. @type {number | undefined} */
let shownOffset;

changes.addEventListener("rendered", () => {
  const section = document.querySelector("section.nodes");
  if (!section) {
    [last, failure, checked.under] = [undefined, "", ""];
    return;
  }
  // An attribute no longer changes a check box once that has been clicked.
  for (const box of section.querySelectorAll("input")) {
    box.checked = box.defaultChecked;
    box.indeterminate = "mixed" in box.dataset;
  }
  if (last?.offset !== shownOffset) section.querySelector(".scroll")?.scrollTo({ top: 0 });
  shownOffset = last?.offset;
  if (last && performance.getEntriesByName("table-painted").length === 0) performance.mark("table-painted");
});
