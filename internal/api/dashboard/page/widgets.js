// The parts that several views are made of.

import { h, redraw } from "./dom.js";
import { bytes, count, dateTime, scaleEnd } from "./format.js";
import { cluster, limit } from "./live.js";
import { describe, lookOf, symbol } from "./looks.js";
import { href, selectionHref } from "./route.js";

/** @import { Child } from "./dom.js" */

/**
 * @param {string} title
 * @param {Child} aside beside the title
 * @param {...Child} content
 */
export function card(title, aside, ...content) {
  return h("section.card", {}, h("header", {}, h("h2", {}, title), aside), ...content);
}

/** @param {...Child} text */
export function note(...text) {
  return h("p.muted", {}, ...text);
}

/** @param {string[] | null | undefined} texts */
export function warnings(texts) {
  return h("div.stack", {}, texts?.map((text) => h("p.notice.warn", {}, text)));
}

/**
 * Explains to a user who is limited to some nodes why they cannot see something.
 * @param {string} what such as "This page"
 */
export function outsideLimit(what) {
  return h("p.notice.warn", {}, `${what} covers the whole cluster, and your rights are limited to the nodes `,
    h("code", {}, limit()), ". Ask an admin for more, or go to ", h("a", { href: href("") }, "your nodes"), ".");
}

/**
 * Shows an answer once it has come, and the error if the last request has failed.
 * @template T
 * @param {import("./live.js").Loaded<T>} answer
 * @param {(value: T) => Child} show
 */
export function loaded({ value, error }, show) {
  return h("div.stack", {}, error && h("p.notice.bad", { role: "alert" }, error),
    value !== undefined ? show(value) : !error && note("Loading…"));
}

/**
 * @template T
 * @param {string} label of the table, for screen readers
 * @param {T[] | null | undefined} rows
 * @param {Record<string, (row: T) => Child>} columns by their headings. One that begins with # has numbers.
 * @param {string} [empty] is shown if there are no rows
 * @param {(row: T) => string} [keyOf] identifies rows that have links and may move, so that the focus moves with them
 */
