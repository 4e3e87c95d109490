// What users do on the page. The cluster has the nodes c[0000-0079] in the racks r0 and r1, and c0002 fails.
import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import {
  button, card, checkAccessibility, checkWidth, choose, controllers, logIn, open, samara, views, visit,
} from "./scene.js";

const markup = process.env.MARKUP;

/** Chromium logs every answer with such a status as an error. */
const refused = /status of 40[13]/;

/** Sends a request with the page's token, and returns the status. */
function send(page, method, path, body) {
  return page.evaluate(async ([method, path, body]) => {
    const token = localStorage.getItem("samara-token");
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    return (await fetch(path, { method, headers, body: JSON.stringify(body) })).status;
  }, [method, path, body]);
}

test("a link logs one browser in, once, and the page loads nothing from elsewhere", async (t) => {
  const link = await samara("dashboard"), { origin } = new URL(link);
  const first = await open(t, link, { expected: /TrustedHTML/ });
  await first.getByText("root@local as admin").waitFor();
  assert.equal(first.url(), `${origin}/#/`);
  const loaded = await first.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
  assert.deepEqual([...new Set(loaded.map((url) => new URL(url).origin))], [origin]);
  await assert.rejects(first.evaluate(() => document.body.innerHTML = "<b>"), /TrustedHTML/);

  const second = await open(t, link, { expected: refused });
  await second.getByText("this link was used already").waitFor();
  await checkAccessibility(second);
});

test("a login leads to the view that asked for it, and leaves other tabs their role", async (t) => {
  const first = await open(t, `https://${controllers[0].address}:7604/#/nodes/c0005`);
  await first.getByText("You are not logged in.").waitFor();
  const second = await first.context().newPage();
  await second.goto(await samara("dashboard", "--role", "viewer"));
  await second.getByRole("heading", { name: "c0005" }).waitFor();
  await first.getByText("root@local as viewer").waitFor();

  await second.goto(await samara("dashboard"));
  await second.getByText("root@local as admin").waitFor();
  await first.reload();
  await first.getByText("root@local as viewer").waitFor();
});

test("a link works through ssh -L", async (t) => {
  const page = await logIn(t, ["--at", "localhost:7604"]);
  await page.getByText("live from head1").waitFor();
  assert.equal(page.url(), "https://localhost:7604/#/");
});

test("an administrator finds the failing node and reads its reason, all as text", async (t) => {
  const page = await logIn(t);
  await page.getByRole("region", { name: "Problems" }).getByText(`mount /scratch: ${markup}`).waitFor();
  const consoleRequests = [];
  page.on("request", (request) => request.url().includes("/console?") && consoleRequests.push(request.url()));
  await page.getByRole("link", { name: "1 failing" }).click();
  await card(page, "Selected nodes").getByRole("link", { name: "c0002" }).click();

  await page.locator(".problem").getByText(`mount /scratch: ${markup}`).click();
  await page.locator(".problem").getByText("Fix: fix the reported error").waitFor();
  await card(page, "Node").getByText(markup, { exact: true }).waitFor();
  await card(page, "Events").getByText(markup, { exact: true }).waitFor();
  await card(page, "Settings").getByRole("row", { name: "quiet compute" }).waitFor();
  await card(page, "Boot timeline").getByRole("cell", { name: "verified" }).waitFor();
  const readings = () => samara("events", "--kind", "console", "-o", "json"), before = await readings();
  assert.deepEqual(consoleRequests, []);
  await card(page, "Console").getByText("Read the last lines of c0002").click();
  await card(page, "Console").getByText(`Z [FAILED] ${markup}`).waitFor();
  assert.notEqual(await readings(), before);
  await button(page, "Read now").click();
  await card(page, "Sensors").getByText("RPM").first().waitFor();
  assert.equal(await page.locator("#injected").count(), 0);
});

test("the view of the hardware says that nothing is known", async (t) => {
  const page = await logIn(t);
  await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name: "Hardware" }).click();
  await page.getByText("There is nothing to compare yet").waitFor();
});

test("the keyboard selects nodes and opens one", async (t) => {
  const page = await logIn(t);
  await page.getByRole("textbox").fill("@r9");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("no node is in a rack or group of that name").waitFor();
  assert.ok(await button(page, "Roll out").isDisabled());
  await page.getByRole("textbox").fill("'@r1' '!c0079'");
  await page.keyboard.press("Enter");
  await page.getByText("of 39 selected nodes").waitFor();
  await page.getByRole("textbox").fill("c0005"); // without Enter
  await page.locator(".menu summary", { hasText: "Power" }).press("Enter");
  await page.getByRole("button", { name: "Reboot", disabled: true }).waitFor();
  await page.keyboard.press("Escape");
  await button(page, "Reboot").waitFor({ state: "hidden" });

  while (await page.evaluate(() => document.activeElement.role) !== "application") await page.keyboard.press("Tab");
  await page.keyboard.press("PageDown");
  await page.keyboard.press("ArrowRight");
  await page.getByRole("status").getByText("c0041").waitFor();
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "c0041" }).waitFor();
});

test("a power action has the preview and the question of the command line", async (t) => {
  const page = await logIn(t), dialog = page.getByRole("dialog");
  await visit(page, "#/?select=c[0002-0003]");
  await choose(page, "Power", "Power on");
  await dialog.getByText("samara power on 'c[0002-0003]'").waitFor();
  const printed = await samara("power", "on", "c[0002-0003]", "--dry-run");
  for (const [, text] of printed.matchAll(/^(?:plan|warning): (.*?)(?:; nothing was sent)?$/gm)) {
    await dialog.getByText(text).waitFor();
  }
  assert.match(printed, /^warning: c0003: no BMC address/m);
  await checkAccessibility(page);
  assert.equal(await samara("events", "--kind", "power", "-o", "json"), "[]");

  await button(dialog, "Power on 2 nodes").click();
  await dialog.getByRole("row", { name: "c0003 1 failed" }).waitFor();
  assert.match(await samara("power", "status", "c0002"), /\bon\b/);
});

