// How the state of a node looks. Each look has a shape of its own, so that none depends on its colour. Healthy nodes
// are pale, and dead ones have the largest shape and a strong contrast, so that they stand out in grey too.

import { h } from "./dom.js";

/**
 * @typedef {object} Look
 * @property {string} label
 * @property {string} tone the name of its colour in style.css
 * @property {string} shape an SVG path for a square of 10, filled by the even-odd rule
 * @property {boolean} [urgent] it gets a halo, to be seen among thousands
 * @property {string} [select] the selection of such nodes
 */

const square = "M0 0h10v10H0z";
const block = "M-.7-.7h11.4v11.4H-.7z"; // it takes a part of the space between nodes
const diamond = "M5 0l5 5-5 5-5-5z";
const cross = "M2.2 0 5 2.8 7.8 0 10 2.2 7.2 5 10 7.8 7.8 10 5 7.2 2.2 10 0 7.8 2.8 5 0 2.2z";
const disc = "M0 5a5 5 0 0 0 10 0A5 5 0 0 0 0 5z";
const hourglass = "M0 0h10L6.5 5 10 10H0l3.5-5z";
const exclamation = "M4.1 1.3h1.8v4.6H4.1zM4.1 7h1.8v1.7H4.1z";
const pause = "M.7 0H4v10H.7zM6 0h3.3v10H6z";
const funnel = "M0 0h10v2.5L6.5 6v4h-3V6L0 2.5z";
const dashes = "M0 4h4v2H0zM6 4h4v2H6z";
const bolt = "M7.5 0 .5 6H4l-1.5 4 7-6H6z";
const arrow = "M5 0l5 5.5H7V10H3V5.5H0z";
const minus = "M2 4.1h6v1.8H2z";

/** The legend has them in this order, but the urgent ones first. @type {Record<string, Look>} */
export const looks = {
  ready: { label: "ready", tone: "calm", shape: square, select: "&state=ready" },
  pending: { label: "awaiting rollout", tone: "idle", shape: square + "M2 2h6v6H2z" },
  reboot: { label: "reboot pending", tone: "idle", shape: square + "M1.5 1.5h7l-7 7z", select: "&reboot_pending=true" },
  rebooting: { label: "rebooting", tone: "early", shape: "M0 5a5 5 0 0 1 10 0v2H0z", select: "&down=rebooting" },
  firmware: { label: "in firmware", tone: "early", shape: disc + "M2.5 5a2.5 2.5 0 0 0 5 0 2.5 2.5 0 0 0-5 0z" },
  fetching: { label: "fetching", tone: "busy", shape: "M0 .5h10L5 10z" },
  starting: { label: "starting", tone: "late", shape: disc },
  "burn-in": { label: "burn-in", tone: "service", shape: bolt, select: "&state=burn-in" },
  updating: { label: "updating firmware", tone: "service", shape: arrow, select: "&state=updating" },
  draining: { label: "draining", tone: "warn", shape: funnel, select: "&state=draining" },
  waiting: { label: "awaiting maintenance", tone: "warn", shape: "M1 0l9 5-9 5z", select: "&state=waiting" },
  drained: { label: "drained", tone: "service", shape: pause, select: "&state=drained" },
  parked: { label: "off in maintenance", tone: "service", shape: dashes, select: "&state=maintenance,&state=off" },
  degraded: { label: "degraded", tone: "warn", shape: "M0 0h4.5v5.5H10V10H0z", select: "&degraded=true" },
  quarantined: { label: "quarantined", tone: "apart", shape: diamond, select: "&state=quarantined", urgent: true },
  stuck: { label: "stuck", tone: "warn", shape: "M5 0l5 9.5H0z", select: "&state=stuck", urgent: true },
  failing: { label: "failing", tone: "bad", shape: cross, select: "&state=failing", urgent: true },
  flapping: { label: "flapping", tone: "warn", shape: hourglass, select: "&flapping=true", urgent: true },
  panic: { label: "panic", tone: "bad", shape: block + exclamation, select: "&down=panic", urgent: true },
  dead: { label: "dead", tone: "bad", shape: block + minus, select: "&down=dead", urgent: true },
  unknown: { label: "unknown", tone: "muted", shape: diamond + "M5 2.8 7.2 5 5 7.2 2.8 5z", select: "&state=unknown" },
  off: { label: "off", tone: "faint", shape: "M1 4h8v2H1z", select: "&down=off" },
  silent: { label: "silent", tone: "muted", shape: "M0 3.5h10v3H0z", select: "&state=silent,&down=false" },
  local: { label: "local", tone: "calm", shape: "M0 2h10v6H0zM7 4h2v2H7z", select: "&state=local" },
  unready: { label: "unready", tone: "warn", shape: "M0 2h10v6H0zM1.5 3.5h7v3h-7z", select: "&state=unready" },
  external: { label: "external", tone: "muted", shape: "M7 0h3L3 10H0z", select: "&state=external" },
  unseen: { label: "unseen", tone: "faint", shape: "M3 3h4v4H3z", select: "&state=unseen" },
};

/** The looks of ready nodes that have something to add. */
export const readyVariants = [looks.pending, looks.reboot, looks.degraded];

/** The phases of a boot that share a look. @type {[Look, string[]][]} */
export const stages = [
  [looks.firmware, ["power", "dhcp", "loader", "script", "kernel", "initramfs"]],
  [looks.fetching, ["agent", "network", "manifest", "first-byte"]],
  [looks.starting, ["image", "verified", "mounted", "switched", "booted"]],
];

/** @type {Map<string, Look>} */
const byState = new Map(Object.entries(looks));
for (const [look, phases] of stages) {
  phases.forEach((phase) => byState.set(phase, look));
}

/**
 * Returns the one word for the state of a node, such as "ready" or "dead".
 * @param {import("./live.js").Cell} cell
 */
export function labelOf(cell) {
  return cell.label ?? cell.state;
}

/**
 * @param {import("./live.js").Cell} cell
 * @returns {Look}
 */
export function lookOf(cell) {
  if (cell.service && ["ready", "local", "external", "maintenance"].includes(labelOf(cell))) {
    return cell.service === "off" ? looks.parked : looks[cell.service];
  }
  if (labelOf(cell) !== "ready") return byState.get(labelOf(cell)) ?? looks.starting;
  if (cell.degraded) return looks.degraded;
  return cell.pending ? looks.pending : cell.reboot_pending ? looks.reboot : looks.ready;
}

/**
 * Returns the state of a node in words, such as "ready, degraded".
 * @param {import("./live.js").Cell} cell
 */
export function describe(cell) {
  return [
    cell.label === "unknown" ? `unknown, last ${cell.state}` : labelOf(cell),
    cell.service,
    cell.label === "maintenance" && cell.service !== "off" && (cell.down ?? (cell.burning_in ? "burn-in" : cell.state)),
    cell.flapping && cell.label !== "flapping" && "flapping",
    cell.degraded && "degraded",
    cell.pending ? "awaiting rollout" : cell.reboot_pending && `reboot pending (${cell.reboot_pending})`,
  ].filter(Boolean).join(", ");
}

/** @param {Look} look */
export function symbol(look) {
  return h(`svg.symbol.${look.tone}`, { viewBox: "0 0 10 10", "aria-hidden": "true" }, h("path", { d: look.shape }));
}
