// The views of rollouts: their list with the form that starts one, and a single one.

import { actionButton, confirm } from "./action.js";
import { call } from "./api.js";
import { h } from "./dom.js";
import { number, parseSelection } from "./format.js";
import { cluster, load, mayOperate } from "./live.js";
import { href } from "./route.js";
import { badge, bar, card, facts, loaded, note, table, timeOf, warnings } from "./widgets.js";

/** @param {import("./route.js").Route} route */
export function rolloutsView({ name, query }) {
  /** @type {import("./live.js").Loaded<Api.RolloutView[]>} */
  const answer = load("/v1/rollouts", 30_000);
  const all = answer.value?.flatMap((view) =>
    cluster.parts.rollouts?.find((live) => live.name === view.name) ?? view.description ?? []) ?? [];
  const shown = name ? all.find((r) => r.name === name) : !query.has("select") && all[0];
  return [
    h("h1.hidden", {}, "Rollouts"),
    shown ? rollout(shown) : name && answer.value && note(`There is no rollout ${name}.`),
    mayOperate() && card("Start a rollout", null, form(query.get("select") ?? "")),
    card("Rollouts", null, loaded(answer, () => table("Rollouts", all, {
      Name: (r) => h("a", { href: href("rollouts", r.name), "aria-current": r === shown && "true" }, r.name),
      Target: (r) => r.target || "reboot",
      State: rolloutBadge,
      Progress: (r) => rolloutBar(r.nodes, r),
      "#Ready": (r) => `${number(r.ready)} of ${number(r.nodes)}`,
      "#Failed": (r) => r.failed,
      Started: (r) => timeOf(r.started),
      By: (r) => r.author,
    }, "There has been no rollout yet.", (r) => r.name))),
  ];
}

/** @param {{state: string}} rolloutOrWave */
export function rolloutBadge({ state }) {
  return badge({ running: "busy", done: "good", paused: "warn", aborted: "bad" }[state] ?? "muted", state);
}

/**
 * @param {number} nodes
 * @param {{ready: number, failed: number}} rolloutOrWave
 */
export function rolloutBar(nodes, { ready, failed }) {
  return bar(nodes, ["good", ready], ["bad", failed]);
}

/** @param {string} text */
function capitalized(text) {
  return text[0].toUpperCase() + text.slice(1);
}

/** @param {Api.Description} r */
function rollout(r) {
  const buttons = r.actions?.map(({ verb, state, command }) => {
    const path = `/v1/rollouts/${encodeURIComponent(r.name)}`;
    return actionButton(capitalized(verb), () => confirm(capitalized(verb), async () => ({
      content: [note("Afterwards:"), plan(await call("POST", `${path}?dry_run=1`, { state }))],
      question: `${verb} rollout ${r.name}`,
      command,
      act: () => call("POST", path, { state }).then(() => undefined),
    })));
  });
  return card(`Rollout ${r.name}`, [rolloutBadge(r), h("div.buttons", {}, buttons)], plan({ description: r }));
}

/**
 * Returns the texts of facts by their names. A name can have several, such as one for each group of nodes.
 * @param {Api.RolloutFact[]} all
 */
function byName(all) {
  return Object.fromEntries(all.map(({ name }) =>
    [capitalized(name), all.filter((fact) => fact.name === name).map(({ text }) => h("div", {}, text))]));
}

/** @param {{description?: Api.Description}} view */
function plan({ description: r }) {
  return r && h("div.stack", {},
    h("p", {}, r.summary),
    warnings(r.warnings),
    facts(byName([...r.facts ?? [], ...r.forecast ?? []])),
    table("Waves", r.waves, {
      "#Wave": (w) => w.number,
      Nodes: (w) => w.nodes,
      State: rolloutBadge,
      Progress: (w) => rolloutBar(w.count, w),
      "#Ready": (w) => `${number(w.ready)} of ${number(w.count)}`,
      "#Failed": (w) => w.failed,
    }),
    r.notes?.map((text) => note(text)));
}

/** @param {string} select */
function form(select) {
  /** @type {import("./live.js").Loaded<Api.ImageView[]>} */
  const images = load("/v1/images", Infinity);
  const versions = images.value?.flatMap((image) =>
    (image.versions ?? []).toReversed().map((version) => `${image.name}:${version.number}`)) ?? [];
  /** @type {(label: string, name: string, props?: import("./dom.js").Props) => import("./dom.js").View} */
  const input = (label, name, props) => h("label", {}, label, h("input", { name, autocomplete: "off", ...props }));
  /** @type {(name: string, label: string) => import("./dom.js").View} */
  const checkbox = (name, label) => h("label.check", {}, h("input", { name, type: "checkbox" }), label);
  /** @type {(value: string, text?: string) => import("./dom.js").View} */
  const option = (value, text = value) => h("option", { key: value, value }, text);
  return h("form.fields", { onsubmit: start },
    h("label", {}, "Target", h("select", { name: "target", required: true }, option("", "choose…"),
      option("latest", "the latest configuration"), option("reboot", "only a reboot"), versions.map((v) => option(v)))),
    input("Nodes", "select", { value: select, required: true, placeholder: "@all" }),
    input("Canaries", "canaries", { placeholder: "the first healthy node" }),
    input("Largest wave", "wave", { type: "number", min: 1, placeholder: "a quarter of all" }),
    input("Failures before a pause", "failures", { placeholder: "1%" }),
    input("Minutes to get ready", "minutes", { type: "number", min: 1, placeholder: "30" }),
    input("Keep together", "group", { placeholder: "rack, or a tag" }),
    h("label", {}, "Method", h("select", { name: "method" }, option("", "the fastest"),
      ["refresh", "soft-reboot", "kexec", "reboot", "power"].map((method) => option(method)))),
    checkbox("rollback", "Roll back in place of a pause"),
    checkbox("promote", "Promote the image when done"),
    h("div", {}, h("button.primary", {}, "Preview")));
}

/** @param {SubmitEvent} event */
function start(event) {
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
  confirm("Start rollout", async () => {
    /** @type {Api.RolloutView} */
    const view = await call("POST", "/v1/rollouts?dry_run=1", request);
    const act = async () => {
      /** @type {Api.RolloutView} */
      const started = await call("POST", "/v1/rollouts", view.description?.request);
      location.hash = href("rollouts", started.name);
      return undefined;
    };
    return { content: plan(view), question: view.description?.question, command: view.description?.command, act };
  });
}
