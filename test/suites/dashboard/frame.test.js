// The frame of the page, and what it stresses. The cluster has the nodes c[0000-0079] in the racks r0 and r1. c0002
// fails, and c[0020-0022,0055] are dead.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  button, card, checkAccessibility, checkWidth, choose, inspect, logIn, logInAs, operation, samara, views, visit,
} from "./scene.js";

const entries = (page) => page.getByRole("navigation", { name: "Views" }).getByRole("link");
const legend = (page) => page.getByRole("list", { name: "Legend" });

test("the parts of the header stay apart at every width, also with a long name", async (t) => {
  const page = await logInAs(t, "maximiliane-of-the-night-shift-in-hall-3", "--role", "operator");
  assert.deepEqual(await entries(page).allTextContents(),
    ["Cluster", "Nodes", "Images", "Packages", "Hardware", "Operations", "Configuration", "Controllers", "History"]);
  for (const width of [400, 600, 704, 800, 1100, 1376, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    await visit(page, "#/");
    await checkWidth(page);
    const boxes = await page.locator(".top").locator(":is(a, input, button, .badge, .who .clip):visible")
      .evaluateAll((all) => all.map((one) => ({ name: one.outerHTML, ...one.getBoundingClientRect().toJSON() })));
    const overlap = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom && b.top < a.bottom;
    const pairs = boxes.flatMap((a, i) => boxes.slice(0, i).filter((b) => overlap(a, b)).map((b) => a.name + b.name));
    assert.deepEqual(pairs, [], `at ${width} pixels`);
  }
  for (const hash of ["#/profiles", "#/networks", "#/users"]) {
    await visit(page, hash);
    assert.equal(await entries(page).and(page.locator("[aria-current]")).textContent(), "Configuration");
  }
});

test("dead nodes come first, and stand out more than ready ones without colour", async (t) => {
  const page = await logIn(t);
  await card(page, "Ready").getByText("4 dead").waitFor();
  assert.deepEqual(await legend(page).getByRole("link").allTextContents(), ["4 dead", "1 failing", "75 ready"]);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    const [dead, ready] = await page.evaluate(async () => {
      const { looks } = await import("/looks.js");
      // Sums how far the grey of each pixel of a node, 7 pixels wide as among 5,000, is from that of the background.
      return [looks.dead, looks.ready].map(({ tone, shape }) => {
        const pen = new OffscreenCanvas(9, 9).getContext("2d"), style = getComputedStyle(document.body);
        const greys = () => pen.getImageData(0, 0, 9, 9).data.filter((_, i) => i % 4 === 0);
        Object.assign(pen, { filter: "grayscale(1)", fillStyle: style.getPropertyValue("--card") });
        pen.fillRect(0, 0, 9, 9);
        const [background] = greys();
        pen.transform(0.7, 0, 0, 0.7, 1, 1);
        Object.assign(pen, { fillStyle: style.getPropertyValue(`--${tone}`) }).fill(new Path2D(shape), "evenodd");
        return [...greys()].reduce((sum, grey) => sum + Math.abs(grey - background), 0);
      });
    });
    assert.ok(dead > 1.8 * ready, `${colorScheme}: a dead node weighs ${dead}, and a ready one ${ready}`);
  }
  await inspect(page, "dead");
});

test("a destructive action looks different and names its count", async (t) => {
  const page = await logIn(t), dialog = page.getByRole("dialog");
  await visit(page, "#/?select=c[0030-0077]");
  for (const action of ["Power on", "Reboot", "Shut down", "Power off", "Power cycle", "Reset"]) {
    await choose(page, "Power", action);
    await dialog.getByText(`${action} c[0030-0077] (48 nodes)?`).waitFor();
    const classes = await button(dialog, `${action} 48 nodes`).getAttribute("class");
    assert.equal(classes.includes("danger"), action !== "Power on", action);
    await button(dialog, "Cancel").click();
  }
});

