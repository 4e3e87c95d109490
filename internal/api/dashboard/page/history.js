// The view of the history: changes with their differences, all other events, reverts and rollbacks.

import { actionButton, confirm } from "./action.js";
import { call, withQuery } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { limit, load } from "./live.js";
import { applyPlan, differences, fieldTable, maxDifferences, planContent } from "./plan.js";
import { href } from "./route.js";
import { card, checkbox, eventTable, facts, input, loaded, note, outsideLimit, timeOf, warnings } from "./widgets.js";

/** The kinds of events that have a tab, with their labels. */
const kinds = {
  change: "Changes", problem: "Problems", power: "Power", reboot: "Reboots", hardware: "Hardware", session: "Logins",
  all: "All",
};

/** The kinds that are not about the nodes of a limited user. */
const clusterKinds = ["change", "session"];

/** @param {import("./route.js").Route} route */
export function historyView({ name, query }) {
  const isOffered = (/** @type {string} */ kind) => !limit() || !clusterKinds.includes(kind);
  const kind = query.get("kind") ?? (limit() ? "all" : "change");
  const select = query.get("select") ?? "", page = query.get("page") ?? "";
  if (!isOffered(name ? "change" : kind)) return [h("h1", {}, "History"), outsideLimit("This part of the history")];
  /** @type {import("./live.js").Loaded<Api.EventPage>} */
  const events = load("/v1/events", page ? Infinity : 5000,
    { kind: kind === "all" ? "" : kind, select, page, limit: 50 });
  const tabs = h("nav.tabs", { "aria-label": "Kinds of events" }, Object.entries(kinds).map(([one, label]) =>
    isOffered(one) &&
    h("a", { href: href("history", "", { kind: one, select }), "aria-current": one === kind && "true" }, label)));
  return [
    h("h1.hidden", {}, "History"),
    name && (/^[1-9]\d*$/.test(name) ? revision(Number(name)) : note(`There is no revision ${name}.`)),
    card(select ? `History of ${select}` : "History", tabs, loaded(events, ({ events, next_page: older }) => [
      eventTable(events),
      older && h("p", {}, h("a", { href: href("history", "", { kind, select, page: older }) }, "Older events")),
    ])),
  ];
}

/** @param {number} to */
function revision(to) {
  /** @type {import("./live.js").Loaded<Api.Comparison>} */
  const comparison = load("/v1/config/diff", Infinity, { from: to - 1, to });
  /** @type {import("./live.js").Loaded<Api.HistoryEntry[]>} */
  const entries = load("/v1/config/history", Infinity, { before: to + 1, limit: 1 });
  const entry = entries.value?.find((e) => e.revision === to), operation = entry?.operation;
  const summary = entry && facts({
    Time: timeOf(entry.at),
    By: entry.who,
    What: operation && [operation.action, operation.kind, operation.name].join(" "),
    Reverts: revisionLink(entry.reverts),
    "Rolls back to": revisionLink(entry.rolls_back_to),
    Message: entry.why,
  });
  const command = h("code", {}, `samara diff ${to - 1} ${to}`);
  const buttons = entry && h("div.buttons", {},
    entry.changed?.length ? revertButton(to) : null,
    comparison.value?.changed?.length ? rollbackButton(`Roll back to before ${to}`, to - 1) : null,
    rollbackButton(`Roll back to ${to}`, to));
  return card(`Revision ${to}`, [command, buttons], summary, loaded(comparison, ({ changed, effects }) => [
    changed?.length ? differences(changed) : !operation && note("It changed no part of the configuration."),
    h("div.stack", {}, effects?.slice(0, maxDifferences).map(({ nodes, fields }) => h("div.difference", {},
      h("h3", {}, `Effect on ${nodes?.length === 1 ? nodes[0] : count(nodes?.length ?? 0, "node")}`),
      fieldTable("Effect on nodes", fields)))),
  ]));
}

/** @param {number} [revision] */
function revisionLink(revision) {
  return revision ? h("a", { href: href("history", `${revision}`) }, `revision ${revision}`) : undefined;
}

/** @param {number} revision */
function revertButton(revision) {
  const open = () => confirm(`Revert revision ${revision}`, (options) => planUndo("revert", { revision }, options),
    input("Message for the history (optional)", "why"));
  return actionButton("Revert this change", open, { needs: "edit" });
}

/**
 * @param {string} label
 * @param {number} revision
 */
function rollbackButton(label, revision) {
  const open = () => confirm(`Roll back to revision ${revision}`,
    (options) => planUndo("rollback", { revision, secrets: options.has("secrets") }, options),
    input("Message for the history (optional)", "why"), checkbox("Restore secret files too", "secrets"));
  return actionButton(label, open, { dangerous: true, needs: "edit" });
}

/**
 * @param {"revert" | "rollback"} kind
 * @param {Api.RevertRequest | Api.RollbackRequest} body
 * @param {FormData} options
 * @returns {Promise<import("./action.js").Preview>}
 */
async function planUndo(kind, body, options) {
  const [verb, past] = kind === "revert" ? ["Revert", "Reverted"] : ["Roll back", "Rolled back"];
  const path = `/v1/config/${kind}`, why = `${options.get("why")}`;
  /** @type {Api.ChangePreview} */
  const plan = await call("POST", withQuery(`${path}/plan`, { why }), body);
  const act = async (/** @type {string[]} */ accept) => {
    const done = await applyPlan(plan, { method: "POST", path, body, why, accept });
    if (!done) {
      return h("p.notice.bad", {}, `Nothing was ${past.toLowerCase()}, because the configuration has changed since ` +
        "this plan. Start again for a new one.");
    }
    location.hash = href("history", `${done.revision}`);
    return [h("p.notice.good", {}, `${past} as revision ${done.revision}.`), warnings(done.warnings)];
  };
  return {
    content: planContent(plan),
    question: plan.question,
    label: `${verb} ${count(plan.objects, "object")}`,
    command: plan.commands?.join("\n"),
    dangerous: kind === "rollback" || plan.changed?.some(({ action }) => action === "delete"),
    harms: plan.harms,
    act,
  };
}
