// The live console. The script plays the machine behind the BMC of n1, and n2 has no BMC. In the end controllers die.
// Chromium logs each violation of the content security policy as an error, which fails a test.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, card, checkAccessibility, choose, controllers, inspect, logIn, samara, visit } from "./scene.js";
import { holderAndOthers, openConsole, poll, rows, screen } from "./terminal.js";

const print = (body) => fetch(process.env.SERIAL_PORT, { method: "POST", body });

/** Has one character for each byte, since the input so far may end within a character of UTF-8. */
const bytesOf = (data) => Buffer.from(data).toString("latin1");

const allInput = async () => bytesOf(await (await fetch(process.env.SERIAL_PORT)).arrayBuffer());
let checked = (await allInput()).length;

/** Fails unless text is all that the machine has got since the last call. */
async function expectInput(text) {
  const wanted = bytesOf(text), input = async () => (await allInput()).slice(checked);
  const got = await poll(input, (part) => part.length >= wanted.length || !wanted.startsWith(part));
  checked += got.length;
  assert.equal(got, wanted);
}

/** Prints text, and waits until a controller has logged its last word. */
async function printAndLog(text) {
  await print(text);
  await poll(() => samara("console", "n1", "--log"), (log) => log.includes(text.trim().split(" ").at(-1)));
}

const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

test("xterm.js is loaded only for a console, which shows colours without a violation of the policy", async (t) => {
  await printAndLog("[\x1b[32m  OK  \x1b[0m] Started sshd.\r\n[\x1b[1;31mFAILED\x1b[0m] Failed to mount /scratch.\r\n" +
    "\x1b[38;2;255;170;0morange\x1b[0m \x1b[34mdark blue\x1b[0m <img id=injected src=x> grün\r\n\r\nn1 login: ");
  const page = await logIn(t);
  await visit(page, "#/nodes/n1");
  const loaded = () => page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name).join());
  assert.doesNotMatch(await loaded(), /xterm/);
  await page.getByRole("link", { name: "Open the live console" }).click();
  await rows(page, /^\[FAILED\] Failed to mount \/scratch\.$/).waitFor(); // without its time
  await rows(page, "<img id=injected src=x> grün").waitFor();
  assert.match(await loaded(), /xterm\.mjs/);
  const colour = (text) => page.locator(".xterm-rows").getByText(text, { exact: true })
    .evaluate((span) => getComputedStyle(span).color);
  assert.equal(await colour("orange"), "rgb(255, 170, 0)"); // by an attribute
  assert.equal(await colour("OK"), "rgb(78, 154, 6)"); // by a style sheet
  await inspect(page, "console");

  await page.getByRole("link", { name: "Overview" }).click();
  await card(page, "Console").getByText(/^Read the last lines of /).click();
  await card(page, "Console").getByText("Z [FAILED] Failed to mount").waitFor();
  assert.equal(await page.evaluate(() => document.adoptedStyleSheets.length), 0);
});

test("keys and pasted text arrive in order, and the keyboard is not trapped", async (t) => {
  const [, other] = await holderAndOthers();
  const page = await openConsole(t, { at: other, permissions: ["clipboard-read", "clipboard-write"] });
  await card(page, "Console").locator("summary").focus();
  await page.keyboard.press("Tab");
  assert.ok(await hasFocus(screen(page)));
  await page.keyboard.press("Enter");
  const sentence = "The quick brown fox jumps over 13 lazy dogs! ".repeat(3);
  await page.keyboard.type(sentence);
  for (const key of ["Tab", "Enter", "Control+c", "Escape", "ArrowUp", "F5", "Backspace"]) {
    await page.keyboard.press(key);
  }
  await expectInput(`${sentence}\t\r\x03\x1b\x1b[A\x1b[15~\x7f`);

  const lines = Array.from({ length: 300 }, (_, i) => `line ${i} is grün`); // for several requests
  await page.evaluate((text) => navigator.clipboard.writeText(text), lines.join("\n"));
  await page.keyboard.press("Control+v");
  await page.keyboard.type(".");
  await expectInput(`${lines.join("\r")}.`);

  await page.keyboard.press("Shift+Tab");
  assert.ok(await hasFocus(screen(page)));
  await page.keyboard.press("Tab");
  assert.ok(await hasFocus(button(page, "Lamp on")));
  await choose(page, "Send key", "Ctrl+W");
  await page.keyboard.type("!");
  await expectInput("\x17!");
});

