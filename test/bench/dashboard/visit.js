// Measures the bytes of a first and a second visit, and the processor time of the page's main thread. visit.go sets the
// environment, and has the meaning of the figures.
import { X509Certificate, createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { connect } from "node:tls";
import { launch, launchWithProfile } from "../../lab/browser/launch.js";
import { loadedViews, traffic, viewport } from "./common.js";

const { LINK, FIGURES, ROUNDS } = process.env;
const home = new URL("/", LINK);

/** Returns the flag that makes Chromium trust the controller's certificate, as it would trust that of a site. */
async function trustFlag() {
  const socket = connect({ host: home.hostname, port: Number(home.port), rejectUnauthorized: false });
  await once(socket, "secureConnect");
  const key = new X509Certificate(socket.getPeerCertificate().raw).publicKey.export({ type: "spki", format: "der" });
  await once(socket.end().resume(), "close");
  return `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`;
}

/** Runs in the page. A dialog holds the page once the map is drawn, so that it asks for nothing more. */
function holdAtTheMap() {
  new PerformanceObserver((marks) => marks.getEntriesByName("grid-painted").forEach(() => globalThis.alert()))
    .observe({ type: "mark" });
}

/** Starts Chromium with a profile. Returns the kilobytes until the map is drawn, and those of the later views. */
async function visit(profile, options) {
  const context = await launchWithProfile(profile, { viewport, ...options });
  await context.addInitScript((items) => items.forEach(({ name, value }) => localStorage.setItem(name, value)),
    session.origins[0].localStorage);
  await context.addInitScript(holdAtTheMap);
  const [page] = context.pages(), before = traffic();
  const drawn = page.waitForEvent("dialog", { timeout: 180_000 }).then(async (dialog) => {
    const bytes = traffic();
    await dialog.dismiss();
    return bytes;
  });
  await Promise.all([drawn, loadedViews(page), page.goto(home.href, { waitUntil: "commit", timeout: 0 })]);
  const kilobytes = [(await drawn - before) / 1000, (traffic() - await drawn) / 1000];
  await context.close();
  return kilobytes;
}

/** Returns the kilobytes of two visits with a new profile. */
async function visitTwice(options) {
  const profile = mkdtempSync(`${tmpdir()}/profile`);
  return [await visit(profile, options), await visit(profile, options)];
}

/** Runs in the page before its scripts. Each time stamp makes Chromium report its metrics of that moment. */
function stampBeginAndEnd() {
  console.timeStamp("begin");
  new PerformanceObserver((marks) => {
    if (marks.getEntriesByName("grid-painted").length === 0) return;
    requestAnimationFrame(() => console.timeStamp("end")); // the frame with the map is complete
  }).observe({ type: "mark" });
}

/** Returns the milliseconds that the main thread has run until the map is drawn, with an empty cache. */
async function mainThreadTime() {
  const page = await browser.newPage({ storageState: session, ignoreHTTPSErrors: true, viewport });
  const devtools = await page.context().newCDPSession(page), seconds = {};
  const ended = new Promise((resolve) => devtools.on("Performance.metrics", ({ title, metrics }) => {
    seconds[title] = metrics.find(({ name }) => name === "ThreadTime").value;
    if (title === "end") resolve();
  }));
  await devtools.send("Performance.enable");
  await page.addInitScript(stampBeginAndEnd);
  await page.goto(home.href, { waitUntil: "commit", timeout: 0 });
  await ended;
  await page.close();
  return 1000 * (seconds.end - seconds.begin);
}

const browser = await launch();
const login = await browser.newPage({ ignoreHTTPSErrors: true });
await Promise.all([loadedViews(login), login.goto(LINK, { timeout: 0 })]);
const session = await login.context().storageState();
await login.close();

const figures = { main_threads_ms: [] };
for (let round = 0; round < Number(ROUNDS); round++) figures.main_threads_ms.push(await mainThreadTime());
await browser.close();
const trusted = await visitTwice({ args: [await trustFlag()] });
[[figures.first_visit_kb, figures.later_views_kb], [figures.second_visit_kb]] = trusted;
[, [figures.untrusted_second_visit_kb]] = await visitTwice({ ignoreHTTPSErrors: true });
writeFileSync(FIGURES, JSON.stringify(figures));
