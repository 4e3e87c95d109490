// The dialogs that change nodes, profiles and networks. Each shows the controller's plan, and applies only that plan.

import { actionButton, confirm } from "./action.js";
import { Refusal, call, whileBusy, withQuery } from "./api.js";
import { h, render } from "./dom.js";
import { Draft } from "./draft.js";
import { count } from "./format.js";
import { may } from "./live.js";
import { applyPlan, outcome, planContent } from "./plan.js";
import { input, note } from "./widgets.js";

/**
 * @import { Preview } from "./action.js"
 * @import { Child } from "./dom.js"
 */

const locked = "Editing is off in this dashboard. Change the files that hold the cluster's configuration, " +
  "or use the command line.";

function isLocked() {
  return may("configure") && !may("edit");
}

/** Tells operators why they have no buttons, if the dashboard is locked. */
export function lockNotice() {
  return isLocked() && h("p.notice.idle", {}, locked);
}

/**
 * Returns the button that edits some nodes, a profile or a network.
 * @param {string} kind
 * @param {string} select the nodes, or a name; with "", the button is disabled
 */
export function editButton(kind, select) {
  if (isLocked()) {
    const explain = () => confirm("Editing is off", async () => message(locked));
    return actionButton("Editing is off", explain, { needs: "configure" });
  }
  return actionButton("Edit", () => edit(kind, select), { enabled: select !== "", needs: "edit" });
}

/**
 * Opens the form of some objects, or with "" that of a new one.
 * @param {string} kind
 * @param {string} select
 * @param {Record<string, string>} [given] values by their paths; with "", a field is only shown first
 */
export async function edit(kind, select, given = {}) {
  /** @type {() => Promise<Api.Form>} */
  const loadForm = () => call("GET", withQuery(`/v1/config/forms/${kind}`, { select }));
  const loaded = await Promise.all([loadForm(), import("./editor.js")])
    .catch((error) => confirm("Edit", () => Promise.reject(error)));
  if (!loaded) return;
  const [form, { Editor }] = loaded;
  const draft = new Draft(form), create = select === "";
  for (const [path, value] of Object.entries(given)) {
    if (value) draft.set(path, value);
    else draft.added.add(path);
  }
  const editor = new Editor(draft);
  const title = create ? `Add a ${kind}` : `Change ${form.objects > 1 ? count(form.objects, kind) : select}`;
  confirmPatch(title, (options) => {
    const changes = draft.patch();
    if (create) return { kind, select: `${options.get("name")}`.trim(), create, ...changes };
    return Object.values(changes).flat().length > 0 ? { kind, select, ...changes } : undefined;
  }, {
    fields: [create && input("Name", "name", { required: true }), editor.element],
    async review(plan, refusal) {
      editor.setError(refusal?.field, refusal?.reason);
      if (plan && plan.revision > draft.form.revision) draft.update(await loadForm());
      editor.draw();
      return draft.conflicts().map((path) =>
        `Somebody else has changed ${path} to ${draft.describeStored(path)} meanwhile. This plan replaces that.`);
    },
  });
}

/**
 * Opens the dialog for a patch. If the controller refuses to apply its plan, the dialog shows a new one.
 * @param {string} title
 * @param {(options: FormData) => Api.Patch | undefined} patchOf returns nothing while nothing is changed
 * @param {object} [more]
 * @param {Child[]} [more.fields]
 * @param {(plan?: Api.ChangePreview, refusal?: Refusal) => Promise<string[]>} [more.review] returns further warnings
 * @param {string} [more.next] the URL to go to afterwards
 */
export function confirmPatch(title, patchOf, { fields = [], review = async () => [], next } = {}) {
  // These stay the same elements when the dialog starts over, so they keep what was typed.
  const holder = Object.assign(document.createElement("div"), { className: "patch-fields" });
  const oninput = (/** @type {Event} */ event) => event.stopPropagation(); // a message needs no new plan
  render(holder, [...fields, input("Message for the history (optional)", "why", { oninput })]);
  const why = /** @type {HTMLInputElement} */ (holder.querySelector("[name=why]"));
  let latest = 0, setback = "";

  /** @type {(patch: Api.Patch, plan: Api.ChangePreview, accept: string[]) => Promise<Child>} */
  const apply = async (patch, plan, accept) => {
    const request = { method: "PATCH", path: "/v1/config", body: { ...patch, select: plan.select }, why: why.value };
    try {
      const done = await applyPlan(plan, { ...request, accept });
      if (done) {
        if (next) location.hash = next;
        const saved = h("p.notice.good", {}, `Saved as revision ${done.revision}.`);
        return [saved, outcome(plan.consequences, done.warnings)];
      }
      setback = "Nothing was changed, because the configuration has changed since the last plan. Check this new plan.";
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      setback = error.message;
    }
    confirm(title, preview, holder);
    why.focus();
  };

  /** @type {(options: FormData) => Promise<Preview>} */
  const preview = async (options) => {
    const id = ++latest, patch = patchOf(options), notice = setback && h("p.notice.bad", {}, setback);
    setback = "";
    if (!patch) return review().then(() => message("Change a setting to see the plan."));
    /** @type {() => Promise<Api.ChangePreview>} */
    const requestPlan = () => call("POST", "/v1/config/plan", patch);
    const plan = await whileBusy(requestPlan, () => id === latest).catch(async (error) => {
      if (id === latest && error instanceof Refusal) await review(undefined, error);
      throw error;
    });
    return {
      content: [notice, ...planContent(plan, id === latest ? await review(plan) : [])],
      question: plan.question,
      label: plan.question?.replace(/^./, (letter) => letter.toUpperCase()),
      command: plan.question && plan.commands?.join("\n"),
      dangerous: patch.delete,
      harms: plan.harms,
      act: (accept) => apply(patch, plan, accept),
    };
  };

  confirm(title, preview, holder);
}

/**
 * Returns a preview with nothing to confirm.
 * @param {string} text
 * @returns {Preview}
 */
function message(text) {
  return { content: note(text), act: async () => null };
}
