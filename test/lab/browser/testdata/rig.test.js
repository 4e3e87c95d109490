import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import axe from "axe-core";
import { launch } from "../launch.js";

test("Chromium shows a page of the namespace, and axe checks it", async (t) => {
  const browser = await launch();
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.goto(process.env.PAGE);
  assert.ok((await page.getByText("hello").boundingBox()).width > 0, "no font draws the text");
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run()");
  assert.ok(violations.some((v) => v.id === "document-title"));
});

test("a script runs samara and kills a process", () => {
  execFileSync(process.env.SAMARA, ["--help"]);
  process.kill(Number(process.env.PID), "SIGKILL");
});
