// The rack r7 has the nodes c[0003-0011], which have died together. Their machines are off, or with HANGS on.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkWidth, inspect, logIn, logInAs, operation, samara } from "./scene.js";

const hangs = Boolean(process.env.HANGS);
const problem = (page, code) => page.locator("li.problem", { has: page.getByText(code, { exact: true }) });
const wholeRack = (page) => problem(page, "nodes-down").filter({ hasText: "c[0003-0011] stopped" });

if (!hangs) {
  test("a problem takes one line, and stays open across updates; a viewer has no buttons", async (t) => {
    const page = await logInAs(t, "vera", "--role", "viewer"), rack = wholeRack(page);
    await rack.waitFor();
    assert.equal(await page.locator("li.problem button").count(), 0);
    for (const width of [400, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      await checkWidth(page);
      assert.ok((await rack.boundingBox()).height < 40, `at ${width} pixels`);
    }
    assert.equal(await rack.getByText("Fix:").isVisible(), false);
    await rack.locator("summary").press("Enter");
    await samara("problem", "silence", "nodes-down", "c0003", "--for", "1h", "--reason", "known");
    await problem(page, "nodes-down").getByText("samara power on 'c[0004-0011]' --wait").waitFor();
    assert.equal(await problem(page, "nodes-down").locator("summary:focus").count(), 1);
    await samara("problem", "unsilence", "nodes-down");
  });

  test("a limited technician's button covers only their nodes", async (t) => {
    const page = await logInAs(t, "theo", "--role", "technician", "--nodes", "c[0003-0004]");
    // For a second, the page may still show the silence of c0003 that the test before has ended.
    await button(problem(page, "nodes-down").filter({ hasText: "c[0003-0004]" }), "Power on").click();
    await page.getByRole("dialog").getByText("samara power on 'c[0003-0004]' --wait").waitFor();
  });

  test("other remedies show their plans, and act", async (t) => {
    await samara("node", "hold", "c0030");
    await samara("node", "set", "c0030", "--kernel-arg", "held");
    const page = await logIn(t), dialog = page.getByRole("dialog");
    await button(problem(page, "node-held"), "Roll out").click();
    await dialog.getByText("samara rollout start --revision latest c0030").waitFor();
    await button(dialog, "Cancel").click();
    await button(problem(page, "node-held"), "Unhold").click();
    await dialog.getByText("samara node unhold c0030").waitFor();
    await button(dialog, "Unhold").click();
    await problem(page, "node-held").waitFor({ state: "detached" });

    await samara("profile", "add", "storage");
    await samara("node", "add", "absent", "--profile", "storage");
    await samara("node", "set", "c0031", "--after", "storage");
    await samara("reboot", "c0031", "--drain", "--yes", "--detach");
    await button(problem(page, "operation-blocked"), "Abort").click();
    await button(dialog, "Abort the operation of 1 node").waitFor();
    await button(dialog, "Cancel").click();
    await button(problem(page, "operation-blocked"), "Skip the waiting nodes").click();
    await dialog.getByText("samara operation skip c0031 --operation reboot-").waitFor();
    await button(dialog, "Skip the waiting nodes").click();
    await problem(page, "operation-blocked").waitFor({ state: "detached" });
  });
}

test(`a rack whose machines ${hangs ? "hang" : "are off"} is brought back by buttons alone`, async (t) => {
  const page = await logIn(t), dialog = page.getByRole("dialog"), rack = wholeRack(page);
  const [label, purpose, state] = hangs ? ["Power cycle", "reboot", "on"] : ["Power on", "power-on", "off"];
  await rack.waitFor();
  if (!hangs) {
    await inspect(page, "remedies");
    await rack.locator("summary").click();
    await inspect(page, "remedies-open");
  }
  await button(rack, "Check power").click();
  await dialog.getByRole("row", { name: `c0011 9 ${state}` }).waitFor();
  await button(dialog, "Cancel").click();

  await button(rack, label).click();
  await dialog.getByText("3 machines of a rack may start at a time").waitFor();
  if (!hangs) await inspect(page, "remedies-plan");
  await button(dialog, `${label}: 9 nodes`).click();
  await operation(page, purpose).locator("header").getByText("done").waitFor();
  await operation(page, purpose).getByRole("cell", { name: "9 of 9" }).waitFor();
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  await page.getByRole("application").waitFor();
  await problem(page, "nodes-down").waitFor({ state: "detached" });
});
