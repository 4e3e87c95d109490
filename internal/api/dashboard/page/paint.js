// Paints the grid of all nodes on a canvas, since thousands of elements would make each update slow.

import { labelHeight, scaleWidth } from "./layout.js";
import { cluster } from "./live.js";
import { labelOf, lookOf, looks } from "./looks.js";

/**
 * @import { Block, Box, Layout, Spot } from "./layout.js"
 * @typedef {{pen: CanvasRenderingContext2D, font: string, colours: Map<string, string>}} Brush colours are by tone.
 * @typedef {{x: number, y: number, size: number}} Square
 */

/** From this pitch on, a node is a tile with its name. */
const tilePitch = 72;

const unitSpacing = 1;

/** From this width on, a node at its place in a rack has its name. */
const widthWithName = 48;

/** An urgent node gets a halo unless it is so wide that it is seen without one. */
const haloRadius = 8;
const widthWithoutHalo = 13;

/** More nodes than this are seen without halos, which would only hide their neighbours. */
const maxHalos = 100;

const shapes = new Map(Object.values(looks).map(({ shape }) => [shape, new Path2D(shape)]));
const tones = new Set(["text", "muted", "well", ...Object.values(looks).map(({ tone }) => tone)]);

/**
 * Returns the part of a spot that its node covers.
 * @param {Spot} spot
 * @param {number} pitch
 * @returns {Box}
 */
