// Operations that are no rollouts. The cluster is that of use.test.js: c0002 fails, and has the profile compute.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, card, checkAccessibility, choose, inspect, logIn, operation, samara, visit } from "./scene.js";

const markup = process.env.MARKUP;

test("an operator starts a maintenance, finds it on a node's page, and ends it", async (t) => {
  const expected = /status of 404/; // no new parts are found
  const page = await logIn(t, ["--role", "operator"], { timezoneId: "Asia/Tokyo", expected });
  const dialog = page.getByRole("dialog");
  await visit(page, "#/?select=c[0010-0011]");
  await choose(page, "Maintenance", "Start maintenance");
  await dialog.getByText("Fill in the form").waitFor();
  await page.keyboard.type("fan"); // the first field has the focus
  await dialog.getByText("samara maintenance start 'c[0010-0011]' -m fan").waitFor();
  await dialog.getByLabel("Reason").fill(markup);
  await dialog.getByLabel("Planned end").fill("2099-01-31T09:00");
  await dialog.getByText("--until 2099-01-31T00:00:00Z").waitFor();
  await dialog.getByText("start the maintenance of c[0010-0011] (2 nodes)?").waitFor();
  await checkAccessibility(page);
  assert.equal(await samara("maintenance", "list", "-o", "json"), "[]");
  await button(dialog, "Start maintenance of 2 nodes").click();
  await operation(page, "maintenance-start").getByText("done, 2 of 2 nodes done").waitFor();

  await visit(page, "#/");
  await page.getByRole("link", { name: "2 drained" }).click();
  await card(page, "Selected nodes").getByRole("link", { name: "c0010" }).click();
  for (const text of [markup, "root@local", "2099-01-31 09:00:00"]) {
    await card(page, "Maintenance").getByText(text).waitFor();
  }

  await button(card(page, "New parts"), "Request").click();
  await dialog.getByText("no unknown machine has asked to boot").waitFor();
  await dialog.getByLabel("MAC address").fill("02:00:00:00:78:01");
  await dialog.getByText("02:00:00:00:78:01").waitFor();
  await button(dialog, "Request new parts").click();
  await button(card(page, "New parts"), "Reject").click();
  await button(dialog, "Cancel the request").click();
  await card(page, "New parts").getByText("needs a request").waitFor();
  await samara("replacement", "request", "c0011", "--bmc-certificate", "ab".repeat(32));
  await visit(page, "#/nodes/c0011");
  await button(card(page, "New parts"), "Confirm").waitFor();
  await inspect(page, "replacement");
  await button(card(page, "New parts"), "Confirm").click();
  await dialog.getByRole("row", { name: `bmc.certificate ${"ab".repeat(32)}` }).waitFor();
  await inspect(page, "replacement-plan");
  await button(dialog, "Confirm new parts").click();
  await card(page, "New parts").getByText("needs a request").waitFor();

  await samara("replacement", "request", "c0011", "--bmc-certificate", "cd".repeat(32));
  await button(page.getByRole("group", { name: "Remedies of replacement-requested" }), "Confirm").click();
  await dialog.getByRole("row", { name: "cd".repeat(32) }).waitFor();
  await button(dialog, "Confirm").click();
  await dialog.waitFor({ state: "hidden" });
  assert.equal(JSON.parse(await samara("node", "show", "c0011", "-o", "json")).bmc.certificate, "cd".repeat(32));

  await visit(page, "#/nodes/c0010");
  await choose(page, "Maintenance", "End maintenance");
  await dialog.getByText("samara maintenance end c0010").waitFor();
  await button(dialog, "End maintenance of 1 node").click();
  await operation(page, "maintenance-end").getByText("done, 1 of 1 node done").waitFor();
  assert.deepEqual(JSON.parse(await samara("maintenance", "list", "-o", "json")).map(({ node }) => node), ["c0011"]);
});

test("a reboot with a drain says what it waits for, and is paused, resumed and aborted", async (t) => {
  await samara("profile", "set", "compute", "--max-down", "1");
  await samara("node", "set", "c0012", "--profile", "compute");
  const page = await logIn(t, ["--role", "operator"]), dialog = page.getByRole("dialog");
  await visit(page, "#/nodes/c0012");
  await choose(page, "Power", "Reboot");
  await dialog.locator("button.danger").waitFor();
  await dialog.getByLabel("Drain first").check();
  await dialog.getByText("samara reboot c0012 --drain").waitFor();
  assert.equal(await dialog.locator("button.danger").count(), 0);
  await button(dialog, "Reboot 1 node").click();
  const shown = operation(page, "reboot");
  await shown.getByText(/^waiting for c0012: .*profile compute/).waitFor();
  const name = page.url().split("/").at(-1);

  await visit(page, "#/");
  await card(page, "Unfinished operations").getByRole("link", { name }).click();
  for (const [verb, state] of [["Pause", "paused"], ["Resume", "running"], ["Abort", "aborted"]]) {
    await button(shown, verb).click();
    await dialog.getByText(`samara operation ${verb.toLowerCase()} ${name}`).waitFor();
    await button(dialog, verb === "Abort" ? "Abort the operation of 1 node" : verb).click();
    await shown.locator("header").getByText(state).waitFor();
    assert.equal(JSON.parse(await samara("operation", "status", name, "-o", "json")).state, state);
  }
});
