// What the scripts share: the controllers that scene_test.go has started, and a browser.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { after } from "node:test";
import { promisify } from "node:util";
import axe from "axe-core";
import { launch } from "../../lab/browser/launch.js";

export const controllers = JSON.parse(process.env.CONTROLLERS);

/** A wait for one step of the page fails after as long as lab.StallTimeout. */
const stallTimeout = 180_000;

const browser = await launch();
after(() => browser.close());

/** Runs samara, by default on the first controller, and returns what it prints. */
export async function samara(...args) {
  const target = args.includes("--server") || args.includes("--socket") ? [] : ["--socket", controllers[0].socket];
  const { stdout } = await promisify(execFile)(process.env.SAMARA, [...target, ...args], { maxBuffer: 1 << 26 });
  return stdout.trim();
}

/**
 * Opens a URL in a browser profile of its own. The test fails if the page logs an error that expected does not match,
 * or opens an alert.
 */
export async function open(t, url, { expected, ...options } = {}) {
  const viewport = { width: 1440, height: 900 };
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport, ...options });
  context.setDefaultTimeout(stallTimeout);
  const page = await context.newPage(), errors = [];
  let moment = "during the test";
  const note = (text, source) => expected?.test(text) || errors.push({ text, source, moment, page: page.url() });
  // Chromium's text for a failed request does not name the resource, but its location does.
  page.on("console", (message) => message.type() === "error" && note(message.text(), message.location().url));
  page.on("pageerror", (error) => note(error.stack, "an exception"));
  page.on("dialog", (dialog) => note(`alert: ${dialog.message()}`, "a dialog") && dialog.dismiss());
  t.after(async () => {
    moment = "as the page was closing";
    await context.close();
    assert.deepEqual(errors, []);
  });
  await page.goto(url);
  return page;
}

/** Opens the link that samara dashboard prints, and waits for the cluster. */
export async function logIn(t, args = [], options = {}) {
  const page = await open(t, await samara("dashboard", ...args), options);
  await page.getByRole("application").waitFor();
  await page.locator(".who .muted").waitFor();
  return page;
}

/** Adds a user, and logs in as them. */
export async function logInAs(t, name, ...flags) {
  const identity = `${mkdtempSync(`${tmpdir()}/user`)}/${name}`;
  await samara("user", "add", name, "--dir", identity, ...flags);
  return logIn(t, ["--server", controllers[0].address, "--identity", identity]);
}

/** Goes to a view, and waits until it has all its answers. */
export async function visit(page, hash) {
  await page.evaluate(async (hash) => {
    location.hash = hash;
    await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
  }, hash);
  await page.getByText("Loading…").first().waitFor({ state: "detached" });
}

export const button = (within, name) => within.getByRole("button", { name, exact: true });
export const card = (page, name) => page.locator("section", { has: page.getByRole("heading", { name, exact: true }) });

/** Returns the card of the operation that the page shows, if that has a purpose such as "repair". */
export const operation = (page, purpose) => card(page, new RegExp(`^Operation ${purpose}-[0-9]+$`));

/** Opens a menu, and clicks one of its actions. */
export async function choose(page, menu, action) {
  await page.locator(".menu summary", { hasText: menu }).click();
  await button(page.locator(".menu"), action).click();
}

/** Fails if axe finds anything in the page. */
export async function checkAccessibility(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'] })");
  const found = violations.map(({ id, nodes: [one] }) => `${page.url()} ${id}: ${one.html} ${one.failureSummary}`);
  assert.deepEqual(found, []);
}

/** Fails if the page must be scrolled sideways. */
export async function checkWidth(page) {
  const over = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  assert.ok(over <= 0, `${page.url()} is ${over} pixels too wide for ${page.viewportSize().width}`);
}

/** Checks a view in both colour schemes and at two widths, and saves screenshots if the scene asks for them. */
export async function inspect(page, name) {
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    for (const width of [800, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
      await checkWidth(page);
      if (process.env.SCREENSHOTS) {
        const path = `${process.env.SCREENSHOTS}/${name}-${colorScheme}-${width}.png`;
        await page.screenshot({ path, fullPage: true });
      }
    }
    await checkAccessibility(page);
  }
}

/** Returns the URLs of all views, by name. */
export async function views() {
  const [{ revision }] = JSON.parse(await samara("history", "node/c0002", "-o", "json"));
  return {
    cluster: "#/",
    selection: "#/?select=@r0",
    silences: "#/silences",
    table: "#/nodes",
    node: "#/nodes/c0002",
    console: "#/nodes/c0002?tab=console",
    images: "#/images",
    packages: "#/packages?package=openssl&min=3.0.1",
    hardware: "#/hardware",
    operations: "#/operations",
    report: "#/operations?show=report",
    profiles: "#/profiles",
    profile: "#/profiles/compute",
    overlays: "#/overlays",
    networks: "#/networks",
    users: "#/users",
    unknown: "#/unknown",
    controllers: "#/controllers",
    history: `#/history/${revision}`,
  };
}
