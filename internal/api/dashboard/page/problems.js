// Problems with their remedies, and the silences that hide them for a time.

import { actionButton, confirm } from "./action.js";
import { call, withQuery } from "./api.js";
import { h, redraw } from "./dom.js";
import { age, count, number } from "./format.js";
import { cluster, isStale, limit, load, may } from "./live.js";
import { href, selectionHref } from "./route.js";
import { foldNames } from "./selection.js";
import { badge, card, choice, facts, input, loaded, nodeLink, note, table, timeOf, warnings } from "./widgets.js";

/** @typedef {Api.Problem & Partial<Api.OverviewProblem>} Problem */

/** How many problems of the cluster are shown without a click. */
const maxProblems = 4;

/** The durations that a silence can have, by their hours. */
const durations = { 1: "1 hour", 8: "8 hours", 24: "1 day", 72: "3 days", 168: "1 week", 720: "30 days" };

/** The problems that were drawn last. Each keeps its key, and so its element, whether that is open, and the focus. */
let drawn = /** @type {(Problem & {key: symbol})[]} */ ([]);

/** Whether the problems after the first maxProblems are shown. */
let showsAll = false;

/**
 * Reports whether two problems may be one at different times. Its reason and its nodes change as nodes come back.
 * @param {Problem} a
 * @param {Problem} b
 */
export function isSameProblem(a, b) {
  return a.code === b.code && a.subject === b.subject &&
    (!a.nodes?.length || !b.nodes?.length || a.nodes.some((node) => b.nodes?.includes(node)));
}

/**
 * Shows problems in one line each, until they are opened.
 * @param {Problem[]} all
 * @param {number} [shown] how many of them are in view, beside the open ones
 */
export function problemList(all, shown = Infinity) {
  const left = new Set(drawn);
  drawn = all.map((p) => {
    const same = [...left].filter((old) => isSameProblem(old, p));
    const old = same.find(({ what }) => what === p.what) ?? same[0];
    left.delete(old);
    return { ...p, key: old?.key ?? Symbol() };
  });
  return h("ul.problems", {}, drawn.map((p, i) => problem(p, i >= shown)));
}

/**
 * @param {Problem & {key: symbol}} p
 * @param {boolean} isExtra
 */
function problem(p, isExtra) {
  const nodes = p.nodes ?? [], total = p.node_count ?? 0, tone = p.severity === "critical" ? "bad" : "warn";
  return h("li", { key: p.key, class: `problem ${tone}${isExtra ? " extra" : ""}` },
    h("details", {},
      h("summary", {}, p.severity === "critical" && badge(tone, p.severity), " ", h("strong", {}, p.code), " ", p.what),
      h("p.muted", {}, "Fix: ", p.fix),
      h("div.links", {}, note(p.severity, p.since && ` for ${age(p.since, cluster.now)}`),
        total > 0 && nodes.slice(0, total > 3 ? 2 : 3).map(nodeLink),
        total > 1 && p.select && h("a", { href: selectionHref(p.select) }, `all ${number(total)}`),
        !p.silence && actionButton("Silence", () => silence(p), { needs: "configure" }))),
    h("div.buttons", { role: "group", "aria-label": `Remedies of ${p.code}` },
      p.silence && note("silenced until ", timeOf(p.silence.until)),
      p.remedies?.filter((r) => r.allowed).map((r) => r.page ? h("a", { key: r.label, href: r.page }, r.label) :
        h("button", { key: r.label, disabled: isStale(), onclick: () => press(p, r) }, r.label))));
}

/**
 * @param {Problem} p
 * @param {Api.Remedy} remedy
 */
function press(p, remedy) {
  import("./remedies.js").then(({ apply }) => apply(p, remedy),
    (error) => confirm(remedy.label, () => Promise.reject(error)));
}

