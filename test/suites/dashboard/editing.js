// What the tests of editing share.
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { button, controllers } from "./scene.js";

export const dialog = (page) => page.getByRole("dialog");

/** Returns a control by its label, or by the path of its setting. */
export const control = (page, name) => dialog(page).getByLabel(name, { exact: true })
  .or(dialog(page).locator(`:is(input, select, textarea)[id="setting-${encodeURIComponent(name)}"]`));

/** Searches for a setting, and returns its control. */
export async function find(page, path) {
  await control(page, "Find a setting").fill(path);
  return control(page, path);
}

/** Adds a key or a part, such as an interface. */
export async function addName(page, parent, name) {
  await (await find(page, parent)).fill(name);
  await button(dialog(page), `Add to ${parent}`).click();
}

/** Waits for the plan, and returns its commands. It throws the error that the dialog shows in place of a plan. */
export async function commands(page) {
  const shown = dialog(page).locator("pre.command, [aria-live] > .notice.bad");
  const text = await shown.textContent();
  if (!text.startsWith("samara ")) throw new Error(text);
  return text;
}

/** Confirms the plan, and closes the dialog once that is saved. */
export async function apply(page) {
  await commands(page);
  await dialog(page).locator("footer .primary").click();
  await dialog(page).getByText(/^Saved as revision \d+/).waitFor();
  await button(dialog(page), "Close").click();
}

/** Runs commands as a shell does, and returns what they print. A secret that they read is "hunter2". */
export async function shell(lines) {
  const samara = `samara() { echo hunter2 | "$SAMARA" --socket '${controllers[0].socket}' "$@"; }`;
  return (await promisify(execFile)("sh", ["-ec", `${samara}\n${lines}`])).stdout.trim();
}
