// The views of operations, of which rollouts are one kind: their list, the status and the report of one, and the forms
// that start them.

import { actionButton, confirm } from "./action.js";
import { call, withQuery } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, nanoseconds, number, parseSelection } from "./format.js";
import { cluster, load, may } from "./live.js";
import { href } from "./route.js";
import {
  badge, bar, card, checkbox, facts, input, loaded, nodeLink, note, preformatted, table, timeOf, warnings,
} from "./widgets.js";

/** @param {import("./route.js").Route} route */
export function operationsView({ name, query }) {
  /** @type {import("./live.js").Loaded<Api.RolloutView[]>} */
  const answer = load("/v1/operations", 30_000);
  const live = unfinishedOperations();
  const all = answer.value?.flatMap((view) => live.find((r) => r.name === view.name) ?? view.description ?? []) ?? [];
  const shown = name ? all.find((r) => r.name === name) : live[0] ?? all[0];
  const form = may("configure") && card("Start a rollout", null, rolloutForm(query.get("select") ?? ""));
  if (form && query.has("select")) return [h("h1.hidden", {}, "Operations"), form]; // the user has pressed "Roll out"
  const listed = [...live, ...all.filter((r) => !live.includes(r))];
  return [
    h("h1.hidden", {}, "Operations"),
    shown ? operation(shown, query.get("show") === "report") :
      name && answer.value && note(`There is no operation ${name}.`),
    card("Operations", null,
      h("div.capped", {}, loaded(answer, () => operationTable("Operations", listed, shown?.name)))),
    form,
    may("configure") && wholeCluster(),
  ];
}

/** Returns the rollouts and other operations that have not ended: the latest first, and scheduled ones last. */
export function unfinishedOperations() {
  const { rollouts = [], operations = [] } = cluster.parts;
  const waits = (/** @type {Api.Description} */ r) => Number(r.state === "scheduled");
  return [...rollouts, ...operations].sort((a, b) => waits(a) - waits(b) ||
    Date.parse(b.started ?? "") - Date.parse(a.started ?? ""));
}

/**
 * @param {string} label
 * @param {Api.Description[]} all
 * @param {string} [current] the name of the one that the view shows
 */
export function operationTable(label, all, current) {
  return table(label, all, {
    Name: ({ name }) =>
      h("a.name", { href: href("operations", name), "aria-current": name === current && "true" }, name),
    Target: (r) => !r.purpose && (r.target || "reboot"),
    Nodes: (r) => h("span.clip", {}, r.waves?.map((w) => w.nodes).join(",")),
    State: operationBadge,
    Progress: (r) => operationBar(r.nodes, r),
    "#Done": (r) => `${number(r.ready)} of ${number(r.nodes)}`,
    "#Failed": (r) => r.failed,
    Started: (r) => r.at ? ["planned for ", timeOf(r.at)] : timeOf(r.started),
    By: (r) => r.author,
  }, "There has been no operation yet.", (r) => r.name);
}

/** @param {{state: string, failed: number}} operationOrWave */
export function operationBadge({ state, failed }) {
  const done = failed > 0 ? "warn" : "good";
  return badge({ scheduled: "idle", running: "busy", done, paused: "warn", aborted: "bad" }[state] ?? "muted", state);
}

/**
 * @param {number} nodes
 * @param {{ready: number, failed: number}} operationOrWave
 */
export function operationBar(nodes, { ready, failed }) {
  return bar(nodes, ["good", ready], ["bad", failed]);
}

/** @param {string} text */
function capitalized(text) {
  return text[0].toUpperCase() + text.slice(1);
}

/**
 * @param {Api.Description} r
 * @param {boolean} withReport in place of its status
 */
function operation(r, withReport) {
  const noun = r.purpose ? "operation" : "rollout", path = `/v1/rollouts/${encodeURIComponent(r.name)}`;
  const buttons = r.actions?.map((action) => {
    const label = capitalized(action.verb), needs = action.role === "technician" ? "operate" : "configure";
    const dangerous = action.state === "aborted";
    return actionButton(label, () => confirm(label, () => planAction(r.name, action)), { dangerous, needs });
  });
  const tabs = h("nav.tabs", { "aria-label": `Views of the ${noun}` },
    h("a", { href: href("operations", r.name), "aria-current": !withReport && "true" }, "Status"),
    h("a", { href: href("operations", r.name, { show: "report" }), "aria-current": withReport && "true" }, "Report"));
  return card(`${capitalized(noun)} ${r.name}`, [operationBadge(r), tabs, h("div.buttons", {}, buttons)],
    withReport ? loaded(load(`${path}/report`, 10_000), report) : status({ description: r }),
    withReport && preformatted("The same on the command line", `samara ${noun} report ${r.name}`, "command"));
}