test("no view has two counts of ready nodes, and every chart has a scale", async (t) => {
  await samara("rollout", "start", "rocky:2", "c[0060-0079]", "--wave", "1", "--yes");
  await samara("rollout", "pause");
  const page = await logIn(t);
  await legend(page).getByText("awaiting rollout").waitFor();
  for (const [name, hash] of Object.entries(await views())) {
    await visit(page, hash);
    const counts = await page.locator("main :is(p, a, dd, .tile)").evaluateAll((all) => all.flatMap((one) =>
      /^Ready\s+(?:\d+ [a-z]+\s+)*(\d+) of|(\d+)(?: of \d+)?(?: nodes?)? ready/.exec(one.innerText)?.slice(1) ?? []));
    const found = counts.filter(Boolean);
    assert.equal(new Set(found).size, ["cluster", "selection"].includes(name) ? 1 : 0, `${name}: ${found}`);
    for (const chart of await page.locator(".chart").all()) assert.match(await chart.innerText(), /\d.*[a-z]/s, name);
  }
});

test("a technician operates nodes, and has no rollouts, silences or rollbacks", async (t) => {
  const page = await logInAs(t, "tina", "--role", "technician", "--nodes", "@all");
  for (const hash of Object.values(await views())) {
    await visit(page, hash);
    const buttons = await page.locator("main button").allTextContents();
    const forOperators = /^(Roll|Silence|Resume|Abort|Preview)|cluster$/;
    assert.deepEqual(buttons.filter((name) => forOperators.test(name)), [], hash);
  }
  await samara("rollout", "abort", "--yes");
  await samara("profile", "set", "compute", "--max-down", "1"); // c0002 takes that budget, so the reboot waits
  await samara("node", "set", "c0012", "--profile", "compute");
  await visit(page, "#/nodes/c0012");
  await choose(page, "Power", "Reboot");
  await page.getByLabel("Drain first").check();
  await page.getByText("samara reboot c0012 --drain").waitFor();
  await button(page, "Reboot 1 node").click();
  await button(operation(page, "reboot"), "Abort").click();
  await button(page, "Abort the operation of 1 node").click();
  await operation(page, "reboot").locator("header").getByText("aborted").waitFor();
});

// logIn fails the test if the controller refuses a request.
test("a limited technician is offered only what the controller allows", async (t) => {
  const page = await logInAs(t, "tom", "--role", "technician", "--nodes", "@r0");
  await page.locator(".who").getByText("technician/tom").waitFor();
  await page.locator(".who").getByText("limited to @r0").waitFor();
  assert.deepEqual(await entries(page).allTextContents(),
    ["Cluster", "Nodes", "Packages", "Hardware", "Operations", "Controllers", "History"]);
  await card(page, "Ready").getByText("of 40 nodes").waitFor();
  await inspect(page, "limited");

  // Follow one link of each kind, and those that its view has.
  const kindOf = (hash) => hash.replace(/(?<=select=|filter=|page=)[^&]*|\d+/g, "");
  const found = new Map([["#/", "#/"]]);
  for (const hash of found.values()) {
    await visit(page, hash);
    assert.equal(await page.getByText("covers the whole cluster").count(), 0, hash);
    for (const link of await page.locator("a[href^='#']").evaluateAll((all) => all.map((a) => a.hash))) {
      if (!found.has(kindOf(link))) found.set(kindOf(link), link);
    }
  }
  assert.ok(found.has("#/nodes/c") && found.has("#/history?kind=power"), [...found.keys()].join(" "));

  for (const hash of ["#/images/rocky:1", "#/profiles", "#/silences", "#/history/5", "#/history?kind=change"]) {
    await visit(page, hash);
    await page.getByText("your rights are limited to the nodes @r0").waitFor();
  }
  await checkAccessibility(page);
  await page.reload();
  await page.getByRole("link", { name: "your nodes" }).click();
  await page.getByRole("application").waitFor();
});

test("Back and Forward return to where the views were scrolled", async (t) => {
  const page = await logIn(t, [], { viewport: { width: 1440, height: 500 } });
  const scrolledTo = (y) => page.waitForFunction((y) => scrollY === y, y);
  await visit(page, "#/history?kind=all"); // it is short until its events have come
  await page.evaluate(() => scrollTo(0, 400));
  await visit(page, "#/images");
  await scrolledTo(0);
  await page.evaluate(() => scrollTo(0, 150));
  await page.goBack();
  await card(page, "History").waitFor();
  await scrolledTo(400);
  await page.goForward();
  await card(page, "Images").waitFor();
  await scrolledTo(150);

  await page.evaluate(() => scrollTo(0, 20)); // the page leaves that to the user
  await visit(page, "#/images");
  await page.evaluate(() => dispatchEvent(new Event("resize")));
  await visit(page, "#/images");
  assert.equal(await page.evaluate(() => scrollY), 20);
});