test("an operator starts a rollout, pauses it and resumes it", async (t) => {
  const page = await logIn(t, ["--role", "operator"]), dialog = page.getByRole("dialog");
  const state = async () => JSON.parse(await samara("rollout", "status", "-o", "json")).state;
  await visit(page, "#/?select=@r1");
  await button(page, "Roll out").click();
  await page.getByLabel("Target").selectOption("rocky:2");
  await page.getByLabel("Largest wave").fill("1");
  await samara("image", "copy", "rocky:1", "alma"); // the choice must outlast a new option before it
  await page.getByRole("option", { name: "alma:1" }).waitFor({ state: "attached" });
  await button(page, "Preview").click();
  await dialog.getByText("reboot 40 nodes into rocky:2 in 40 waves?").waitFor();
  await dialog.getByText("samara rollout start rocky:2 @r1 --wave 1").waitFor();
  await samara("node", "set", "c0039", "--rack", "r1"); // nobody has confirmed this node
  await button(dialog, "Roll out to 40 nodes").click();
  await card(page, "Rollout rocky-2").getByText("of 40 nodes done").waitFor();

  for (const [verb, wanted, next] of [["Pause", "paused", "Resume"], ["Resume", "running", "Pause"]]) {
    await button(card(page, "Rollout rocky-2"), verb).click();
    await dialog.getByText(`samara rollout ${verb.toLowerCase()} rocky-2`).waitFor();
    assert.notEqual(await state(), wanted);
    await button(dialog, verb).click();
    await button(card(page, "Rollout rocky-2"), next).waitFor();
    assert.equal(await state(), wanted);
  }
  await samara("rollout", "pause");
  await visit(page, "#/rollouts/rocky-2"); // the address of earlier releases
  await card(page, "Rollout rocky-2").getByRole("link", { name: "Report" }).click();
  await page.getByRole("group", { name: "Pauses" }).getByText("paused by").first().waitFor();
  await visit(page, "#/");
  await page.getByRole("list", { name: "Legend" }).getByText("awaiting rollout").waitFor();
});

test("a viewer can change nothing, and is logged out when the user is deleted", async (t) => {
  const identity = `${mkdtempSync(`${tmpdir()}/user`)}/mia`;
  await samara("user", "add", "mia", "--role", "viewer", "--dir", identity);
  const asMia = ["--server", controllers[0].address, "--identity", identity];
  await assert.rejects(samara("dashboard", "--role", "operator", ...asMia), /not allowed for viewer\/mia/);
  const page = await logIn(t, asMia, { expected: refused });
  for (const hash of Object.values(await views())) {
    await visit(page, hash);
    const buttons = await page.locator("button:visible:not(th *, nav *)").allTextContents();
    const onlyReads = /^(Select|Filter|Export CSV|Check|Check all [0-9]+)$/;
    assert.deepEqual(buttons.filter((name) => !onlyReads.test(name)), ["Log out"], hash);
    assert.equal(await page.locator(".menu:not(.chooser)").count(), 0, hash);
  }
  assert.equal(await send(page, "POST", "/v1/rollouts/rocky-2", { state: "aborted" }), 403);
  assert.equal(await send(page, "POST", "/v1/power", { nodes: ["c0002"], action: "off" }), 403);

  await samara("user", "delete", "mia", "--yes");
  await page.getByText("the access of viewer/mia was revoked").waitFor();
  assert.equal(await page.getByText("c0002").count(), 0);
});

test("every view is accessible, and fits at a zoom of 200 %", async (t) => {
  const page = await logIn(t, [], { colorScheme: "dark", viewport: { width: 720, height: 450 }, deviceScaleFactor: 2 });
  for (const hash of Object.values(await views())) {
    await visit(page, hash);
    await checkWidth(page);
    await checkAccessibility(page);
  }
  await card(page, "History").getByRole("link", { name: "Logins" }).click();
  await page.getByRole("row", { name: "viewer/mia logged in to the dashboard as viewer from" }).waitFor();
});

test("a logout ends the session at the other controllers too", async (t) => {
  const page = await logIn(t, [], { expected: refused });
  await visit(page, "#/controllers");
  const other = await open(t, await page.getByRole("link", { name: "Continue at head2" }).getAttribute("href"),
    { expected: refused });
  await other.getByText("live from head2").waitFor();
  await button(page, "Log out").click();
  await other.getByText("you have logged out").waitFor();
});

test("a viewer finds the nodes that have an older package, now and after a reboot", async (t) => {
  await samara("node", "set", "c0005", "--image", "rocky:2");
  t.after(() => samara("node", "set", "c0005", "--image", "rocky"));
  const page = await logIn(t, ["--role", "viewer"], { expected: /status of 400/ });
  await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name: "Packages" }).click();
  await page.getByRole("textbox", { name: "Packages" }).fill("opensl");
  await page.getByLabel("Lowest good version").fill("3.0.1");
  await page.getByRole("textbox", { name: "Nodes" }).fill("c[0000-0019]"); // no rollout has had these
  await button(page, "Check").click();
  await page.getByRole("alert").getByText("did you mean openssl?").waitFor();
  await page.getByRole("textbox", { name: "Packages" }).fill("openssl");
  await button(page, "Check").click();
  await page.getByRole("row", { name: "c0005 older 1:3.0.0-1 in rocky:1 ok 1:3.0.1-1 in rocky:2" }).waitFor();
  await card(page, "Result").getByRole("link", { name: "all 19" }).last().waitFor();
});
