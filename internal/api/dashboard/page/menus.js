// The menus of the actions on a selection or on one node.

import { actionButton, confirm, menu } from "./action.js";
import { call, perform } from "./api.js";
import { h } from "./dom.js";
import { editButton } from "./edit.js";
import { count } from "./format.js";
import { cluster } from "./live.js";
import { planOperation } from "./operations.js";
import { checkbox, input, note, stateOf, table, warnings } from "./widgets.js";

/** How many nodes a preview lists. */
const maxRows = 200;

/** @param {string} select the nodes; with "", the actions are disabled */
export function nodeMenus(select) {
  return [powerMenu(select), maintenanceMenu(select), editButton("node", select)];
}

/** @param {string} select */
function powerMenu(select) {
  const drain = checkbox("Drain first: wait until the jobs have ended", "ordered");
  const wait = checkbox("Start in order, and wait until the nodes are ready", "ordered");
  /** @type {(label: string, action: string, purpose: string, dangerous?: boolean) => import("./dom.js").Leaf} */
  const item = (label, action, purpose, dangerous) => {
    const power = action === "on" ? undefined : action;
    const plan = (/** @type {FormData} */ options) =>
      options.has("ordered") ? planOperation(label, { purpose, select, power }) : planPower(label, select, action);
    return actionButton(label, () => confirm(label, plan, power ? drain : wait), { enabled: select !== "", dangerous });
  };
  return menu("Power",
    item("Power on", "on", "power-on"),
    item("Reboot", "reboot", "reboot"),
    item("Shut down", "soft", "power-off"),
    h("hr"),
    item("Power off", "off", "power-off", true),
    item("Power cycle", "cycle", "reboot", true),
    item("Reset", "reset", "reboot", true));
}

/** @param {string} select */
function maintenanceMenu(select) {
  /**
   * @param {string} label
   * @param {string} verb as for planOperation
   * @param {(options: FormData) => Api.OperationRequest} request without the nodes
   * @param {import("./dom.js").Child[]} fields
   */
  const item = (label, verb, request, ...fields) => actionButton(label,
    () => confirm(label, (options) => planOperation(verb, { ...request(options), select }), ...fields),
    { enabled: select !== "" });
  return menu("Maintenance",
    item("Start maintenance", "Start maintenance of", (options) => ({
      purpose: "maintenance-start",
      reason: `${options.get("reason")}`,
      until: options.get("until") ? new Date(`${options.get("until")}`).toISOString() : undefined,
      power: options.has("off") ? "off" : undefined,
    }),
    input("Reason", "reason", { required: true, placeholder: "such as: replace a fan" }),
    input("Planned end (optional)", "until", { type: "datetime-local" }),
    checkbox("Shut down when drained", "off")),
    item("End maintenance", "End maintenance of",
      (options) => ({ purpose: "maintenance-end", burn_in: options.has("burn-in"), no_reboot: options.has("as-is") }),
      checkbox("Run a burn-in too", "burn-in"), checkbox("Do not reboot or check", "as-is")),
    item("Burn in", "Burn in",
      (options) => ({ purpose: "burn-in", wave_size: Number(options.get("wave")) }),
      input("Largest wave", "wave", { type: "number", min: 1, placeholder: "a quarter of all" })));
}

/**
 * @param {string} verb such as "Power off"
 * @param {string} select
 * @param {string} action
 * @returns {Promise<import("./action.js").Preview>}
 */
export async function planPower(verb, select, action) {
  /** @type {Api.PowerPlan} */
  const plan = await call("POST", "/v1/power/plan", { select, action });
  const nodes = plan.nodes ?? [];
  const stateOfPlanned = (/** @type {(typeof nodes)[0]} */ n) => {
    const cell = cluster.cells.get(n.node);
    return cell ? stateOf(cell) : n.down ?? n.state;
  };
  return {
    content: [
      table("Nodes", nodes.slice(0, maxRows),
        { Node: (n) => n.node, State: stateOfPlanned, Running: (n) => n.running, BMC: (n) => n.bmc ?? n.driver }),
      nodes.length > maxRows && note(`And ${count(nodes.length - maxRows, "more node")}.`),
      warnings(plan.warnings),
    ],
    question: plan.question.replace(action, verb), // it begins with a word such as "off" or "soft"
    label: `${verb} ${count(nodes.length, "node")}`,
    command: plan.command,
    dangerous: action !== "on",
    // The nodes of the preview, although the selection may stand for others by now.
    // With their boots, a request that is sent again restarts none of them twice.
    act: async () =>
      powerResults(await perform("/v1/power", { action, nodes: nodes.map((n) => n.node), boots: plan.boots })),
  };
}

/** @param {Api.PowerResult[]} results */
export function powerResults(results) {
  const groups = [...Map.groupBy(results, (r) => `${r.cause ?? r.error ?? r.state} ${r.warning}`).values()];
  return table("Results", groups, {
    Nodes: (group) => group.slice(0, 20).map((r) => r.node).join(", ") + (group.length > 20 ? ", …" : ""),
    "#Count": (group) => group.length,
    Result: ([first, second]) => first.error ?
      h("span.bad", {}, "failed: ", (second && first.cause) ?? first.error) :
      first.warning ? h("span.warn", {}, first.state ?? "sent", ", but ", first.warning) : first.state ?? "sent",
  });
}