/**
 * Returns the preview of a pause, a resumption or an abort.
 * @param {string} name of the operation
 * @param {{verb: string, state: string, command?: string}} action
 * @returns {Promise<import("./action.js").Preview>}
 */
export async function planAction(name, { verb, state, command }) {
  const path = `/v1/rollouts/${encodeURIComponent(name)}`, dangerous = state === "aborted";
  /** @type {Api.RolloutView} */
  const view = await call("POST", `${path}?dry_run=1`, { state });
  const { purpose, nodes = 0 } = view.description ?? {}, noun = purpose ? "operation" : "rollout";
  return {
    content: [note("Afterwards:"), status(view)],
    question: `${verb} ${noun} ${name}`,
    label: dangerous ? `${capitalized(verb)} the ${noun} of ${count(nodes, "node")}` : undefined,
    command,
    dangerous,
    act: () => call("POST", path, { state }).then(() => undefined),
  };
}

/**
 * Returns the texts of facts by their names. A name can have several, such as one for each group of nodes.
 * @param {Api.RolloutFact[]} all
 */
function byName(all) {
  return Object.fromEntries(all.map(({ name }) =>
    [capitalized(name), all.filter((fact) => fact.name === name).map(({ text }) => h("div", {}, text))]));
}

/**
 * Shows the status or the plan of an operation.
 * @param {{description?: Api.Description}} view
 * @param {import("./dom.js").Child} [waves] in place of the table of their progress
 */
function status({ description: r }, waves) {
  return r && h("div.stack", {},
    h("p", {}, r.progress),
    warnings(r.warnings),
    h("ul", {}, r.notes?.map((text) => h("li", {}, text))),
    facts(byName([...r.facts ?? [], ...r.forecast ?? []])),
    waves ?? table("Waves", r.waves, {
      "#Wave": (w) => w.number,
      Nodes: (w) => w.nodes,
      State: operationBadge,
      Progress: (w) => operationBar(w.count, w),
      "#Done": (w) => `${number(w.ready)} of ${number(w.count)}`,
      "#Failed": (w) => w.failed,
    }));
}

/** @param {Api.RolloutReport} r */
function report(r) {
  const { statistics: s, evidence } = r;
  const span = (/** @type {number | undefined} */ ns) => ns ? nanoseconds(ns) : "";
  const parts = Object.fromEntries(s?.parts?.map((name, i) =>
    [`#${capitalized(name)}`, (/** @type {{parts_ns: number[] | null}} */ row) => span(row.parts_ns?.[i])]) ?? []);
  return status(r, [
    table("Waves", s?.waves, {
      "#Wave": (w) => w.number,
      Nodes: (w) => r.description?.waves?.[w.number - 1].nodes,
      Began: (w) => timeOf(w.began),
      "#Failed": (w) => w.failed,
      "#Took": (w) => span(w.took_ns),
      ...parts,
    }),
    table("Slowest boots", s?.slowest,
      { Slowest: (b) => nodeLink(b.node), "#Wave": (b) => b.wave, "#Took": (b) => span(b.took_ns), ...parts }),
    table("Pauses", r.pauses, {
      Paused: (p) => timeOf(p.at),
      "#Wave": (p) => p.wave,
      Reason: (p) => p.reason,
      Resumed: (p) => timeOf(p.resumed),
      By: (p) => p.resumed_by,
    }),
    facts({
      "Image from nodes": s?.from_nodes && bytes(s.from_nodes),
      "Image from controllers": s?.from_controllers && bytes(s.from_controllers),
      "Switched on after their wave began": r.were_off?.join(", "),
    }),
    evidence && [h("h3", {}, "Before the repair"), preformatted("Before the repair", evidence)],
  ]);
}

/**
 * Returns the preview of an operation that is no rollout.
 * @param {string} verb stands before the number of nodes on the button that confirms it, such as "Power off"
 * @param {Api.OperationRequest} request
 */
