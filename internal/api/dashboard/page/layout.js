// Where racks and their nodes stand in the grid. All lengths are CSS pixels.

/**
 * @typedef {{name: string, nodes: string[], x: number, y: number, columns: number}} Block A rack. Its first node is
 *   at x and y, and its name above that.
 * @typedef {{pitch: number, gap: number, height: number, blocks: Block[]}} Layout pitch is the distance of two nodes,
 *   and gap that of two racks.
 */

export const labelHeight = 16;

const pitches = [120, 96, 72, 48, 36, 28, 22, 18, 15, 13, 12, 11, 10, 9];

/**
 * Returns the layout with the largest nodes that fits, or else a higher one with the smallest.
 * @param {Api.Rack[]} racks
 * @param {number} width
 * @param {number} height
 * @returns {Layout}
 */
export function fit(racks, width, height) {
  const layouts = pitches.map((pitch) => arrange(racks, width, pitch));
  return layouts.find((layout) => layout.height <= height) ?? layouts[layouts.length - 1];
}

/**
 * @param {Api.Rack[]} racks
 * @param {number} width
 * @param {number} pitch
 * @returns {Layout}
 */
function arrange(racks, width, pitch) {
  const sizes = racks.map((rack) => rack.nodes?.length ?? 0).sort((a, b) => a - b);
  // Many racks stand upright, side by side. A few lie flat, to use the width.
  const rows = Math.ceil(Math.sqrt(sizes[sizes.length >> 1] * Math.min(2.5, racks.length / 6)));
  const gap = Math.min(24, Math.round(pitch * 0.7));
  let x = 0, top = 0, height = 0;
  const blocks = racks.map(({ name, nodes }) => {
    nodes ??= [];
    const columns = Math.max(1, Math.min(Math.floor(width / pitch), Math.ceil(nodes.length / rows)));
    if (x > 0 && x + columns * pitch > width) [x, top] = [0, height + gap / 2];
    const block = { name, nodes, x, y: Math.round(top + labelHeight), columns };
    x += columns * pitch + gap;
    height = Math.max(height, block.y + Math.ceil(nodes.length / columns) * pitch);
    return block;
  });
  return { pitch, gap, height, blocks };
}

/**
 * Returns the top left corner of a node of a block.
 * @param {Block} block
 * @param {number} index
 * @param {number} pitch
 */
export function corner(block, index, pitch) {
  return { x: block.x + index % block.columns * pitch, y: block.y + Math.floor(index / block.columns) * pitch };
}

/**
 * Returns the name of the node at a point.
 * @param {Layout} layout
 * @param {number} x
 * @param {number} y
 * @returns {string | undefined}
 */
export function nodeAt({ blocks, pitch }, x, y) {
  for (const block of blocks) {
    const column = Math.floor((x - block.x) / pitch), row = Math.floor((y - block.y) / pitch);
    const name = block.nodes[row * block.columns + column];
    if (column >= 0 && column < block.columns && name) return name;
  }
}

/**
 * Returns the node to which a key moves the cursor from another, and undefined if the key moves nothing.
 * @param {Layout} layout
 * @param {string} from
 * @param {string} key as in a KeyboardEvent
 * @returns {string | undefined}
 */
export function move({ blocks }, from, key) {
  const all = blocks.flatMap((block) => block.nodes);
  const at = Math.max(0, blocks.findIndex((block) => block.nodes.includes(from)));
  const columns = blocks[at]?.columns;
  const step = (/** @type {number} */ by) => all[all.indexOf(from) + by] ?? from;
  switch (key) {
    case "ArrowLeft": return step(-1);
    case "ArrowRight": return step(1);
    case "ArrowUp": return step(-columns);
    case "ArrowDown": return step(columns);
    case "PageUp": return blocks[at - 1]?.nodes[0] ?? from;
    case "PageDown": return blocks[at + 1]?.nodes[0] ?? from;
    case "Home": return all[0];
    case "End": return all.at(-1);
  }
}
