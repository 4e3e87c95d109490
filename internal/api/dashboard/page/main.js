// The frame of the page: it logs in, chooses the view of the URL, and says when the data is stale.

import { Refusal, explain, logIn, logOut, loggedOut } from "./api.js";
import { clusterView } from "./cluster.js";
import { continueLink, controllersView, failOver } from "./controllers.js";
import { changes, h, redraw, render } from "./dom.js";
import { dateTime } from "./format.js";
import { cluster, follow, forgetUnused, isLost, isStale, limit, session, stream } from "./live.js";
import { loginPage, returnFromProvider } from "./login.js";
import { operationsView } from "./operations.js";
import { silencesView } from "./problems.js";
import { configTabs, href, mapSelection, parseRoute } from "./route.js";
import { searchBox } from "./search.js";
import { loadRows, tableView } from "./table.js";
import { arrive, restoreAfter } from "./trail.js";
import { badge, note, outsideLimit } from "./widgets.js";

/**
 * @typedef {object} Page
 * @property {string} [title] its entry in the header. A page without one belongs to the entry before it.
 * @property {(route: import("./route.js").Route) => import("./dom.js").Child[]} show
 * @property {(route: import("./route.js").Route) => unknown} [prefetch] asks for what every user may see, before
 *   the user's rights are known
 * @property {boolean} [scoped] users who are limited to some nodes may see it
 */

/**
 * Those of views.js, once it is loaded.
 * @type {{views?: typeof import("./views.js").views, asked?: Promise<void>, failed?: boolean}}
 */
const later = {};

function loadViews() {
  later.asked ??= import("./views.js").then(({ views }) => later.views = views, () => later.failed = true).then(redraw);
}

/**
 * Returns a view of views.js, which says that it is loading until that module has come.
 * @param {keyof NonNullable<typeof later.views>} name
 * @returns {Page["show"]}
 */
function deferred(name) {
  return (route) => {
    loadViews();
    return later.views?.[name](route) ?? [h("h1.hidden", {}, "Samara"),
      note(later.failed ? "This view could not be loaded from the controller. Reload the page." : "Loading…")];
  };
}

const nodeView = deferred("nodeView"), configView = deferred("configView");

/** @type {[string, Page][]} */
const configPages = configTabs.map(([view], i) =>
  [view, i === 0 ? { title: "Configuration", show: configView } : { show: configView }]);

/** @type {[string, Page][]} */
const pages = [
  ["", { title: "Cluster", show: clusterView, scoped: true }],
  ["silences", { show: silencesView }],
  ["nodes", {
    title: "Nodes",
    show: (route) => route.name ? nodeView(route) : tableView(route),
    prefetch: (route) => route.name || loadRows(route),
    scoped: true,
  }],
  ["images", { title: "Images", show: deferred("imagesView") }],
  ["packages", { title: "Packages", show: deferred("packagesView"), scoped: true }],
  ["hardware", { title: "Hardware", show: deferred("hardwareView"), scoped: true }],
  ["operations", { title: "Operations", show: operationsView, scoped: true }],
  ...configPages,
  ["controllers", { title: "Controllers", show: controllersView, scoped: true }],
  ["history", { title: "History", show: deferred("historyView"), scoped: true }],
];

const icon = import.meta.resolve("./icon.svg"); // which the browser keeps like the modules

const app = /** @type {HTMLElement} */ (document.getElementById("app"));

let route = parseRoute("");

/** In local storage: the view that asked for a login. The link is often opened in another tab. */
const wantedKey = "samara-wanted";

/** Why the last login failed; it is shown until the next navigation. */
let failure = "";

async function navigate() {
  const before = route, next = parseRoute(location.hash);
  failure = "";
  if (next.view === "login") {
    const wanted = next.query.get("next") ?? localStorage.getItem(wantedKey);
    localStorage.removeItem(wantedKey);
    history.replaceState(null, "", `#${wanted?.replace(/^#/, "") || "/"}`);
    await logIn(next.name).catch((error) => failure = explain(error));
    forgetUnused(); // the answers of an earlier session
    stream.select = undefined;
  }
  route = parseRoute(location.hash);
  if (loggedOut) localStorage.setItem(wantedKey, location.hash);
  const select = mapSelection(route);
  if (select !== stream.select) follow(select);
  const isNewView = route.view !== before.view || route.name !== before.name;
  arrive(isNewView, next.view === "login" ? next.query : undefined);
  draw();
  app.querySelectorAll("form").forEach((form) => form.reset()); // to the values of the URL
  redraw();
  if (isNewView) document.querySelector("main")?.focus({ preventScroll: true });
}

