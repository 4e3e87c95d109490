// The view of the whole cluster: problems, figures, and the grid of nodes with its selection.

import { actionButton } from "./action.js";
import { h, redraw } from "./dom.js";
import { bytes, count, nanoseconds, number, parseSelection, scaleEnd } from "./format.js";
import { grid } from "./grid.js";
import { cluster, limit } from "./live.js";
import { labelOf, lookOf, looks, readyVariants, stages, symbol } from "./looks.js";
import { nodeMenus } from "./menus.js";
import { operationBadge, operationBar, operationTable, unfinishedOperations } from "./operations.js";
import { clusterProblems } from "./problems.js";
import { href, selectionHref } from "./route.js";
import { rackSelection } from "./selection.js";
import {
  bar, card, chart, imageLink, key, nodeLink, note, operationLink, rateChart, stateOf, table, warnings,
} from "./widgets.js";

/**
 * @import { Child } from "./dom.js"
 * @import { Look } from "./looks.js"
 * @typedef {Map<Look, number>} Counts
 */

/** The order of the legend. */
const loudestFirst = [...new Set([
  looks.dead, looks.panic, looks.failing,
  ...Object.values(looks).filter((look) => look.urgent),
  ...Object.values(looks),
])];

/** How many nodes are listed. */
const maxRows = 100;

/** @param {import("./route.js").Route} route */
export function clusterView({ query }) {
  const select = query.get("select") ?? "";
  const counts = cluster.count(lookOf), operations = unfinishedOperations();
  return [
    h("h1.hidden", {}, "Cluster"),
    clusterProblems(),
    h("div.tiles", {}, nodesTile(counts), bootsTile(), !limit() && downloadTile(), operationTile(operations)),
    h("section.card", { "aria-label": "Nodes" }, toolbar(select), legend(counts),
      cluster.cells.size > 0 ? grid() : note("There are no nodes yet. The command samara node add adds some.")),
    operations.length > 1 && card("Unfinished operations", null, operationTable("Unfinished operations", operations)),
    (isSelected() || cluster.cells.size <= maxRows) && nodeList(select),
  ];
}

/**
 * @param {string} title
 * @param {Child} figure
 * @param {Child} detail
 * @param {Child} picture
 * @param {Child} [aside] beside the title
 */
function tile(title, figure, detail, picture, aside) {
  return h("section.card.tile", {}, h("header", {}, h("h2", {}, title), aside),
    h("p", {}, h("span.figure", {}, figure), " ", h("span.muted", {}, detail)), picture);
}

/**
 * Shows a bar over a scale of nodes.
 * @param {string} description
 * @param {number} total
 * @param {Child} picture
 */
function shareChart(description, total, picture) {
  return chart(description, picture, ["0", count(total, "node")]);
}

/** Counts the ready nodes, whichever look they have. The page has no other meaning of "ready". */
function countReady() {
  return cluster.count(labelOf).get("ready") ?? 0;
}

/** @param {Counts} counts */
function nodesTile(counts) {
  const total = [...counts.values()].reduce((sum, n) => sum + n, 0);
  const present = loudestFirst.filter((look) => counts.has(look));
  /** @type {[string, number][]} */
  const parts = present.map((look) => [look.tone, counts.get(look) ?? 0]);
  const alarms = present.filter((look) => look.tone === "bad")
    .map((look) => h("span.alarm.bad", {}, `${number(counts.get(look) ?? 0)} ${look.label}`));
  return tile("Ready", number(countReady()), `of ${count(total, isSelected() ? "selected node" : "node")}`,
    shareChart("The shares of the states in the legend", total, bar(total, ...parts)), alarms);
}

function bootsTile() {
  const counts = cluster.count(labelOf);
  const phases = stages.flatMap(([look, names]) => names.map((name) => ({ look, name, n: counts.get(name) ?? 0 })));
  const top = scaleEnd(Math.max(...phases.map(({ n }) => n)));
  const usual = cluster.parts.phases?.find(({ phase }) => phase === "total");
  const total = phases.reduce((sum, { n }) => sum + n, 0);
  const columns = h("div.columns", {}, phases.map(({ look, name, n }) => h("span", { title: `${name}: ${number(n)}` },
    h(`span.${look.tone}`, { style: { height: `${100 * n / top}%` } }))));
  const labels = stages.map(([look, names]) =>
    h(`span.stage.${look.tone}`, { style: { flex: names.length } }, look.label));
  return tile("Booting", number(total),
    [total === 1 ? "node" : "nodes", usual && ` · median boot ${nanoseconds(usual.p50_ns)}`],
    chart("The nodes in each phase of a boot", columns, labels, number(top)));
}

