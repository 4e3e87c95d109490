// The inventory: the machine of one node, and the view of the machines that differ from the others of their model.

import { h } from "./dom.js";
import { count, number } from "./format.js";
import { load } from "./live.js";
import { selectionHref } from "./route.js";
import { badge, card, facts, fold, loaded, nodeLink, note, table, timeOf, warnings } from "./widgets.js";

/** @import { Child } from "./dom.js" */

/** How many outliers of one model are listed, and how many nodes of one outlier. */
const maxRows = 100;
const maxLinks = 5;

/** The names of more nodes may not fit into the URL of a request. */
const maxSelected = 1000;

export function hardwareView() {
  /** @type {import("./live.js").Loaded<Api.Outliers>} */
  const answer = load("/v1/hardware/outliers", 60_000, {}, { costly: true });
  return [
    h("div.heading", {}, h("h1", {}, "Hardware outliers"), h("code", {}, "samara node hardware --outliers")),
    loaded(answer, ({ models, unknown }) => [
      h("div.stack", {}, models?.map(model)),
      !models?.length ? note("There is nothing to compare yet: no agent and no BMC has reported a model.") :
        unknown && card("Not compared", null, note("No agent and no BMC has reported their model."), links(unknown)),
    ]),
  ];
}

/** @param {Api.ModelOutliers} m */
function model(m) {
  const outliers = m.outliers ?? [], unread = m.machines - m.with_settings;
  return card(m.model, note(count(m.machines, "machine")),
    h("div.even", {}, table(`Outliers of ${m.model}`, outliers.slice(0, maxRows), {
      Nodes: (o) => links(o.nodes ?? []),
      What: (o) => o.what,
      Value: (o) => o.value,
      Usual: (o) => [o.usual, " ", h("span.muted", {}, `on ${count(o.others, "machine")}`)],
    }, m.machines > 1 ? "No machine differs from the others." : "There is no other machine to compare it with.",
    (o) => o.text)),
    outliers.length > maxRows && note(`And ${count(outliers.length - maxRows, "more difference")}.`),
    unread > 0 && note(`The BIOS settings of ${count(unread, "machine")} are not known.`));
}

/** @param {string[]} nodes */
export function links(nodes) {
  const rest = nodes.length > maxSelected ? `and ${number(nodes.length - maxLinks)} more` :
    nodes.length > 1 && h("a", { href: selectionHref(nodes.join(",")) }, `all ${number(nodes.length)}`);
  return h("div.links", {}, nodes.slice(0, maxLinks).map(nodeLink), rest);
}

/**
 * Shows the machine of a node, once it has come with one of its details.
 * @param {string} name of the node
 * @param {"differences" | "parts" | "settings"} detail
 * @param {(machine: Api.View) => Child} show
 */
function withMachine(name, detail, show) {
  /** @type {import("./live.js").Loaded<Api.View[]>} */
  const answer = load("/v1/hardware", 5000, { select: name, detail });
  return loaded(answer, ([machine]) => show(machine));
}

/** @param {string} name of a node */
export function machineSummary(name) {
  return withMachine(name, "differences", (m) => [
    facts({
      Vendor: m.vendor,
      Model: m.model,
      "Serial number": m.serial,
      "BIOS version": m.bios_version,
      "BMC version": m.bmc_version,
      "Read by the agent": timeOf(m.agent_read),
      "Read from the BMC": timeOf(m.bmc_read),
      Baseline: m.baseline && badge({ matches: "good", differs: "warn" }[m.baseline] ?? "muted", m.baseline),
    }),
    m.bmc_failure && warnings([`The last reading of the BMC failed: ${m.bmc_failure}`]),
    table("Differences from the baseline", m.differences, {
      "Baseline entry": (d) => h("code", {}, `${d.setting}.${d.name}`),
      Wanted: (d) => d.want,
      Found: (d) => d.unknown ? h("span.muted", {}, d.unknown) : d.have,
    }),
    settingTable("Pending BIOS setting", "Value after the next boot", m.pending),
  ]);
}

/** @param {string} name of a node */
export function machineDetails(name) {
  return card("Inventory", null,
    fold("Parts", () => withMachine(name, "parts", (m) => table("Parts", m.parts, {
      Kind: (p) => p.kind,
      Slot: (p) => p.slot,
      Vendor: (p) => p.vendor,
      Model: (p) => p.model,
      Size: (p) => h("span.name", {}, p.size),
      Link: (p) => h("span.name", {}, p.link),
      Firmware: (p) => p.firmware,
      "Serial number": (p) => p.serial,
    }, "Neither its agent nor its BMC has reported any parts."))),
    fold("BIOS settings", () => withMachine(name, "settings", (m) =>
      settingTable("BIOS setting", "Value", m.settings) ?? note("None were read. That needs a BMC with Redfish."))));
}

/**
 * @param {string} noun the heading of the names
 * @param {string} heading of the values
 * @param {Record<string, string>} [settings]
 */
function settingTable(noun, heading, settings) {
  return settings && h("div.even", {}, table(`${noun}s`, Object.entries(settings),
    { [noun]: ([name]) => h("code", {}, name), [heading]: ([, value]) => value }));
}
