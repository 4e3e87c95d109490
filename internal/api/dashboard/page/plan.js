// Shows how a change of the configuration differs from what there is, and makes a change that has been previewed.

import { Refusal, call, withQuery } from "./api.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { badge, note, preformatted, table, warnings } from "./widgets.js";

/** How many differences of one change are shown. */
export const maxDifferences = 50;

/** How often a change is sent while other changes, which leave its plan as it is, come in between. */
const maxAttempts = 5;

/**
 * Returns what a dialog shows of a plan. Its warnings come first, since the differences may be longer than the window.
 * @param {Api.ChangePreview} plan
 * @param {string[]} [more] warnings that the page has found itself
 */
export function planContent(plan, more = []) {
  const inherited = plan.inherited?.map((d) => ({ ...d, action: "via profiles" })) ?? [];
  return [
    outcome(plan.consequences, [...more, ...plan.warnings ?? []]),
    plan.question ? differences([...plan.changed ?? [], ...inherited]) : note("Nothing to change."),
  ];
}

/**
 * Makes a change, unless the configuration has changed so that its plan would be another one. Then it returns nothing.
 * @param {Api.ChangePreview} plan
 * @param {{method: string, path: string, body: object, why: string, accept: string[]}} request its preview is at
 *   PATH/plan
 * @returns {Promise<Api.Change | undefined>}
 */
export async function applyPlan(plan, { method, path, body, why, accept }) {
  for (let latest = plan, attempt = 0; latest.digest === plan.digest && attempt < maxAttempts; attempt++) {
    try {
      return await call(method, withQuery(path, { why, accept, if: latest.conditions ?? [] }), body);
    } catch (error) {
      if (!(error instanceof Refusal && error.code === "conflict")) throw error;
    }
    latest = await call("POST", `${path}/plan`, body);
  }
  return undefined;
}

/**
 * @param {string[] | undefined} consequences
 * @param {string[] | undefined} texts of warnings
 */
export function outcome(consequences, texts) {
  return h("div.stack", {}, h("ul.consequences", {}, consequences?.map((line) => h("li", {}, line))), warnings(texts));
}

/** @param {Api.Difference[]} all */
export function differences(all) {
  return h("div.stack", {}, all.slice(0, maxDifferences).map(difference),
    all.length > maxDifferences && note(`And ${count(all.length - maxDifferences, "more difference")}.`));
}

/** @param {Api.Difference} d */
function difference({ action, kind, name, fields, files }) {
  return h("div.difference", {},
    h("h3", {}, badge({ add: "good", delete: "bad" }[action] ?? "busy", action), ` ${kind} ${name}`),
    fieldTable(`${action} ${kind} ${name}`, fields),
    files?.map((file) => file.diff ? preformatted(file.path, file.diff) : note(`${file.path}: ${file.omitted}`)));
}

/**
 * @param {string} label
 * @param {Api.Field[] | null | undefined} fields
 */
export function fieldTable(label, fields) {
  return table(label, fields, {
    Field: (f) => h("code", {}, f.name),
    Before: (f) => f.was && h("del", {}, f.was),
    After: (f) => f.is ? h("ins", {}, f.is) : h("span.muted", {}, "unset"),
    Needs: (f) => f.needs,
  });
}