test("nothing that the node prints acts as the user", async (t) => {
  const queries = "\x1b[6n\x1b[5n\x1b[?6n\x1b[c\x1b[>c\x1bZ\x1b[?1$p\x1bP$qm\x1b\\\x1b]11;?\x07\x1b[18t\x05";
  const reports = "\x1b[?1004h\x1b[?1003;1006h\x1b[?1049h\x1b[H";
  const clipboard = `\x1b]52;c;${btoa("reboot")}\x07\x1b]52;c;?\x07`;
  const link = `\x1b]8;;https://${controllers[0].address}/\x07click here\x1b]8;;\x07\x1b]0;a title\x07`;
  await printAndLog(`\r\n${queries}${reports}${clipboard}${link} replayed\r\n`);
  const page = await openConsole(t, { permissions: ["clipboard-read", "clipboard-write"] });
  const posts = [];
  page.on("request", (request) => request.method() === "POST" && posts.push(request.postData()));
  await rows(page, "click here replayed").waitFor();
  await page.evaluate(() => navigator.clipboard.writeText("mine"));
  await screen(page).hover({ position: { x: 30, y: 15 } });
  await screen(page).click({ position: { x: 30, y: 15 } }); // a link would open a dialog
  await page.mouse.wheel(0, -300);
  await page.keyboard.press("Shift+Tab");
  await print(`${queries}${clipboard}live\r\n`);
  await rows(page, /^live$/).waitFor();
  assert.deepEqual(posts, []);

  const writer = await openConsole(t); // which finds the console free
  await screen(writer).click();
  await writer.keyboard.type("a");
  await expectInput("a");
  await print(`${queries}answer nothing\r\n\x1b[?1049l`);
  await rows(writer, "n1 login:").waitFor();
  await writer.keyboard.type("b");
  await expectInput("b");
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "mine");
  assert.doesNotMatch(await page.title(), /a title/);
});

test("a console is taken over after a question, and is free when its writer leaves the view", async (t) => {
  const expected = /status of 409/;
  const first = await openConsole(t, { expected }), second = await openConsole(t, { at: controllers[1], expected });
  await screen(first).click();
  await first.keyboard.type("1");
  await expectInput("1");
  await screen(second).click();
  await second.keyboard.type("x");
  await second.getByRole("alert").getByText("root@local writes since").waitFor();
  await inspect(second, "console-in-use");

  await button(second, "Take over").press("Enter");
  await second.getByRole("dialog").getByText("Take over the console of n1?").waitFor();
  await button(second.getByRole("dialog"), "Take over").press("Enter");
  await screen(second).locator("textarea:focus").waitFor({ state: "attached" });
  await second.keyboard.type("2");
  await expectInput("2");
  await first.keyboard.type("y");
  await button(first, "Take over").waitFor();

  await second.getByRole("link", { name: "Overview" }).click();
  await poll(async () => { // until the controller has noticed
    const [response] = await Promise.all([first.waitForResponse((r) => r.request().method() === "POST"),
      first.keyboard.type("3")]);
    return response.ok();
  }, Boolean);
  await expectInput("3");
  await button(first, "Take over").waitFor({ state: "detached" });
});

test("a viewer watches, and gets neither the keyboard nor the logs", async (t) => {
  const page = await openConsole(t, { role: "viewer" }), requests = [];
  page.on("request", (request) => requests.push(`${request.method()} ${request.url()}`));
  await screen(page).click();
  await page.keyboard.type("reboot\n");
  await print("for viewers\r\n");
  await rows(page, "for viewers").waitFor();
  await page.keyboard.press("Tab");
  assert.equal(await screen(page).locator(":focus").count(), 0);
  assert.deepEqual(requests.filter((request) => /^POST|\/logs/.test(request)), []);
  assert.equal(await card(page, "Logs").count() + await page.locator(".menu").count(), 0);
  await inspect(page, "console-viewer");
});

test("a technician types, reads logs and sensors, but does not compare drift", async (t) => {
  const page = await openConsole(t, { role: "technician" });
  await screen(page).click();
  await page.keyboard.type("t");
  await expectInput("t");
  await card(page, "Logs").getByText("the node's agent has never reported").waitFor();
  await visit(page, "#/nodes/n1");
  await button(page, "Read now").click();
  await card(page, "Sensors").getByText("RPM").first().waitFor();
  assert.equal(await card(page, "Drift").getByRole("button").count(), 0);
});