export function face({ x, y, width, height, place }, pitch) {
  const spacing = place ? unitSpacing : Math.min(8, Math.max(2, Math.round(pitch / 7)));
  return { x, y, width: width - spacing, height: height - spacing };
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {Layout} layout
 * @param {number} width
 * @param {Set<string>} [selected] replaces the selection that the controller has evaluated
 */
export function paint(canvas, layout, width, selected) {
  const { pitch, height, blocks } = layout, brush = prepare(canvas, width, height), { pen, colours } = brush;
  /** @type {(Square & {colour?: string})[]} */
  const urgent = [];
  for (const block of blocks) {
    paintRack(brush, block, layout);
    let penColour = ""; // setting it is slow, and neighbours mostly share it
    block.nodes.forEach((name, i) => {
      const cell = cluster.cells.get(name);
      if (!cell) return;
      const look = lookOf(cell), colour = colours.get(look.tone) ?? "", box = face(block.spots[i], pitch);
      const excluded = selected ? !selected.has(name) : cell.excluded;
      if (colour !== penColour) pen.fillStyle = penColour = colour;
      pen.globalAlpha = excluded ? 0.15 : 1;
      let symbol = { x: box.x, y: box.y, size: box.width };
      if (block.spots[i].place) symbol = paintServer(brush, box, name, look.urgent);
      else if (pitch >= tilePitch) symbol = paintTile(brush, box, name, cell.service ?? labelOf(cell));
      stamp(pen, look.shape, symbol);
      const needsHalo = box.width < (block.spots[i].place ? widthWithName : widthWithoutHalo);
      if (look.urgent && !excluded && needsHalo) urgent.push({ ...symbol, colour });
    });
  }
  for (const { x, y, size, colour } of urgent.length <= maxHalos ? urgent : []) {
    Object.assign(pen, { strokeStyle: colour, lineWidth: 2.5, globalAlpha: 1 });
    pen.beginPath();
    pen.arc(x + size / 2, y + size / 2, haloRadius, 0, 2 * Math.PI);
    pen.stroke();
  }
}

/**
 * Clears a canvas and gives it a size.
 * @param {HTMLCanvasElement} canvas
 * @param {number} width
 * @param {number} height
 * @returns {Brush}
 */
function prepare(canvas, width, height) {
  const style = getComputedStyle(canvas), font = style.fontFamily;
  const colours = new Map([...tones].map((tone) => [tone, style.getPropertyValue(`--${tone}`)]));
  Object.assign(canvas, { width: Math.round(width * devicePixelRatio), height: Math.round(height * devicePixelRatio) });
  Object.assign(canvas.style, { width: `${width}px`, height: `${height}px` });
  const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  pen.scale(devicePixelRatio, devicePixelRatio);
  return { pen, font, colours };
}

/**
 * Paints the name of a rack, and its empty units with some of their numbers.
 * @param {Brush} brush
 * @param {Block} block
 * @param {Layout} layout
 */
function paintRack({ pen, font, colours }, { name, x, y, width, units }, { pitch, gap }) {
  const indent = units && scaleWidth;
  Object.assign(pen, { font: `11px ${font}`, textAlign: "left", fillStyle: colours.get("muted"), globalAlpha: 1 });
  write(pen, name, x + indent, y - labelHeight / 4, width - indent + gap - 3);
  if (units > 0) Object.assign(pen, { font: `9px ${font}`, textAlign: "right" });
  for (let unit = 1; unit <= units; unit++) {
    const top = y + (units - unit) * pitch;
    pen.fillStyle = colours.get("well") ?? "";
    pen.fillRect(x + indent, top, width - indent - unitSpacing, pitch - unitSpacing);
    pen.fillStyle = colours.get("muted") ?? "";
    if (unit === 1 || unit % 5 === 0 || pitch >= 15) pen.fillText(`${unit}`, x + indent - 3, top + pitch / 2 + 3);
  }
}

/**
 * Paints a node at its place in a rack, with its name if that fits. Returns where its symbol belongs.
 * @param {Brush} brush
 * @param {Box} box
 * @param {string} name
 * @param {boolean} [urgent]
 * @returns {Square}
 */
function paintServer({ pen, font, colours }, { x, y, width, height }, name, urgent) {
  const size = Math.min(10, width - 2, height - 2), named = width >= widthWithName && height >= 8;
  pen.save();
  pen.fillStyle = `color-mix(in srgb, ${pen.fillStyle} ${urgent ? 55 : 22}%, ${colours.get("well")})`;
  pen.fillRect(x, y, width, height);
  if (named) {
    const points = Math.min(12, height);
    Object.assign(pen, { font: `${points}px ${font}`, textAlign: "left", fillStyle: colours.get("text") });
    write(pen, name, x + size + 7, y + height / 2 + points * 0.36, width - size - 9);
  }
  pen.restore();
  return { x: x + (named ? 3 : (width - size) / 2), y: y + (height - size) / 2, size };
}

/**
 * Paints a node as a tile with its name and state. Returns where its symbol belongs.
 * @param {Brush} brush
 * @param {Box} box
 * @param {string} name
 * @param {string} state
 * @returns {Square}
 */
function paintTile({ pen, font, colours }, { x, y, width: size }, name, state) {
  const opacity = pen.globalAlpha;
  pen.save();
  pen.globalAlpha = opacity * 0.13;
  pen.beginPath();
  pen.roundRect(x, y, size, size, 8);
  pen.fill();
  Object.assign(pen, { textAlign: "center", fillStyle: colours.get("text"), globalAlpha: opacity });
  pen.font = `600 13px ${font}`;
  write(pen, name, x + size / 2, y + size * 0.58 + 7, size - 6);
  pen.font = `11px ${font}`;
  write(pen, state, x + size / 2, y + size * 0.58 + 21, size - 6);
  pen.restore();
  return { x: x + size * 0.37, y: y + size * 0.18, size: size * 0.26 };
}

/**
 * @param {CanvasRenderingContext2D} pen
 * @param {string} shape
 * @param {Square} square
 */
function stamp(pen, shape, { x, y, size }) {
  if (shape === looks.ready.shape) return pen.fillRect(x, y, size, size); // most nodes, and much faster than a path
  pen.save();
  pen.transform(size / 10, 0, 0, size / 10, x, y);
  pen.fill(/** @type {Path2D} */ (shapes.get(shape)), "evenodd");
  pen.restore();
}

/**
 * Writes a name, or its end if it is too wide: names of one cluster mostly begin alike.
 * @param {CanvasRenderingContext2D} pen
 * @param {string} text
 * @param {number} x
 * @param {number} y
 * @param {number} width
 */
function write(pen, text, x, y, width) {
  while (text.length > 2 && pen.measureText(text).width > width) text = "…" + text.slice(2);
  pen.fillText(text, x, y, width);
}
