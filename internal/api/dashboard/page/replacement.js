// A technician's request for the MAC address and the BMC certificate of new parts, and an operator's answer to it.

import { actionButton, confirm } from "./action.js";
import { call } from "./api.js";
import { h } from "./dom.js";
import { may } from "./live.js";
import { differences } from "./plan.js";
import { card, facts, input, note, timeOf, warnings } from "./widgets.js";

/** @param {string} node */
function pathOf(node) {
  return `/v1/nodes/${encodeURIComponent(node)}/replacement`;
}

/**
 * Returns the card of a node in maintenance.
 * @param {Api.Maintenance | undefined} m
 */
export function replacementCard(m) {
  if (!m || !m.replacement && !may("operate")) return undefined;
  const { node, replacement: r } = m;
  const buttons = h("div.buttons", {},
    r && actionButton("Confirm", () => confirmRequest(node, r), { needs: "edit" }),
    r && actionButton(may("configure") ? "Reject" : "Withdraw", () => cancelRequest(node, r)),
    actionButton("Request", () => request(node)));
  return card("New parts", buttons, r ? [note("This request waits for an operator."), details(r)] :
    note("A new mainboard or network card needs a request, which an operator confirms."));
}

/** @param {Api.Replacement} r */
function details(r) {
  return facts({
    ...Object.fromEntries(Object.entries(r.macs ?? {}).map(([name, mac]) => [`MAC address of ${name}`, mac])),
    "BMC certificate": r.certificate,
    By: r.author,
    Since: timeOf(r.at),
  });
}

/** @param {string} node */
function request(node) {
  confirm("Request new parts", async (options) => {
    const macs = `${options.get("macs")}`.match(/[^\s,]+/g) ?? [], certificate = `${options.get("certificate")}`.trim();
    /** @type {Api.ReplacementChange} */
    const plan = await call("POST", `${pathOf(node)}?dry_run=1`, { macs, certificate });
    return {
      content: [details(plan.replacement), warnings(plan.warnings)],
      question: `ask an operator to give these to node ${node}`,
      act: () => call("POST", pathOf(node), { macs, certificate }).then(() => undefined),
    };
  },
  input("MAC address, or INTERFACE=MAC", "macs", { placeholder: "found at its switch port" }),
  input("Fingerprint of the BMC", "certificate", { placeholder: "read from the BMC" }));
}

/**
 * @param {string} node
 * @param {Api.Replacement} r
 */
function confirmRequest(node, { author, revision }) {
  const path = `${pathOf(node)}/confirm`;
  confirm("Confirm new parts", async () => {
    /** @type {Api.Change} */
    const plan = await call("POST", `${path}?dry_run=1`, { revision });
    return {
      content: [warnings(plan.warnings), differences(plan.changed ?? [])],
      question: `give node ${node} what ${author} has requested`,
      command: `samara replacement confirm ${node} ${revision}`,
      act: () => call("POST", path, { revision }).then(() => undefined),
    };
  });
}

/**
 * @param {string} node
 * @param {Api.Replacement} r
 */
function cancelRequest(node, r) {
  confirm("Cancel the request", async () => ({
    content: details(r),
    question: `cancel the request for node ${node}`,
    command: `samara replacement cancel ${node}`,
    act: () => call("DELETE", pathOf(node)).then(() => undefined),
  }));
}