export function planOperation(verb, request) {
  return planStart(verb, "/v1/operations", request);
}

/**
 * Returns the preview of the start of any operation. Once that is confirmed, the page shows its status.
 * @param {string} verb as for planOperation
 * @param {string} path
 * @param {Api.OperationRequest | Api.RolloutRequest} request
 * @returns {Promise<import("./action.js").Preview>}
 */
export async function planStart(verb, path, request) {
  /** @type {Api.RolloutView} */
  const view = await call("POST", `${path}?dry_run=1`, request);
  const { question, command, nodes = 0, operation, request: rollout } = view.description ?? {};
  const act = async (/** @type {string[]} */ accept) => {
    /** @type {Api.RolloutView} */
    const started = await call("POST", withQuery(path, { accept }), operation ?? rollout);
    location.hash = href("operations", started.name);
    return undefined;
  };
  const dangerous = view.stages?.some((stage) => ["shutdown", "off", "cycle", "reset"].includes(stage));
  const label = `${verb} ${count(nodes, "node")}`;
  return { content: status(view), question, label, command, dangerous, harms: view.harms, act };
}

function wholeCluster() {
  const start = () => confirm("Start the cluster", () => planOperation("Start", { purpose: "cluster-start" }));
  const stop = () => confirm("Stop the cluster",
    (options) => planOperation("Stop", { purpose: "cluster-stop", no_drain: options.has("now") }),
    checkbox("Do not wait for jobs", "now"));
  return card("The whole cluster",
    h("div.buttons", {}, actionButton("Start the cluster", start),
      actionButton("Stop the cluster", stop, { dangerous: true })),
    note("A stop shuts all nodes down in order. A start brings back those that ran before it."));
}

/** @param {string} select */
function rolloutForm(select) {
  /** @type {import("./live.js").Loaded<Api.ImageView[]>} */
  const images = load("/v1/images", Infinity);
  const versions = images.value?.flatMap((image) =>
    (image.versions ?? []).toReversed().map((version) => `${image.name}:${version.number}`)) ?? [];
  /** @type {(value: string, text?: string) => import("./dom.js").View} */
  const option = (value, text = value) => h("option", { key: value, value }, text);
  return h("form.fields", { onsubmit: startRollout },
    h("label", {}, "Target", h("select", { name: "target", required: true }, option("", "choose…"),
      option("latest", "the latest configuration"), option("reboot", "only a reboot"), versions.map((v) => option(v)))),
    input("Nodes", "select", { value: select, required: true, placeholder: "@all" }),
    input("Canaries", "canaries", { placeholder: "one of each kind" }),
    input("Largest wave", "wave", { type: "number", min: 1, placeholder: "a quarter of all" }),
    input("Failures before a pause", "failures", { placeholder: "1%" }),
    input("Minutes to get ready", "minutes", { type: "number", min: 1, placeholder: "30" }),
    input("Keep together", "group", { placeholder: "rack, or a tag" }),
    h("label", {}, "Method", h("select", { name: "method" }, option("", "the fastest"),
      ["refresh", "soft-reboot", "kexec", "reboot", "power"].map((method) => option(method)))),
    checkbox("Roll back in place of a pause", "rollback"),
    checkbox("Then promote the image", "promote"),
    h("div", {}, h("button.primary", {}, "Preview")));
}

/** @param {SubmitEvent} event */
function startRollout(event) {
  event.preventDefault();
  const data = new FormData(/** @type {HTMLFormElement} */ (event.target));
  const field = (/** @type {string} */ name) => `${data.get(name) ?? ""}`.trim() || undefined;
  const target = field("target");
  /** @type {Api.RolloutRequest} */
  const request = {
    image: target?.includes(":") ? target : undefined,
    revision: target === "latest" ? target : undefined,
    select: parseSelection(field("select") ?? ""),
    canaries: parseSelection(field("canaries") ?? ""),
    wave_size: Number(field("wave")) || undefined,
    max_failures: field("failures"),
    timeout_ns: Number(field("minutes")) * 60e9 || undefined,
    group_by: field("group"),
    method: field("method"),
    rollback: data.has("rollback"),
    promote: data.has("promote") || undefined, // an older controller refuses the field
  };
  confirm("Start rollout", () => planStart("Roll out to", "/v1/rollouts", request));
}
