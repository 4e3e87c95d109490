// Measures the first paint and the traffic of the dashboard in Chromium. measure.go sets the environment, and has the
// meaning of the figures.
import { readFileSync, writeFileSync } from "node:fs";
import { setPriority } from "node:os";
import { setTimeout } from "node:timers/promises";
import { launch } from "../../lab/browser/launch.js";

const { LINK, INTERFACE, FIGURES, ROUNDS, SECONDS_OPEN } = process.env;

// A real browser has a machine of its own. This one at least does not queue behind thousands of simulated nodes.
setPriority(-15);
const browser = await launch();

/** Opens a URL with an empty cache and no connections. Returns the page and the seconds until its grid was painted. */
async function open(url, storageState) {
  const page = await browser.newPage({ storageState, ignoreHTTPSErrors: true, viewport: { width: 1440, height: 900 } });
  page.on("pageerror", (error) => {
    throw error;
  });
  await page.goto(url, { waitUntil: "commit" });
  const painted = () =>
    new Promise((resolve) => {
      new PerformanceObserver((marks) => {
        marks.getEntriesByName("grid-painted").forEach((mark) => resolve(mark.startTime / 1000));
      }).observe({ type: "mark", buffered: true });
    });
  const seconds = await Promise.race([page.evaluate(painted), setTimeout(180_000, null, { ref: false })]);
  if (seconds === null) {
    throw new Error(`no grid after three minutes; the page says: ${await page.innerText("body")}`);
  }
  return { page, seconds };
}

/** Returns the bytes that this host has sent and received. */
function traffic() {
  const count = (name) => Number(readFileSync(`/sys/class/net/${INTERFACE}/statistics/${name}`, "utf8"));
  return count("rx_bytes") + count("tx_bytes");
}

let { page } = await open(LINK);
const session = await page.context().storageState();
const figures = { first_paints_s: [], other_requests: [] };
for (let round = 0; round < Number(ROUNDS); round++) {
  await page.close();
  const opened = await open(new URL("/", LINK).href, session);
  page = opened.page;
  figures.first_paints_s.push(opened.seconds);
}

page.on("request", (request) => figures.other_requests.push(new URL(request.url()).pathname));
const [before, began] = [traffic(), performance.now()];
await setTimeout(SECONDS_OPEN * 1000);
figures.bytes_per_s = (traffic() - before) / ((performance.now() - began) / 1000);
writeFileSync(FIGURES, JSON.stringify(figures));
await browser.close();
