// The cluster has the nodes c[0000-0011]. c0004 passes a burn-in, c0005 never ends one, and c0007 is due for a repair.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, card, choose, inspect, logIn, operation, samara, visit } from "./scene.js";

test("the page of a node switches its lamp", async (t) => {
  const page = await logIn(t);
  await visit(page, "#/nodes/c0002");
  for (const state of ["on", "off"]) {
    await button(page, `Lamp ${state}`).click();
    await card(page, "Hardware").getByText(`The lamp was switched ${state}`).waitFor();
  }
  await card(page, "Events").getByText("root@local switched off the lamp of c0002.").waitFor();
  await visit(page, "#/nodes/c0003");
  await button(page, "Lamp on").click();
  await card(page, "Hardware").getByText("no BMC address").waitFor();
});

test("every ordered power action has the preview of its command", async (t) => {
  const page = await logIn(t), dialog = page.getByRole("dialog");
  await visit(page, "#/nodes/c0003");
  for (const [action, command] of Object.entries({
    "Power on": "power on c0003 --wait",
    "Shut down": "power soft c0003 --drain",
    "Power off": "power off c0003 --drain",
    "Power cycle": "power cycle c0003 --drain",
    Reset: "power reset c0003 --drain",
  })) {
    await choose(page, "Power", action);
    await dialog.getByRole("checkbox").check();
    await dialog.getByText(`samara ${command}`).waitFor();
    const { description } = JSON.parse(await samara(...command.split(" "), "--dry-run", "-o", "json"));
    await dialog.getByText(description.facts[0].text, { exact: true }).waitFor();
    await dialog.getByText(`${description.question}?`).waitFor();
    await button(dialog, "Cancel").click();
  }
});

test("a maintenance and a burn-in show in the grid and on the pages of their nodes", async (t) => {
  await samara("node", "set", "c[0004-0005]", "--burn-in", "memory=stress-ng --vm 8");
  const page = await logIn(t), dialog = page.getByRole("dialog");
  await visit(page, "#/?select=c[0004-0006]");
  await choose(page, "Maintenance", "Burn in");
  await dialog.getByLabel("Largest wave").fill("2");
  await dialog.getByText("samara burn-in start 'c[0004-0006]' --wave 2").waitFor();
  await dialog.getByText("c0006: left out; without the setting burn_in").waitFor();
  await button(dialog, "Burn in 2 nodes").click();
  await operation(page, "burn-in").getByText("waiting for c0005: running the burn-in check memory").waitFor();
  await inspect(page, "burn-in-status");
  await visit(page, "#/nodes/c0004");
  await card(page, "Burn-in").getByRole("row", { name: "passed 1 h 30 min" }).waitFor();
  await inspect(page, "burn-in-node");

  await visit(page, "#/nodes/c0002");
  await choose(page, "Maintenance", "Start maintenance");
  await dialog.getByLabel("Reason").fill("replace the disk");
  await dialog.getByLabel("Shut down when drained").check();
  await dialog.getByText("samara maintenance start c0002 -m 'replace the disk' --power off").waitFor();
  await inspect(page, "maintenance-dialog");
  await button(dialog, "Start maintenance of 1 node").click();
  await operation(page, "maintenance-start").waitFor();
  await visit(page, "#/nodes/c0002");
  await card(page, "Maintenance").getByText("replace the disk").waitFor();
  await inspect(page, "maintenance-node");

  for (const [label, row] of [["drained", "c0002 r0 maintenance, drained"], ["burn-in", "c0005 r0 burn-in"]]) {
    await visit(page, "#/");
    await page.getByRole("list", { name: "Legend" }).getByRole("link", { name: label }).click();
    await card(page, "Selected nodes").getByRole("row", { name: row }).waitFor();
  }
  await visit(page, "#/?select=@all");
  await page.locator(".menu summary", { hasText: "Power" }).click();
  await inspect(page, "menu");
});

test("the report of a repair has its reason, and for operators its evidence", async (t) => {
  for (const [role, evidence] of [["viewer", 0], ["operator", 1]]) {
    const page = await logIn(t, ["--role", role]);
    await visit(page, "#/operations");
    await card(page, "Operations").getByRole("link", { name: /^repair-/ }).click();
    await operation(page, "repair").getByText("1 failed").waitFor(); // it has no BMC
    await operation(page, "repair").getByRole("link", { name: "Report" }).click();
    await operation(page, "repair").getByRole("columnheader", { name: "Began" }).waitFor();
    await operation(page, "repair").getByRole("definition").getByText("c0007 stopped reporting").waitFor();
    assert.equal(await page.getByRole("group", { name: "Before the repair" }).count(), evidence);
    await inspect(page, `repair-${role}`);
  }
});

test("an operator stops the cluster, and starts the nodes that ran", async (t) => {
  const page = await logIn(t, ["--role", "operator"], { expected: /status of 404/ }), dialog = page.getByRole("dialog");
  await visit(page, "#/operations");
  await button(page, "Start the cluster").click();
  await dialog.getByText("samara power on @all --wait").waitFor();
  await button(dialog, "Cancel").click();

  await button(page, "Stop the cluster").click();
  await dialog.getByLabel("Do not wait for jobs").check();
  await dialog.getByText("samara cluster stop --no-drain").waitFor();
  await inspect(page, "stop-dialog");
  await dialog.locator("button.danger", { hasText: /^Stop [0-9]+ nodes$/ }).click();
  await operation(page, "cluster-stop").waitFor();
  const name = page.url().split("/").at(-1);
  assert.deepEqual(JSON.parse(await samara("operation", "status", name, "-o", "json")).stages, ["shutdown"]);
  await operation(page, "cluster-stop").getByText(/^done, .*10 failed/).waitFor(); // only c0002 has a BMC

  await button(page, "Start the cluster").click();
  await dialog.getByText("start the cluster: c[0000-0001,0003-0006,0008-0011] (10 nodes)?").waitFor();
  await button(dialog, "Start 10 nodes").click();
  await operation(page, "cluster-start").waitFor();
});
