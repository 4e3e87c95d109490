// The pages of the configuration: their tabs, and those of profiles and networks.

import { actionButton } from "./action.js";
import { h } from "./dom.js";
import { confirmPatch, edit, lockNotice } from "./edit.js";
import { count, number } from "./format.js";
import { load } from "./live.js";
import { overlayLink, overlaysView } from "./overlays.js";
import { configTabs, href, selectionHref } from "./route.js";
import { unknownView } from "./unknown.js";
import { usersView } from "./users.js";
import { card, imageLink, loaded, note, table } from "./widgets.js";

/**
 * @import { Child } from "./dom.js"
 * @import { Loaded } from "./live.js"
 * @import { Route } from "./route.js"
 */

/** @type {Record<(typeof configTabs)[number][0], (route: Route) => Child[]>} */
const tabViews = {
  profiles: profilesView,
  overlays: overlaysView,
  networks: networksView,
  users: usersView,
  unknown: unknownView,
};

/** @param {Route} route to one of the tabs */
export function configView(route) {
  return [
    h("h1.hidden", {}, "Configuration"),
    h("nav.sections", { "aria-label": "Configuration" }, configTabs.map(([view, label]) =>
      h("a", { href: href(view), "aria-current": view === route.view && "page" }, label))),
    lockNotice(),
    ...configTabs.flatMap(([view]) => view === route.view ? tabViews[view](route) : []),
  ];
}

/** @param {string} name with ~ if it is removed from a list */
export function profileLink(name) {
  return h("a", { href: href("profiles", name.replace(/^~/, "")) }, name);
}

/** @returns {Api.Usage | undefined} */
function usage() {
  return /** @type {Loaded<Api.Usage>} */ (load("/v1/config/usage", Infinity)).value;
}

/** @param {string} profile */
function nodesOf(profile) {
  const counts = usage()?.profiles, nodes = counts?.[profile];
  return nodes ? h("a.name", { href: selectionHref(`&profile=${profile}`) }, count(nodes, "node")) :
    counts && h("span.muted.name", {}, "no nodes");
}

/** @param {Route} route */
function profilesView({ name }) {
  if (name) return [objectCard("profile", name, nodesOf(name))];
  /** @type {Loaded<Api.ProfileView[]>} */
  const profiles = load("/v1/profiles", Infinity);
  const add = actionButton("Add a profile", () => edit("profile", "", { comment: "", image: "" }), { needs: "edit" });
  return [card("Profiles", add, loaded(profiles, (all) => table("Profiles", all, {
    Name: (p) => profileLink(p.name),
    "Used by": (p) => nodesOf(p.name),
    Image: (p) => imageLink(p.image),
    "Inherits from": (p) => h("div.links", {}, p.profiles?.map(profileLink)),
    Comment: (p) => p.comment,
  }, "There are no profiles. A profile holds settings that nodes share.", (p) => p.name)))];
}

/** @param {Route} route */
function networksView({ name }) {
  const counts = usage()?.networks;
  if (name) return [objectCard("network", name, counts && h("span.muted", {}, count(counts[name] ?? 0, "node")))];
  /** @type {Loaded<Api.Network[]>} */
  const networks = load("/v1/networks", Infinity);
  const add = actionButton("Add a network", () => edit("network", ""), { needs: "edit" });
  return [card("Networks", add, loaded(networks, (all) => table("Networks", all, {
    Name: (n) => h("a", { href: href("networks", n.name) }, n.name),
    Subnet: (n) => n.subnet,
    "#Nodes": (n) => counts && number(counts[n.name] ?? 0),
    DHCP: (n) => n.dhcp,
    Gateway: (n) => n.gateway,
    "Name servers": (n) => n.dns?.join(", "),
    Domain: (n) => n.domain,
  }, "There are no networks.", (n) => n.name)))];
}

/**
 * Shows the settings of a profile or a network.
 * @param {"profile" | "network"} kind
 * @param {string} name
 * @param {import("./dom.js").Leaf} nodes that use it
 */
function objectCard(kind, name, nodes) {
  /** @type {Loaded<Api.Form>} */
  const form = load(`/v1/config/forms/${kind}`, Infinity, { select: name });
  const remove = () =>
    confirmPatch(`Delete ${kind} ${name}`, () => ({ kind, select: name, delete: true }), { next: href(`${kind}s`) });
  const buttons = form.value && !form.error && [nodes, h("div.buttons", {},
    actionButton("Edit", () => edit(kind, name), { needs: "edit" }),
    actionButton("Delete", remove, { needs: "edit", dangerous: true }))];
  return card(`${kind === "profile" ? "Profile" : "Network"} ${name}`, buttons, loaded(form, ({ values }) => {
    const rows = (values ?? []).flatMap(({ path, value, inherited = [], merges }) => [
      ...value && !merges ? [] : inherited.map((one) => ({ path, ...one })),
      ...value ? [{ path, value, source: "" }] : [],
    ]);
    return rows.length === 0 ? note("Nothing is set.") : table("Settings", rows, {
      Setting: (row) => h("code", {}, row.path),
      Value: (row) => h("div.value", {}, linksOf(row.path, row.value) ?? row.value),
      ...rows.some((row) => row.source) && {
        From: (/** @type {{source: string}} */ { source }) => source ? profileLink(source) : "this profile",
      },
    });
  }));
}

/**
 * Returns links for a value that names objects with a page.
 * @param {string} path
 * @param {string} value
 */
function linksOf(path, value) {
  const link = /^\w+_overlays$/.test(path) ? overlayLink : { image: imageLink, profiles: profileLink }[path];
  return link && h("div.links", {}, value.split(" ").map(link));
}
