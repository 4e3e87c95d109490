// The dialogs of the remedies of problems. The controller says what to request; this only shows each kind of plan.

import { confirm } from "./action.js";
import { Refusal, call, perform, withQuery } from "./api.js";
import { h } from "./dom.js";
import { confirmPatch } from "./edit.js";
import { count } from "./format.js";
import { planPower, powerResults } from "./menus.js";
import { planAction, planStart } from "./operations.js";
import { differences } from "./plan.js";
import { isSameProblem, planSilence } from "./problems.js";
import { foldNames } from "./selection.js";
import { facts, input, note, table, warnings } from "./widgets.js";

/** @import { Preview } from "./action.js" */

/**
 * Opens the dialog of a remedy that is a request.
 * @param {Api.Problem} problem
 * @param {Api.Remedy} remedy
 */
export async function apply(problem, remedy) {
  const { label, route = "" } = remedy, path = route.split(" ")[1];
  const whole = remedy.body ? remedy : await fetchWhole(problem, label)
    .catch((error) => confirm(label, () => Promise.reject(error)));
  if (!whole) return;
  const body = /** @type {object} */ (whole.body);
  if (path === "/v1/config") return confirmPatch(label, () => /** @type {Api.Patch} */ (body));
  confirm(label, (options) => plan(whole, path, { ...body, ...Object.fromEntries(options) }, problem.subject),
    whole.needs_reason && input("Reason", "reason", { required: true }));
}

/**
 * Returns a remedy with its body, which the overview leaves out for a problem of many nodes.
 * @param {Api.Problem} problem
 * @param {string} label
 */
async function fetchWhole(problem, label) {
  /** @type {Api.Problem[]} */
  const all = await call("GET", withQuery("/v1/problems", { code: problem.code }));
  const same = all.filter((p) => isSameProblem(p, problem));
  const remedy = (same.find((p) => p.what === problem.what) ?? same[0])?.remedies?.find((r) => r.label === label);
  if (!remedy) throw new Refusal({ code: "conflict", error: "The problem has ended or changed. Nothing was done." });
  return remedy;
}

/**
 * @param {Api.Remedy} remedy
 * @param {string} path
 * @param {object} body
 * @param {string} [subject] of the problem
 * @returns {Promise<Preview>}
 */
async function plan(remedy, path, body, subject = "") {
  const { label, command } = remedy;
  const { action, nodes, state } = /** @type {Api.PowerRequest & Api.RolloutChange} */ (body);
  if (path === "/v1/operations" || path === "/v1/rollouts") {
    const preview = await planStart(label, path, /** @type {Api.OperationRequest} */ (body));
    return { ...preview, label: preview.label?.replace(label, `${label}:`) };
  }
  if (path === "/v1/silences") return planSilence(label, "POST", path, {}, /** @type {Api.SilenceRequest} */ (body));
  if (state) return planAction(subject, { ...remedy, verb: label.toLowerCase(), state });
  if (!nodes) return planChange(remedy, path, body);
  const select = foldNames(nodes), act = async () => results(await perform(path, body));
  if (action === "status") return { content: await act(), command, act }; // it changes nothing
  if (action) return planPower(label, select, action);
  // These requests have no dry run.
  return { content: facts({ Nodes: select }), question: `${label}: ${count(nodes.length, "node")}`, command, act };
}

/** @param {Api.PowerResult[] | Api.Refreshed} answer */
function results(answer) {
  if (Array.isArray(answer)) return powerResults(answer);
  return [
    table("Failures", answer.failures, { Node: (f) => f.node, Failure: (f) => f.reason }, "No node has failed."),
    answer.reboot && note(`These need a reboot for some files: ${foldNames(answer.reboot)}`),
  ];
}

/**
 * Returns the preview of any other request, which is its dry run.
 * @param {Api.Remedy} remedy
 * @param {string} path
 * @param {object} body
 * @returns {Promise<Preview>}
 */
async function planChange({ label, command }, path, body) {
  /** @type {string[]} */
  const texts = [];
  /** @type {Partial<Api.ClearedFaults & Api.Acceptance & Api.HoldNodes & Api.WipeChange> | Api.Skip[]} */
  const answer = await call("POST", `${path}?dry_run=1`, body, (text) => texts.push(text));
  const skips = Array.isArray(answer) ? answer : [], dry = Array.isArray(answer) ? {} : answer;
  const faults = dry.cleared?.flatMap(({ node, faults: all = [] }) => all.map((fault) => ({ node, ...fault })));
  const names = [
    ...dry.names ?? [], ...skips.flatMap((skip) => skip.nodes ?? []),
    ...dry.accepted?.map((tpm) => tpm.node) ?? [], ...dry.nodes?.map((wipe) => wipe.name) ?? [],
    ...dry.cleared?.map((machine) => machine.node) ?? [],
  ];
  // Only the TPMs and the faults of this plan are confirmed, although others may come meanwhile.
  const confirmed = { ...body, keys: dry.accepted?.map((tpm) => tpm.key), ids: faults?.map((f) => f.hardware?.id) };
  const isEmpty = names.length === 0 && !dry.changed?.length;
  return {
    content: [
      warnings([...texts, ...dry.warnings ?? [], ...skips.flatMap((skip) => skip.notes ?? [])]),
      isEmpty ? note("Nothing to change.") : facts({ Nodes: foldNames(names) }),
      table("TPMs", dry.accepted, { Node: (tpm) => tpm.node, "Key of the TPM": (tpm) => h("code", {}, tpm.key) }),
      table("Faults", faults, { Node: (f) => f.node, Fault: (f) => `${f.name} ${f.reason}` }),
      differences(dry.changed ?? []),
    ],
    question: isEmpty ? undefined : label,
    command,
    harms: dry.harms,
    act: (accept) => call("POST", withQuery(path, { accept }), confirmed).then(() => undefined),
  };
}
