// The grid of all nodes: what the pointer and the keyboard do in it, and when it is painted.

import { changes, h, redraw } from "./dom.js";
import { count } from "./format.js";
import { fit, move, nodeAt, nodesIn, rackAt } from "./layout.js";
import { cluster } from "./live.js";
import { describe } from "./looks.js";
import { cancel, commit, cover, marquee, selected, toggle } from "./marquee.js";
import { face, paint } from "./paint.js";
import { href, selectionHref } from "./route.js";
import { rackSelection } from "./selection.js";

/** @import { Box } from "./layout.js" */

/** A pointer that moves farther than so many pixels drags, and does not click. */
const dragDistance = 4;

/** The grid gets the rest of the window's height less this margin, but at least minHeight. */
const bottomMargin = 30;
const minHeight = 320;

const canvas = document.createElement("canvas");

let layout = fit([], 0, 0);

/** The node under the pointer, or the one that the keyboard has moved to. */
let cursor = "";

/** The node from which Shift and the arrow keys select. */
let anchor = "";

/** Where the button was pressed, and the box that has been dragged since. @type {{x: number, y: number, box?: Box}?} */
let pressed = null;

/** @param {string | undefined} name */
function point(name) {
  if (cursor === (name ?? "")) return;
  cursor = name ?? "";
  redraw();
}

/** @param {MouseEvent} event */
function position({ clientX, clientY }) {
  const { left, top, width, height } = canvas.getBoundingClientRect();
  return { x: Math.max(0, Math.min(width, clientX - left)), y: Math.max(0, Math.min(height, clientY - top)) };
}

/** @param {MouseEvent} event */
function isAdding({ shiftKey, ctrlKey, metaKey }) {
  return shiftKey || ctrlKey || metaKey;
}

/** @param {string | undefined} name */
function open(name) {
  if (name) location.hash = href("nodes", name);
  point("");
}

/** @param {PointerEvent} event */
function onpointerdown(event) {
  if (event.button !== 0) return;
  pressed = position(event);
  canvas.parentElement?.setPointerCapture(event.pointerId);
}

/** @param {PointerEvent} event */
function onpointermove(event) {
  const { x, y } = position(event);
  if (!pressed) return point(nodeAt(layout, x, y));
  const width = Math.abs(x - pressed.x), height = Math.abs(y - pressed.y);
  if (!pressed.box && Math.max(width, height) <= dragDistance) return;
  pressed.box = { x: Math.min(x, pressed.x), y: Math.min(y, pressed.y), width, height };
  point("");
  cover(nodesIn(layout, pressed.box), isAdding(event));
}

/** @param {PointerEvent} event */
function onpointerup(event) {
  if (!pressed) return;
  const { x, y, box } = pressed, node = nodeAt(layout, x, y), rack = rackAt(layout, x, y);
  pressed = null;
  if (box) commit();
  else if (rack) location.hash = selectionHref(rackSelection(rack));
  else if (node && isAdding(event)) toggle(node);
  else open(node);
}

function abandon() {
  pressed = null;
  cancel();
  point("");
}

/** @param {KeyboardEvent} event */
function onkeydown(event) {
  if (event.key === "Enter") open(cursor);
  if (event.key === "Escape") abandon();
  if (event.key === " ") event.preventDefault();
  if (event.key === " " && cursor) toggle(cursor);
  const next = move(layout, cursor, event.key);
  if (!next || event.altKey || pressed) return;
  event.preventDefault();
  if (event.shiftKey) {
    if (!marquee.base) anchor = cursor || next;
    const all = layout.blocks.flatMap((block) => block.nodes), ends = [all.indexOf(anchor), all.indexOf(next)];
    cover(all.slice(Math.min(...ends), Math.max(...ends) + 1), true);
  }
  point(next);
  requestAnimationFrame(() => document.querySelector(".cursor")?.scrollIntoView({ block: "nearest" }));
}

export function grid() {
  return h("div.grid", {
    tabindex: 0,
    role: "application",
    "aria-label": "Nodes by rack. Arrow keys choose a node, Page Up and Page Down a rack. " +
      "With Shift they select nodes, and Space selects one. Enter opens the node.",
    style: { cursor: cursor && "pointer" },
    onpointerdown,
    onpointermove,
    onpointerup,
    onpointercancel: abandon,
    onpointerleave: () => point(""),
    onfocus: () => pressed || point(cursor || layout.blocks[0]?.nodes[0]),
    onblur: abandon,
    onkeydown,
    onkeyup: (/** @type {KeyboardEvent} */ { key }) => key === "Shift" && !pressed && commit(),
  }, canvas, h("div", { role: "status" }, tooltip()), pressed?.box && band(pressed.box),
  marquee.failure && h("p.notice.bad", { role: "alert" }, marquee.failure));
}

/** @param {Box} box */
function covering({ x, y, width, height }) {
  return { left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` };
}

/** @param {Box} box */
function band(box) {
  return h("div.band", { style: covering(box) }, h("div.tooltip", {}, count(marquee.draft?.size ?? 0, "node")));
}

function tooltip() {
  const cell = cluster.cells.get(cursor);
  const block = layout.blocks.find((block) => block.nodes.includes(cursor));
  if (!cell || !block) return;
  const spot = block.spots[block.nodes.indexOf(cursor)], names = selected();
  const details = [block.name && `rack ${block.name}`, spot.place, cell.running,
    names.includes(cursor) && `${count(names.length, "node")} selected`];
  return h("div.cursor", { style: covering(face(spot, layout.pitch)) },
    h(spot.x > canvas.clientWidth / 2 ? "div.tooltip.left" : "div.tooltip", {},
      h("strong", {}, cursor), " ", describe(cell), cell.jobs && h("div", {}, cell.jobs),
      h("div.muted", {}, details.filter(Boolean).join(" · "))));
}

/** Returns a function that reports whether its arguments differ from those of its last call. */
function changeDetector() {
  /** @type {unknown[] | undefined} */
  let last;
  return (/** @type {unknown[]} */ ...inputs) => {
    const changed = inputs.some((input, i) => input !== last?.[i]);
    last = inputs;
    return changed;
  };
}

const needsLayout = changeDetector(), needsPaint = changeDetector();

changes.addEventListener("rendered", () => {
  const width = canvas.parentElement?.clientWidth, { racks } = cluster.parts;
  if (!canvas.isConnected || !width) return;
  const height = Math.max(minHeight, innerHeight - (canvas.getBoundingClientRect().top + scrollY) - bottomMargin);
  // Nodes must not move away under a gesture.
  if (!marquee.base && needsLayout(racks, width, height)) {
    layout = fit(racks ?? [], width, height);
    if (cursor) redraw(); // its frame was placed by the old layout
  }
  // Each line of the overview replaces cluster.rates. Nothing is painted when only the cursor has moved.
  if (!needsPaint(cluster.rates, layout, marquee.draft, devicePixelRatio, getComputedStyle(canvas).color)) return;
  paint(canvas, layout, width, marquee.draft);
  if (performance.getEntriesByName("grid-painted").length === 0) performance.mark("grid-painted");
});
