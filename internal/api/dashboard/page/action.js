// The dialog of every action: it shows the controller's preview, question and command, and acts once that is confirmed.

import { Refusal, explain } from "./api.js";
import { changes, h, redraw, render } from "./dom.js";
import { sleep } from "./lifetime.js";
import { isLost, isStale, may } from "./live.js";
import { note, preformatted } from "./widgets.js";

/**
 * @import { Child } from "./dom.js"
 * @typedef {object} Preview
 * @property {Child} content
 * @property {string} [question] none if there is nothing to do
 * @property {string} [label] of the button that confirms it, such as "Power off 48 nodes"; the default is the title
 * @property {string} [command]
 * @property {boolean} [dangerous] it ends jobs, or cannot be undone
 * @property {Api.Harm[]} [harms] what it loses; whoever confirms it accepts exactly these
 * @property {(accept: string[]) => Promise<Child>} act gets the ids of the harms, and returns what to show afterwards;
 *   with nothing, the dialog closes
 */

const dialog = document.createElement("dialog");
dialog.setAttribute("aria-labelledby", "dialog-title");
document.body.append(dialog);

/** The dialog hides the page's own notice of a controller that is gone. */
const staleNotice = Object.assign(document.createElement("div"), { className: "stack" });
changes.addEventListener("rendered", () => render(staleNotice, [isLost() && h("p.notice.bad", {},
  "The controller does not answer. This dialog keeps the page here, so that your input is not lost. " +
  "Wait for the controller, or close the dialog to continue at another one.")]));

/** Counts the previews, so that a late answer does not appear in place of a later one. */
let latest = 0;

/** A new preview is requested when a form has not changed for so many milliseconds. */
const typingPause = 300;

export function isActing() {
  return dialog.open;
}

/**
 * Opens the dialog. Only a preview of what the fields show can be confirmed.
 * @param {string} title
 * @param {(options: FormData) => Promise<Preview>} plan changes nothing
 * @param {Child[]} fields for the options of the action
 */
export function confirm(title, plan, ...fields) {
  const onsubmit = (/** @type {SubmitEvent} */ event) => event.preventDefault();
  const form = h("form.fields", { key: latest, onsubmit, oninput: () => preview(typingPause) }, ...fields);
  const failure = (/** @type {string} */ text) => h("p.notice.bad", {}, text);

  /** @type {(id: number, content: Child, parts?: {options?: Child, confirmation?: Child}) => void} */
  const show = (id, content, { options, confirmation } = {}) => {
    if (id !== latest) return;
    render(dialog, [
      h("h2", { id: "dialog-title" }, title),
      options,
      h("div.stack", { "aria-live": "polite" }, staleNotice, content),
      h("footer", {}, confirmation, h("button", { onclick: () => dialog.close() }, options ? "Cancel" : "Close")),
    ]);
    if (!options) dialog.querySelector("button")?.focus();
  };

  /** @type {(id: number, commandLine: Child, act: () => Promise<Child>) => Promise<void>} */
  const carryOut = async (id, commandLine, act) => {
    show(id, h("div.stack", {}, commandLine, note("Working… Closing this dialog does not stop it.")));
    const outcome = await act().catch((error) => failure(explain(error) + (error instanceof Refusal ? "" :
      " The action may have taken effect: the history shows whether it has.")));
    if (outcome) show(id, h("div.stack", {}, commandLine, outcome));
    else if (id === latest) dialog.close();
    redraw();
  };

  /** @param {number} delay */
  const preview = async (delay) => {
    const id = ++latest;
    show(id, note("Asking the controller what this would do…"), { options: form });
    const options = /** @type {HTMLFormElement} */ (dialog.querySelector("form"));
    if (!options.checkValidity()) return show(id, note("Fill in the form to see the preview."), { options: form });
    await sleep(delay);
    if (id !== latest) return;
    try {
      const { content, question, label = title, command, dangerous, harms = [], act } =
        await plan(new FormData(options));
      const commandLine = command && preformatted("The same on the command line", command, "command");
      const onclick = () => carryOut(id, commandLine, () => act(harms.map((harm) => harm.id)));
      const losses = harms.map((harm) => failure(`Harm: ${harm.text}.`));
      const kinds = new Set(harms.map((harm) => harm.kind.replace("-", " ")));
      const button = dangerous || kinds.size > 0 ? "button.primary.danger" : "button.primary";
      show(id, [h("div.stack", {}, losses, content), commandLine, question && h("p.question", {}, `${question}?`)], {
        options: form,
        confirmation: question && h(button, { onclick }, [label, ...kinds].join(" and ")),
      });
    } catch (error) {
      show(id, failure(explain(error)), { options: form });
    }
  };

  preview(0);
  dialog.showModal(); // the first field gets the focus, or else Cancel
}

/**
 * Returns a button for those who have a right, by default the one to operate nodes.
 * @param {string} label
 * @param {() => void} onclick
 * @param {{enabled?: boolean, dangerous?: boolean, needs?: Parameters<typeof may>[0]}} [kind]
 */
export function actionButton(label, onclick, { enabled = true, dangerous = false, needs = "operate" } = {}) {
  return may(needs) && h(dangerous ? "button.danger" : "button", { onclick, disabled: !enabled || isStale() }, label);
}

/**
 * Returns a menu of action buttons.
 * @param {string} label
 * @param {Child[]} items
 */
export function menu(label, ...items) {
  return may("operate") && h("details.menu", {}, h("summary", {}, label), h("div", {}, ...items));
}

/** @param {Event} event */
function closeMenus(event) {
  const { target } = event, escapes = event instanceof KeyboardEvent && event.key === "Escape";
  const chooses = event.type === "click" && target instanceof HTMLButtonElement;
  for (const open of document.querySelectorAll(".menu[open]")) {
    const inside = target instanceof Node && open.contains(target);
    if (inside && !chooses && !escapes) continue;
    if (inside) open.querySelector("summary")?.focus(); // a dialog returns the focus to where it was
    open.removeAttribute("open");
  }
}

["click", "focusin", "keydown"].forEach((type) => addEventListener(type, closeMenus, { capture: true }));
