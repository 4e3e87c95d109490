// The URLs of views: #/VIEW/NAME?PARAMETERS.

import { withQuery } from "./api.js";

/** @typedef {{view: string, name: string, query: URLSearchParams}} Route */

/** The tabs of the configuration, in their order. */
export const configTabs = /** @type {const} */ ([
  ["profiles", "Profiles"],
  ["overlays", "Overlays"],
  ["networks", "Networks"],
  ["users", "Users"],
  ["unknown", "Unknown machines"],
]);

/**
 * @param {string} hash
 * @returns {Route}
 */
export function parseRoute(hash) {
  const [, view, name, query] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  // The cluster's view has one parameter, so that a URL typed by hand may have the & of a condition.
  const parameters = new URLSearchParams(view === "" ? query.replaceAll("&", "%26") : query);
  // This decodes as decodeURIComponent does, but does not throw at a malformed escape.
  const decoded = new URLSearchParams(`name=${name}`).get("name") ?? "";
  // Links from earlier releases lead to #/rollouts.
  return { view: view === "rollouts" ? "operations" : view, name: decoded, query: parameters };
}

/**
 * Returns the URL of a view.
 * @param {string} view
 * @param {string} [name]
 * @param {Record<string, string | number | undefined>} [query]
 */
export function href(view, name = "", query = {}) {
  return withQuery(`#/${view}${name && "/"}${encodeURIComponent(name).replaceAll("%3A", ":")}`, query);
}

/**
 * Returns the URL of the cluster's view with a selection of nodes.
 * @param {string} select
 */
export function selectionHref(select) {
  return href("", "", { select });
}

/**
 * Returns the selection that a route shows in the map, or "" for none.
 * @param {Route} route
 */
export function mapSelection({ view, query }) {
  return view === "" && query.get("select") || "";
}
