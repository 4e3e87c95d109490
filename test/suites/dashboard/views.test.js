// Every view in both colour schemes and at two widths, while nodes boot and during a rollout.
import { test } from "node:test";
import { checkAccessibility, checkWidth, logIn, samara, views, visit } from "./scene.js";

const nodes = Number(process.env.NODES);

async function inspect(page, name) {
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    for (const width of [800, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
      await checkWidth(page);
      if (process.env.SCREENSHOTS) {
        const path = `${process.env.SCREENSHOTS}/${nodes}-${name}-${colorScheme}-${width}.png`;
        await page.screenshot({ path, fullPage: true });
      }
    }
    await checkAccessibility(page);
  }
}

/** Waits until the page counts so many ready nodes. It gives up only when their number stands still. */
async function waitForReady(page, wanted) {
  const figure = page.locator(".figure").first();
  for (let text = await figure.textContent(); text.replace(",", "") < wanted; text = await figure.textContent()) {
    await figure.filter({ hasNotText: new RegExp(`^${text}$`) }).waitFor();
  }
}

test("every view fits and is accessible", async (t) => {
  const page = await logIn(t);
  await waitForReady(page, nodes * 0.35);
  await inspect(page, "storm");
  await waitForReady(page, Math.floor(nodes * 0.97));
  await samara("rollout", "start", "rocky:2", "@all,!c0002,&state=ready", "--group-by", "rack", "--yes",
    "--canaries", nodes > 4 ? "c[0040-0639]" : "c0000");
  await page.locator(".legend").getByText("fetching").waitFor();
  for (const [name, hash] of Object.entries(await views())) {
    await visit(page, hash);
    await inspect(page, name);
  }
  await visit(page, "#/?select=@r0");
  await page.getByRole("button", { name: "Power cycle" }).click();
  await page.getByRole("dialog").getByText("samara power cycle").waitFor();
  await inspect(page, "dialog");
});
