// c0002 is off and in maintenance. Slurm has a job on c0008, and none on c0009.
import assert from "node:assert/strict";
import { test } from "node:test";
import { card, inspect, logIn, operation, samara, visit } from "./scene.js";

test("a node with a job does not look like its neighbours that are drained or off", async (t) => {
  const job = "job 4711 of <i>mia (no time limit)";
  await samara("maintenance", "start", "c[0008-0009]", "-m", "new cables", "--detach");
  const page = await logIn(t), legend = page.getByRole("list", { name: "Legend" });
  const shapes = new Set();
  for (const [label, row] of [
    ["draining", "c0008 r0 maintenance, draining"],
    ["drained", "c0009 r0 maintenance, drained"],
    ["off in maintenance", "c0002 r0 maintenance, off"],
  ]) {
    await visit(page, "#/");
    await legend.getByRole("link", { name: label }).click();
    await card(page, "Selected nodes").getByRole("row", { name: row }).waitFor();
    shapes.add(await legend.getByRole("link", { name: label }).locator("path").getAttribute("d"));
  }
  assert.equal(shapes.size, 3);
  await visit(page, "#/");
  await legend.getByRole("link", { name: "1 draining" }).waitFor();
  await inspect(page, "jobs-map");

  await visit(page, "#/nodes");
  await page.getByRole("row", { name: "c0008" }).getByText(job).waitFor();
  await inspect(page, "jobs-table");
  await visit(page, "#/nodes/c0008");
  await page.getByText(`This node is draining, and has ${job}.`).waitFor();
  await inspect(page, "jobs-node");
  await card(page, "Maintenance").getByRole("link", { name: "maintenance-start" }).click();
  await operation(page, "maintenance-start").getByText(`c0008: ${job}`).waitFor();
  await operation(page, "maintenance-start").getByText("time left unknown: a job has no time limit").waitFor();
  await inspect(page, "jobs-operation");
});
