// The modules of the page that need no browser.
import assert from "node:assert/strict";
import { test } from "node:test";
import { bytes, consoleText, duration, parseSelection, scaleEnd } from "../../../internal/api/dashboard/page/format.js";
import { corner, fit, move, nodeAt } from "../../../internal/api/dashboard/page/layout.js";
import { describe, lookOf, looks } from "../../../internal/api/dashboard/page/looks.js";

const racks = (count, size) => Array.from({ length: count }, (_, r) =>
  ({ name: `r${r}`, nodes: Array.from({ length: size }, (_, n) => `r${r}n${n}`) }));

test("every node has a place of its own within the width", () => {
  const uneven = [...racks(3, 2), { name: "", nodes: racks(1, 900)[0].nodes.map((name) => `x${name}`) }];
  for (const all of [[], racks(1, 1), racks(1, 10_000), racks(125, 40), racks(500, 1), uneven]) {
    for (const width of [300, 1366]) {
      const layout = fit(all, width, 480);
      for (const block of layout.blocks) {
        block.nodes.forEach((name, i) => {
          const { x, y } = corner(block, i, layout.pitch);
          assert.equal(nodeAt(layout, x + 1, y + 1), name);
          assert.ok(x + layout.pitch <= width && y + layout.pitch <= layout.height, name);
        });
      }
    }
  }
});

test("5,000 nodes fit on one screen", () => {
  assert.ok(fit(racks(125, 40), 1350, 480).height <= 480);
});

test("the cursor stays within the nodes", () => {
  const layout = fit(racks(2, 3), 1000, 400);
  const moves = [["r0n0", "ArrowLeft", "r0n0"], ["r0n2", "ArrowRight", "r1n0"], ["r1n1", "PageDown", "r1n1"],
    ["r1n1", "PageUp", "r0n0"], ["", "End", "r1n2"], ["r0n0", "a", undefined]];
  assert.deepEqual(moves.map(([from, key]) => [from, key, move(layout, from, key)]), moves);
});

test("numbers are rounded before their unit is chosen", () => {
  assert.deepEqual([0, 999, 999_700, 1.44e9].map(bytes), ["0 B", "999 B", "1.0 MB", "1.4 GB"]);
  assert.deepEqual([-5, 999.7, 9990, 59_700, 3_600_000].map(duration),
    ["0 ms", "1.0 s", "10 s", "1 min 0 s", "1 h 0 min"]);
});

test("a scale ends at a round number that is not below its values", () => {
  assert.deepEqual([0, 1, 2, 3, 10, 11, 386, 501, 12.3e6].map(scaleEnd), [1, 1, 2, 5, 10, 20, 500, 1000, 20e6]);
});

test("a console loses its control sequences, and keeps its text", () => {
  const output = Buffer.from("\x1b[2J\x1b]0;title\x07\x1b(B\x1b[1;31mgrün\x1b[0m\x00\r\n\tok");
  assert.equal(consoleText(output.toString("base64")), "grün\n\tok");
});

test("a selection may be typed as on the command line", () => {
  const selections = {
    " '@r1'  '!n7' ": "@r1,!n7",
    "n[1, 3-4] n9": "n[1,3-4],n9",
    "@r1, &comment=new board !n7": "@r1,&comment=new board,!n7",
    "&rack!=r1 &state=ready ": "&rack!=r1,&state=ready",
    "": "",
  };
  assert.deepEqual(Object.keys(selections).map(parseSelection), Object.values(selections));
});

test("a node is shown by why it is down, and dead ones are louder than those that are off", () => {
  const cells = [
    [{ state: "silent", label: "dead" }, "dead", "bad", "dead"],
    [{ state: "silent", label: "panic", flapping: true }, "panic", "bad", "panic, flapping"],
    [{ state: "silent", label: "off" }, "off", "faint", "off"],
    [{ state: "ready", label: "flapping", flapping: true }, "flapping", "warn", "flapping"],
    [{ state: "ready", label: "unknown" }, "unknown", "muted", "unknown, last ready"],
    [{ state: "silent", label: "maintenance", down: "off", service: "off" },
      "off in maintenance", "service", "maintenance, off"],
    [{ state: "ready", label: "maintenance", service: "waiting" },
      "awaiting maintenance", "warn", "maintenance, waiting, ready"],
    [{ state: "ready", service: "draining", pending: true }, "draining", "warn", "ready, draining, awaiting rollout"],
    [{ state: "silent", label: "dead", service: "draining" }, "dead", "bad", "dead, draining"],
    [{ state: "booted", label: "burn-in", burning_in: true }, "burn-in", "service", "burn-in"],
    [{ state: "silent", label: "updating" }, "updating firmware", "service", "updating"],
    [{ state: "ready", reboot_pending: "init" }, "reboot pending", "idle", "ready, reboot pending (init)"],
  ];
  assert.deepEqual(cells.map(([cell]) => [cell, lookOf(cell).label, lookOf(cell).tone, describe(cell)]), cells);
  const shapes = Object.values(looks).map(({ shape }) => shape);
  assert.equal(new Set(shapes).size, shapes.length);
});