export function table(label, rows, columns, empty, keyOf) {
  if (!rows?.length) return empty && note(empty);
  const kind = (/** @type {string} */ heading) => heading.startsWith("#") ? ".number" : "";
  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": label }, h("table", {},
    h("thead", {}, h("tr", {}, Object.keys(columns).map((heading) =>
      h(`th${kind(heading)}`, { scope: "col" }, heading.replace(/^#/, ""))))),
    h("tbody", {}, rows.map((row) => h("tr", { key: keyOf?.(row) }, Object.entries(columns).map(([heading, cell]) =>
      h(`td${kind(heading)}`, {}, cell(row))))))));
}

/** The titles of the folds that are open. @type {Set<string>} */
const unfolded = new Set();

/**
 * Hides content until its title is clicked. So long, it is neither loaded nor drawn.
 * @param {string} title
 * @param {() => Child} content
 */
export function fold(title, content) {
  const open = unfolded.has(title);
  const ontoggle = (/** @type {ToggleEvent} */ { newState }) => {
    if (newState === "open") unfolded.add(title);
    else unfolded.delete(title);
    redraw();
  };
  return h("details.fold", { open, ontoggle }, h("summary", {}, title), open && content());
}

/**
 * Shows those of some values that are set.
 * @param {Record<string, Child>} values by their names
 */
export function facts(values) {
  return h("dl.facts", {}, Object.entries(values).filter(([, value]) => value).map(([name, value]) =>
    h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

/**
 * Shows the shares of a whole. It is decoration: the numbers stand beside it.
 * @param {number} whole
 * @param {...[tone: string, amount: number]} parts
 */
export function bar(whole, ...parts) {
  return h("div.bar", {}, parts.filter(([, amount]) => amount > 0).map(([tone, amount]) =>
    h(`span.${tone}`, { style: { width: `${100 * amount / whole}%` } })));
}

/**
 * @param {string} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return h(`span.badge.${tone}`, {}, text);
}

/**
 * @param {string} label
 * @param {string} text
 * @param {string} [kind] its class
 */
export function preformatted(label, text, kind = "text") {
  return h(`pre.${kind}`, { tabindex: 0, role: "group", "aria-label": label }, h("code", {}, text));
}

/**
 * @param {string} label
 * @param {string} name
 * @param {import("./dom.js").Props} [props]
 */
export function input(label, name, props) {
  return h("label", {}, label, h("input", { name, autocomplete: "off", ...props }));
}

/**
 * @param {string} label
 * @param {string} name
 */
export function checkbox(label, name) {
  return h("label.check", {}, h("input", { name, type: "checkbox" }), label);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Record<string, string>} options their texts by their values
 * @param {string} [initial] the default is the first
 */
export function choice(label, name, options, initial) {
  return h("label", {}, label, h("select", { name }, Object.entries(options).map(([value, text]) =>
    h("option", { value, selected: value === initial }, text))));
}

/** @param {string} name */
export function nodeLink(name) {
  return h("a", { href: href("nodes", name) }, name);
}

/** @param {string} name */
export function operationLink(name) {
  return h("a", { href: href("operations", name) }, name);
}

/** @param {string | undefined} ref such as "debian:3" */
export function imageLink(ref) {
  return ref && (limit() ? ref : h("a", { href: href("images", ref) }, ref));
}

/** @param {import("./live.js").Cell} cell */
export function stateOf(cell) {
  return h("span.state", {}, symbol(lookOf(cell)), describe(cell));
}

/** @param {string | undefined} time */
export function timeOf(time) {
  return time && h("time", { datetime: time }, dateTime(time));
}

/**
 * Gives a picture its scales.
 * @param {string} description for screen readers
 * @param {Child} picture
 * @param {Child[]} x the labels below it, from left to right
 * @param {string} [top] the value at its upper edge, if its height has a meaning
 */
export function chart(description, picture, x, top) {
  return h("div.chart", { role: "img", "aria-label": description },
    top && h("div.y", {}, h("span", {}, top), h("span", {}, 0)),
    h("div.plot", {}, picture),
    h("div.x", {}, ...x.map((label) => typeof label === "string" ? h("span", {}, label) : label)));
}

/**
 * Returns an entry of a chart's legend.
 * @param {string} tone
 * @param {...Child} label
 */
export function key(tone, ...label) {
  return h("li", {}, h(`span.swatch.${tone}`), ...label);
}

/** Shows the rates of the last minutes: what nodes receive, and in front of it what controllers send. */
export function rateChart() {
  const { rates, now } = cluster, minutes = Math.max(1, Math.ceil((now - rates[0].at) / 60_000)), span = 60 * minutes;
  const x = (/** @type {{at: number}} */ { at }) => span - (now - at) / 1000;
  const peak = Math.max(...rates.flatMap((rate) => [rate.nodes, rate.controllers]));
  const top = scaleEnd(Math.max(1e6, peak));
  const area = (/** @type {"nodes" | "controllers"} */ of) => `M${x(rates[0])} 100` +
    rates.map((rate) => `L${x(rate)} ${100 - 100 * rate[of] / top}`).join("") + "V100z";
  const picture = h("svg", { viewBox: `0 0 ${span} 100`, preserveAspectRatio: "none" },
    h("path.busy", { d: area("nodes") }), h("path.warn", { d: area("controllers") }));
  return chart(`Rates of the last ${span} seconds. The highest was ${bytes(peak)}/s.`, picture,
    [`${minutes} min ago`, "now"], `${bytes(top).replace(".0", "")}/s`);
}

/**
 * Returns the first of each run of events that read alike, with the length of the run.
 * @param {Api.EventsEvent[]} events
 */
function withoutRepeats(events) {
  const reading = (/** @type {Api.EventsEvent} */ e) => JSON.stringify([e.revision, e.nodes, e.sentence, e.message]);
  /** @type {(Api.EventsEvent & {times: number})[]} */
  const runs = [];
  for (const event of events) {
    const last = runs.at(-1);
    if (last && reading(last) === reading(event)) last.times++;
    else runs.push({ ...event, times: 1 });
  }
  return runs;
}

/** @param {Api.EventsEvent[] | null} events */
export function eventTable(events) {
  return table("Events", withoutRepeats(events ?? []), {
    Time: (e) => timeOf(e.time),
    Kind: (e) => e.revision && !limit() ?
      h("a.name", { href: href("history", `${e.revision}`) }, `revision ${e.revision}`) : e.kind,
    Nodes: (e) => e.nodes && h("a.clip", { href: selectionHref(e.nodes), title: e.nodes },
      (e.node_count ?? 0) > 1 && `${count(e.node_count ?? 0, "node")}: `, e.nodes),
    What: (e) => [
      e.sentence ?? e.text,
      e.times > 1 && h("span.muted", {}, ` (${e.times} times)`),
      e.message && h("div.muted", {}, e.message),
    ],
  }, "No events.", (e) => e.id);
}