/** Shows the problems of the cluster, and leads to its silences. */
export function clusterProblems() {
  const all = cluster.parts.problems ?? [], hidden = cluster.parts.summary?.silenced ?? 0;
  const rest = all.slice(maxProblems), silenceCount = limit() ? 0 : loadSilences().value?.length ?? 0;
  const toggle = () => {
    showsAll = !showsAll;
    redraw();
  };
  return h("section.problems", { "aria-label": "Problems" },
    all.length > 0 ? problemList(all, showsAll ? Infinity : maxProblems) : h("p.problem.good", {}, "No problems."),
    rest.length > 0 && h("button.more", { onclick: toggle, "aria-expanded": `${showsAll}` },
      `${count(rest.length, "more problem")}: ${[...new Set(rest.map((p) => p.code))].join(", ")}`),
    hidden + silenceCount > 0 && note(count(hidden, "silenced problem"),
      silenceCount > 0 && [" · ", h("a", { href: href("silences") }, count(silenceCount, "silence"))]));
}

/** @returns {import("./live.js").Loaded<Api.Silence[]>} */
function loadSilences() {
  return load("/v1/silences", 30_000);
}

export function silencesView() {
  return [
    h("div.heading", {}, h("h1", {}, "Silences"), h("code", {}, "samara problem silences")),
    card("In force", null,
      note("A silence hides a known problem from the status, metrics and notifications. Events still record it."),
      loaded(loadSilences(), (all) => table("Silences", all, {
        Problem: (s) => h("strong.name", {}, s.code),
        Covers: scopeOf,
        Until: (s) => timeOf(s.until),
        By: (s) => s.author,
        Reason: (s) => s.reason,
        ...may("configure") && { Action: (s) => actionButton("End", () => end(s), { needs: "configure" }) },
      }, "There are no silences. The button Silence beside a problem adds one.",
      (s) => `${s.code} ${s.subject} ${s.nodes}`))),
  ];
}

/** @param {Api.Silence} s */
function scopeOf({ subject, nodes }) {
  return [subject, nodes && foldNames(nodes)].filter(Boolean).join(" on ") || "every problem with this code";
}

/** @param {Problem} p */
function silence(p) {
  // The overview names only the first nodes of a problem, and has no selection if that would be very long.
  const select = p.node_count === undefined ? foldNames(p.nodes ?? []) : p.select;
  const nodes = count(p.node_count ?? p.nodes?.length ?? 0, "node");
  const scopes = {
    ...select && { nodes: `only on ${p.nodes?.length === 1 ? select : `these ${nodes}`}` },
    ...p.subject && { subject: `only for ${p.subject}` },
    all: "everywhere, also new cases",
  };
  const plan = (/** @type {FormData} */ options) => {
    const scope = options.get("scope"), reason = `${options.get("reason")}`;
    /** @type {Api.SilenceRequest} */
    const request = {
      code: p.code,
      subject: scope === "all" ? undefined : p.subject,
      select: scope === "nodes" ? select : undefined,
      for_ns: Number(options.get("hours")) * 3600e9,
      reason,
    };
    return planSilence("Silence", "POST", "/v1/silences", { why: reason }, request);
  };
  confirm(`Silence ${p.code}`, plan,
    input("Reason", "reason", { required: true, placeholder: "such as: waits for a new board" }),
    choice("Scope", "scope", scopes), choice("Duration", "hours", durations, "8"));
}

/** @param {Api.Silence} s */
function end({ code, subject, nodes }) {
  const path = `/v1/silences/${encodeURIComponent(code)}`, query = { subject, select: nodes && foldNames(nodes) };
  confirm("End the silence", () => planSilence("End the silence", "DELETE", path, query));
}

/**
 * Returns the preview of a request that adds or ends a silence.
 * @param {string} verb such as "Silence"
 * @param {string} method
 * @param {string} path
 * @param {Record<string, string | undefined>} query
 * @param {Api.SilenceRequest} [request]
 * @returns {Promise<import("./action.js").Preview>}
 */
export async function planSilence(verb, method, path, query, request) {
  /** @type {Api.SilenceChange} */
  const plan = await call(method, withQuery(path, { ...query, dry_run: 1 }), request);
  const { code, subject, nodes, until } = plan.silence;
  const where = nodes ? `on ${count(nodes.length, "node")}` : subject ? `for ${subject}` : "everywhere";
  return {
    content: [
      facts({ Problem: code, Covers: scopeOf(plan.silence), Until: request && timeOf(until) }),
      warnings(plan.warnings),
    ],
    question: `${verb} ${where}`,
    label: `${verb} ${where}`,
    command: plan.command,
    act: () => call(method, withQuery(path, query), request).then(() => undefined),
  };
}