function downloadTile() {
  const rate = cluster.rates[cluster.rates.length - 1];
  const detail = cluster.parts.downloads?.length ? `· controllers ${bytes(rate.controllers)}/s` : "· no downloads";
  return tile("Swarm", `${bytes(rate.nodes)}/s`, detail, rateChart(),
    h("ul.legend", {}, key("busy", "to nodes"), key("warn", "from controllers")));
}

/** @param {Api.Description[]} all that are unfinished */
function operationTile(all) {
  const [first] = all;
  if (!first) return tile("Operation", "None", "under way", h("a", { href: href("operations") }, "Earlier operations"));
  const failed = first.failed > 0 ? `, ${number(first.failed)} failed` : "";
  const progress = `· ${number(first.ready)} of ${number(first.nodes)} done${failed}`;
  return tile(all.length > 1 ? `Operation (1 of ${all.length})` : "Operation", operationLink(first.name), progress,
    shareChart("The share of the nodes that are done", first.nodes, operationBar(first.nodes, first)),
    operationBadge(first));
}

function isSelected() {
  return cluster.parts.selection !== undefined && !cluster.parts.selection.error;
}

/** @param {string} select */
function toolbar(select) {
  const { selection } = cluster.parts;
  const typed = () => parseSelection(document.forms.namedItem("selection")?.select.value ?? select);
  // A button must not act on the last selection while the field shows another.
  const usable = isSelected() && selection?.nodes !== 0 && typed() === parseSelection(select);
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    location.hash = selectionHref(typed());
  };
  return h("div.stack", {},
    h("div.toolbar", {},
      h("form", { name: "selection", role: "search", "aria-label": "Select nodes", onsubmit, oninput: redraw },
        h("input", { name: "select", value: select, "aria-label": "Selection of nodes", spellcheck: "false",
          autocomplete: "off", placeholder: "such as n[001-100], @rack3, &state=failing or @all" }),
        h("button", {}, "Select"),
        select && h("a", { href: href("") }, "Clear")),
      h("div.buttons", {}, nodeMenus(usable ? select : ""),
        actionButton("Roll out", () => location.assign(href("operations", "", { select })),
          { enabled: usable, needs: "configure" }))),
    selection?.error && h("p.notice.bad", { role: "alert" }, selection.error),
    warnings(selection?.warnings));
}

/** @param {Counts} counts */
function legend(counts) {
  /** @type {(look: Look, n?: number) => Child} */
  const entry = (look, n = counts.get(look) ?? 0) =>
    h(`${look.select ? "a" : "span"}${look.urgent ? `.urgent.${look.tone}` : ""}`,
      { href: look.select && selectionHref(look.select) }, symbol(look), h("strong", {}, number(n)), " ", look.label);
  const variants = readyVariants.filter((look) => counts.has(look)), ready = countReady();
  const readyItem = ready > 0 && h("li", {}, entry(looks.ready, ready), variants.length > 0 &&
    [h("span.muted", {}, "(including"), h("ul.legend", {}, variants.map((look) => h("li", {}, entry(look))))]);
  return h("ul.legend", { "aria-label": "Legend" }, loudestFirst.map((look) =>
    look === looks.ready ? readyItem : counts.has(look) && !variants.includes(look) && h("li", {}, entry(look))));
}

/** @param {string} select */
function nodeList(select) {
  const rows = (cluster.parts.racks ?? []).flatMap((rack) => (rack.nodes ?? []).flatMap((name) => {
    const cell = cluster.cells.get(name);
    return cell && !cell.excluded ? [{ name, rack: rack.name, cell }] : [];
  }));
  const title = isSelected() ? "Selected nodes" : "All nodes";
  return (rows.length > 0 || isSelected()) && card(title,
    [rows.length > maxRows && note(`the first ${maxRows} of ${number(rows.length)}`),
      h("a", { href: href("nodes", "", { select: isSelected() ? select : "" }) }, "Open in the table")],
    h("div.capped", {}, table(title, rows.slice(0, maxRows), {
      Node: ({ name }) => nodeLink(name),
      Rack: ({ rack }) => rack && h("a", { href: selectionHref(rackSelection(rack)) }, rack),
      State: ({ cell }) => stateOf(cell),
      Running: ({ cell }) => imageLink(cell.running),
    }, "No node is in this selection now.", ({ name }) => name)));
}
