// Every view in both colour schemes and at two widths, while nodes boot and during a rollout.
import { test } from "node:test";
import { choose, inspect, logIn, samara, views, visit } from "./scene.js";

const nodes = Number(process.env.NODES);

/** Waits until the legend counts so many nodes with a label. It gives up only when the legend stands still. */
async function waitForNodes(page, label, wanted) {
  const legend = page.locator(".legend");
  for (;;) {
    const text = await legend.textContent();
    if (Number(new RegExp(`([0-9]+) ${label}`).exec(text.replaceAll(",", ""))?.[1]) >= wanted) return;
    await legend.filter({ hasNotText: new RegExp(`^${text}$`) }).waitFor();
  }
}

test("every view fits and is accessible", async (t) => {
  const page = await logIn(t);
  await waitForNodes(page, "ready", nodes * 0.35);
  await inspect(page, `${nodes}-storm`);
  await waitForNodes(page, "ready", Math.floor(nodes * 0.98));
  await samara("rollout", "start", "rocky:2", "&state=ready", "--yes",
    ...nodes > 4 ? ["--canaries", "c[0003-0599],&state=ready", "--wave", "640"] : []);
  await waitForNodes(page, "awaiting rollout", 1);
  await waitForNodes(page, "ready", nodes * 0.14);
  for (const [name, hash] of Object.entries(await views())) {
    await visit(page, hash);
    await inspect(page, `${nodes}-${name}`);
  }
  await visit(page, "#/?select=@r0");
  await choose(page, "Power", "Power cycle");
  await page.getByRole("dialog").getByText("samara power cycle").waitFor();
  await inspect(page, `${nodes}-dialog`);
});
