// Measures the first paints, the search and the traffic of the dashboard in Chromium. measure.go sets the environment,
// and has the meaning of the figures.
import { writeFileSync } from "node:fs";
import { setPriority } from "node:os";
import { setTimeout } from "node:timers/promises";
import { launch } from "../../lab/browser/launch.js";
import { loadedViews, traffic, viewport } from "./common.js";

const { LINK, FIGURES, ROUNDS, SECONDS_OPEN, SEARCHES } = process.env;

// A real browser has a machine of its own. This one at least does not queue behind thousands of simulated nodes.
setPriority(-15);
const browser = await launch();

/**
 * Opens a URL with an empty cache and no connections, and waits until all views have loaded. Returns the page and the
 * seconds until it has set a mark.
 */
async function open(url, storageState, mark = "grid-painted") {
  const page = await browser.newPage({ storageState, ignoreHTTPSErrors: true, viewport });
  page.on("pageerror", (error) => {
    throw error;
  });
  const views = loadedViews(page);
  await page.goto(url, { waitUntil: "commit" });
  const painted = (name) =>
    new Promise((resolve) => {
      new PerformanceObserver((marks) => {
        marks.getEntriesByName(name).forEach((mark) => resolve(mark.startTime / 1000));
      }).observe({ type: "mark", buffered: true });
    });
  const seconds = await Promise.race([page.evaluate(painted, mark), setTimeout(180_000, null, { ref: false })]);
  if (seconds === null) {
    throw new Error(`no mark ${mark} after three minutes; the page says: ${await page.innerText("body")}`);
  }
  await views;
  return { page, seconds };
}

/** Runs in the page. Enters a text into the search box, and returns the milliseconds until the list shows a node. */
function search([text, node]) {
  const box = document.getElementById("search"), began = performance.now();
  return new Promise((resolve, reject) => {
    new MutationObserver((_, observer) => {
      if (document.querySelector("#match-0 strong")?.textContent !== node) return;
      observer.disconnect();
      resolve(performance.now() - began);
    }).observe(box.parentElement, { subtree: true, childList: true, characterData: true });
    AbortSignal.timeout(180_000).onabort = () => reject(new Error(`the search for ${text} has not found ${node}`));
    box.value = text;
    box.dispatchEvent(new Event("input"));
  });
}

let { page } = await open(LINK);
const session = await page.context().storageState();
const figures = { first_paints_s: [], table_paints_s: [], searches_ms: [], other_requests: [] };
for (let round = 0; round < Number(ROUNDS); round++) {
  await page.close();
  const opened = await open(new URL("/", LINK).href, session);
  page = opened.page;
  figures.first_paints_s.push(opened.seconds);
}
for (const searched of Object.entries(JSON.parse(SEARCHES))) {
  await page.getByRole("combobox").fill("");
  await page.locator("#match-0").waitFor({ state: "detached" });
  figures.searches_ms.push(await page.evaluate(search, searched));
}
for (let round = 0; round < Number(ROUNDS); round++) {
  await page.close();
  const opened = await open(new URL("/#/nodes", LINK).href, session, "table-painted");
  page = opened.page;
  figures.table_paints_s.push(opened.seconds);
}

page.on("request", (request) => figures.other_requests.push(new URL(request.url()).pathname));
const [before, began] = [traffic(), performance.now()];
await setTimeout(SECONDS_OPEN * 1000);
figures.bytes_per_s = (traffic() - before) / ((performance.now() - began) / 1000);
writeFileSync(FIGURES, JSON.stringify(figures));
await browser.close();