test("a node without a BMC says what to do, and a long setting stays in its card", async (t) => {
  const page = await logIn(t, [], { expected: /status of 400/ });
  await visit(page, "#/nodes/n2?tab=console");
  await page.getByRole("alert").getByText("samara node set n2 --bmc-address ADDRESS").waitFor();
  await card(page, "Logs").getByText("the node's agent has never reported").waitFor();
  await inspect(page, "console-without-bmc");
  await samara("node", "set", "n2", "--bmc-address", process.env.SPARE_BMC, "--bmc-user", "admin",
    "--bmc-password", "secret", "--bmc-certificate", "5a".repeat(32));
  await rows(page, /^\[samara head\d\] console connected$/).waitFor();

  await visit(page, "#/nodes/n2");
  await card(page, "Console").getByText("Read the last lines of n2").click();
  await card(page, "Console").getByText("console closed").waitFor(); // the BMC is free for other programs
  const settings = page.getByRole("group", { name: "Settings" });
  await settings.getByText("5a5a5a").waitFor();
  await inspect(page, "node-fingerprint");
  assert.equal(await settings.evaluate((element) => element.scrollWidth - element.clientWidth), 0);
});

test("a page of another origin cannot connect to a console, even with a token", async (t) => {
  const page = await logIn(t, [], { expected: /status of 403|CORS policy|net::ERR_FAILED/ });
  const Authorization = `Bearer ${await page.evaluate(() => localStorage.getItem("samara-token"))}`;
  const url = new URL("/v1/nodes/n1/console?lines=5", page.url()).href;
  const foreign = await page.context().newPage();
  await foreign.goto(`https://${controllers[1].address}:7604/`); // its policy lets it connect to other controllers
  for (const init of [{ method: "GET" }, { method: "POST", body: JSON.stringify({ session: "s", text: btoa("x") }) }]) {
    const request = { ...init, headers: { Authorization, "Content-Type": "application/json" } };
    await assert.rejects(foreign.evaluate(([url, request]) => fetch(url, request), [url, request]), /Failed to fetch/);
  }

  // A navigation needs no preflight, and here the browser even adds the token.
  await page.context().setExtraHTTPHeaders({ Authorization });
  const follow = async (from) =>
    (await Promise.all([from.waitForResponse(url), from.evaluate((url) => location.assign(url), url)]))[0];
  const refused = await follow(foreign);
  assert.equal(refused.status(), 403);
  assert.match((await refused.json()).error, /another origin/);
  assert.equal((await follow(page)).status(), 200);
});

test("a time that is split between two lines of the stream is removed", async (t) => {
  const page = await logIn(t), time = "2027-01-01T08:00:00Z ", log = `${time}one\r\n${time}two`;
  const outputs = await page.evaluate(async (log) => {
    const { TimeStripper } = await import("/serial.js");
    return [...log].map((_, at) => {
      const stripper = new TimeStripper();
      return [log.slice(0, at), log.slice(at)]
        .map((part) => String.fromCharCode(...stripper.strip({ text: btoa(part) }))).join("");
    });
  }, log);
  assert.deepEqual([...new Set(outputs)], ["one\r\ntwo"]);
});

test("a stream resumes at its cursor, and goes on when controllers die", async (t) => {
  const [holder, other, last] = await holderAndOthers();
  const page = await openConsole(t, { at: other, expected: /status of 50[34]|Failed to load resource: net::/ });
  await page.getByRole("link", { name: "Overview" }).click();
  await screen(page).waitFor({ state: "detached" });
  await page.evaluate(() => { // lets the test break the console's stream, and no other one
    const original = fetch;
    window.fetch = (url, init) => {
      if (!/\/console\?.*follow/.test(url)) return original(url, init);
      window.cable = new AbortController();
      return original(url, { ...init, signal: AbortSignal.any([init.signal, window.cable.signal]) });
    };
  });
  await page.getByRole("link", { name: "Console and logs" }).click();
  await print("\x1b[2J\x1b[Hbefore the break\r\n");
  await rows(page, "before the break").waitFor();
  const resumed = new Promise((resolve) => page.route(/\/console\?/, resolve, { times: 1 }));
  await page.evaluate(() => window.cable.abort());
  const request = await resumed;
  await page.getByText("The connection to the console is lost.").waitFor();
  await checkAccessibility(page);
  await printAndLog("during the interruption\r\n");
  await request.continue();
  await rows(page, "during the interruption").waitFor();
  assert.deepEqual(await rows(page, /\S/).allTextContents(), ["before the break", "during the interruption"]);

  process.kill(holder.pid, "SIGKILL");
  await rows(page, "output may be missing here").waitFor();
  await rows(page, "console connected").waitFor();
  await screen(page).click();
  await page.keyboard.type("still here");
  await expectInput("still here");

  // A failover takes the input of forms along in a URL. What is typed at a console may be a password.
  const urls = [];
  page.on("framenavigated", (frame) => urls.push(frame.url()));
  process.kill(other.pid, "SIGKILL");
  await page.getByText(`live from head${controllers.indexOf(last) + 1}`).waitFor();
  await card(page, "Console").getByRole("status").getByText("live").waitFor();
  assert.match(urls.join(), /next=/);
  assert.doesNotMatch(urls.join(), /still/);
});
