// The view of packages: which nodes run an older version of one, now and after a reboot.

import { h } from "./dom.js";
import { links } from "./hardware.js";
import { load } from "./live.js";
import { href } from "./route.js";
import { badge, card, facts, imageLink, input, loaded, note, table, warnings } from "./widgets.js";

/** @type {Record<string, string>} */
const tones = { ok: "good", older: "bad", unchecked: "warn" };

/** @param {import("./route.js").Route} route */
export function packagesView({ query }) {
  const asked = Object.fromEntries(["package", "min", "select"].map((name) => [name, query.get(name) || undefined]));
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = [...new FormData(/** @type {HTMLFormElement} */ (event.target))];
    location.hash = href("packages", "", Object.fromEntries(fields.map(([name, text]) => [name, `${text}`.trim()])));
  };
  return [
    h("div.heading", {}, h("h1", {}, "Packages"), h("code", {}, "samara node packages")),
    card("Is everything patched?", null,
      h("form.fields", { onsubmit },
        input("Packages", "package", { value: asked.package, required: true, placeholder: "openssl,kernel" }),
        input("Lowest good version", "min", { value: asked.min, placeholder: "optional" }),
        input("Nodes", "select", { value: asked.select, placeholder: "@all" }),
        h("button.primary", {}, "Check")),
      note("The versions come from the images. Packages that were installed on a running node are not seen.")),
    asked.package && loaded(load("/v1/packages", 10_000, asked), survey),
  ];
}

/** @param {Api.PackageSurvey} s */
function survey(s) {
  const nodes = (/** @type {string[] | null} */ names) => names?.length ? links(names) : "none";
  return [
    s.warnings && warnings(s.warnings),
    s.packages?.some((p) => p.minimum) && card("Result", null, facts({
      "Older now": nodes(s.older_now),
      "Older after a reboot": nodes(s.older_next),
      "Not checked": nodes(s.unchecked),
    })),
    s.packages?.map((p) => card(p.name, p.minimum && note(`at least ${p.minimum}`),
      h("div.even", {}, table(`Versions of ${p.name}`, p.groups, {
        Nodes: (g) => links(g.nodes ?? []),
        Now: (g) => installation(g.now),
        "After a reboot": (g) => installation(g.next),
      }, "There are no nodes.")))),
  ];
}

/** @param {Api.Installation} i */
function installation(i) {
  return [badge(tones[i.verdict] ?? "muted", i.verdict), " ", i.version, i.image && [" in ", imageLink(i.image)],
    i.note && h("div.muted", {}, i.note)];
}