function draw() {
  restoreAfter(drawPage);
}

function drawPage() {
  const at = pages.findIndex(([name]) => name === route.view), { summary, problems = [] } = cluster.parts;
  const page = pages[at]?.[1], title = pages.slice(0, at + 1).findLast(([, { title }]) => title)?.[1].title;
  const prefix = loggedOut ? "" : isStale() ? "(stale) " : problems.length > 0 ? `(${problems.length}) ` : "";
  document.title = prefix + [route.name || title, summary?.cluster, "Samara"].filter(Boolean).join(" · ");
  render(app, loggedOut ? [loginPage(failure)] : [
    header(title),
    h("div", { role: "alert" }, isStale() && staleNotice(), failure && h("p.banner", {}, failure)),
    h(isStale() ? "main.stale" : "main", { key: route.view, tabindex: -1 }, ...content(page, title)),
  ]);
  forgetUnused();
  changes.dispatchEvent(new Event("rendered"));
}

/**
 * @param {Page | undefined} page
 * @param {string} title
 */
function content(page, title = "") {
  const { value: who, error } = session();
  // A page waits for the user's rights, so that it asks for nothing that the controller would refuse.
  if (!cluster.parts.summary || !who) {
    page?.prefetch?.(route);
    return [h("h1.hidden", {}, title), note(error ?? "Loading…")];
  }
  if (!later.asked) setTimeout(loadViews, 1000); // so that they are there even if the controller fails
  if (!page) return [h("h1", {}, "There is no such page.")];
  return isOffered(page) ? page.show(route) : [h("h1", {}, title), outsideLimit("This page")];
}

/** @param {Page} page */
function isOffered(page) {
  return page.scoped || session().value !== undefined && !limit();
}

/** @param {string | undefined} current the title of the entry to mark */
function header(current) {
  const { summary } = cluster.parts;
  return h("header.top", {},
    h("a.brand", { href: href("") }, h("img", { src: icon, alt: "", width: 22, height: 22 }),
      h("span.clip", {}, summary?.cluster ?? "Samara")),
    h("nav", { "aria-label": "Views" }, pages.map(([name, page]) => page.title && isOffered(page) &&
      h("a", { href: href(name), "aria-current": page.title === current && "page" }, page.title))),
    h("div.search", {}, searchBox()),
    h("div.link", {},
      summary?.leader === "" && badge("bad", "no quorum"),
      isStale() ? badge("bad", "stale") : summary && badge("good", `live from ${summary.id}`)),
    h("div.who", {}, user(), h("button", { onclick: logOut }, "Log out")));
}

function user() {
  const who = session().value;
  if (!who) return;
  const name = who.user.startsWith(`${who.role}/`) ? who.user : `${who.user} as ${who.role}`;
  return h("div", {},
    h("span.muted.clip", { title: `${name}, until ${dateTime(who.ends)}` }, name),
    limit() && h("span.limit.clip", { title: limit() }, `limited to ${limit()}`));
}

function staleNotice() {
  const { summary, time } = cluster.parts;
  const why = stream.error instanceof Refusal ? `refuses: ${stream.error.message}` : "does not answer";
  return h("p.banner", {},
    h("strong", {}, `Controller ${summary?.id ?? location.host} ${why}.`),
    time && ` This page shows the cluster as of ${dateTime(time)}, and keeps trying.`,
    session().value?.others?.map(continueLink));
}

let frame = 0;
changes.addEventListener("change", () => {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    draw();
  });
});

// A silent stream causes no event. A hidden page gets no frames, and must keep its title and its links fresh too.
setInterval(() => {
  if (isStale() || document.hidden) draw();
  if (isLost() && !loggedOut) failOver();
}, 1000);

addEventListener("resize", redraw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
addEventListener("hashchange", navigate);
returnFromProvider().then(navigate);
