// Silences, reverts, rollbacks, and the sentences of events. The cluster is that of frame.test.js.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, card, inspect, logIn, samara, visit } from "./scene.js";

const json = async (...args) => JSON.parse(await samara(...args, "-o", "json"));
const problem = (page, code) => page.locator("li.problem", { hasText: code });

test("an operator silences a problem where it is shown, finds the silence, and ends it", async (t) => {
  const page = await logIn(t, ["--role", "operator"]), dialog = page.getByRole("dialog");
  const silences = async () => (await json("problem", "silences")).map((s) => `${s.code} ${s.nodes} ${s.reason}`);
  await visit(page, "#/nodes/c0055");
  await problem(page, "node-silent").locator("summary").press("Enter");
  await button(problem(page, "node-silent"), "Silence").press("Enter");
  await page.keyboard.type("new board"); // the first field has the focus
  await dialog.getByLabel("Duration").selectOption("3 days");
  await dialog.getByText("samara problem silence node-silent c0055 --for 72h --reason 'new board'").waitFor();
  await inspect(page, "silence-dialog");
  assert.deepEqual(await silences(), []);
  await button(dialog, "Silence on 1 node").click();
  await dialog.waitFor({ state: "hidden" });
  assert.deepEqual(await silences(), ["node-silent c0055 new board"]);

  await visit(page, "#/");
  await problem(page, "node-silent").locator("summary", { hasText: "c[0020-0022]" }).click();
  await problem(page, "node-silent").getByRole("link", { name: "all 3" }).waitFor();
  await problem(page, "node-failing").locator("summary").click();
  await button(problem(page, "node-failing"), "Silence").click();
  await dialog.getByLabel("Reason").fill("known");
  await dialog.getByLabel("Scope").selectOption("all");
  await dialog.getByText("samara problem silence node-failing --for 8h --reason known").waitFor();
  await button(dialog, "Silence everywhere").click();
  await problem(page, "node-failing").waitFor({ state: "detached" });

  await page.getByRole("link", { name: "2 silences" }).click();
  await page.getByRole("row", { name: "node-failing every problem with this code" }).waitFor();
  await inspect(page, "silences");
  await button(page.getByRole("row", { name: "node-silent c0055" }), "End").click();
  const command = await dialog.getByText("samara problem unsilence node-silent c0055").textContent();
  assert.match(await samara(...command.split(" ").slice(1), "--dry-run"), /no longer silenced/);
  await button(dialog, "End the silence on 1 node").click();
  await page.getByRole("row", { name: "node-silent" }).waitFor({ state: "detached" });
  assert.deepEqual(await silences(), ["node-failing undefined known"]);
});

test("a mistyped change is reverted by buttons alone", async (t) => {
  const nodes = async () => (await json("node", "list", "c[0003-0004]")).map((n) => `${n.rack} ${n.comment}`);
  await samara("node", "set", "c[0003-0004]", "--rack", "r00");
  const [{ revision }] = await json("history");
  await samara("node", "set", "c0003", "--comment", "kept");
  await samara("node", "set", "c0004", "--rack", "r9");
  const page = await logIn(t, ["--role", "operator"], { expected: /status of 409/ }), dialog = page.getByRole("dialog");
  const revert = async (number) => {
    await page.getByRole("link", { name: `revision ${number}`, exact: true }).click();
    await button(card(page, `Revision ${number}`), "Revert this change").click();
  };
  await page.getByRole("link", { name: "History", exact: true }).click();
  await revert(revision);
  const conflict = await dialog.getByText("rack of node c0004 has changed in revision").textContent();
  await inspect(page, "revert-conflict");
  await button(dialog, "Cancel").click();
  await revert(/samara revert (\d+)/.exec(conflict)[1]);
  await button(dialog, "Revert 1 object").click();
  await dialog.getByText("Reverted as revision").waitFor();
  await button(dialog, "Close").click();

  await revert(revision);
  await dialog.getByRole("row", { name: "rack r00 r0" }).waitFor();
  await inspect(page, "revert-dialog");
  assert.deepEqual(await nodes(), ["r00 kept", "r00 undefined"]);
  await samara("node", "set", "c0004", "--comment", "meanwhile"); // which leaves the plan as it is
  await button(dialog, "Revert 2 objects").click();
  await dialog.getByText("Reverted as revision").waitFor();
  await button(dialog, "Close").click();
  assert.deepEqual(await nodes(), ["r0 kept", "r0 meanwhile"]);
  await card(page, "History").getByText(`reverted revision ${revision}, and changed nodes`).waitFor();
  await inspect(page, "revert-history");
});

test("a rollback has the plan of the command line, and applies only that plan", async (t) => {
  await samara("profile", "set", "compute", "--kernel-arg", "nosmt");
  const [{ revision }] = await json("history");
  await samara("profile", "add", "spare");
  const page = await logIn(t, ["--role", "operator"], { expected: /status of 4(09|12)/ });
  const dialog = page.getByRole("dialog"), profiles = () => samara("profile", "list", "-o", "name");
  await visit(page, `#/history/${revision}`);
  await button(page, `Roll back to before ${revision}`).click();
  await dialog.getByRole("heading", { name: "delete profile spare" }).waitFor();
  await dialog.getByRole("group", { name: "profile compute" }).getByText("nosmt").waitFor();
  const printed = await samara("rollback", `${revision - 1}`, "--dry-run");
  const consequences = printed.split(/^plan at revision.*\n/m)[1].split("\n");
  for (const line of consequences) await dialog.getByText(line.replace(/^warning: /, "")).waitFor();
  await inspect(page, "rollback-dialog");

  await samara("profile", "add", "late");
  await button(dialog, "Roll back 2 objects").click();
  await dialog.getByText("Nothing was rolled back").waitFor();
  assert.match(await profiles(), /late\nspare/);
  await button(dialog, "Close").click();

  await button(page, `Roll back to before ${revision}`).click();
  await dialog.getByLabel("Message").fill("too slow");
  await dialog.getByText(`samara rollback ${revision - 1} -m 'too slow'`).waitFor();
  await button(dialog, "Roll back 3 objects").click();
  await dialog.getByText("Rolled back as revision").waitFor();
  assert.doesNotMatch(await profiles(), /late|spare/);
  assert.equal((await json("history"))[0].why, "too slow");
  await button(dialog, "Close").click();

  await samara("cluster", "set", "--dashboard-lock", "on");
  await page.getByRole("button", { name: /^Roll back/ }).first().waitFor({ state: "detached" });
  assert.equal(await button(page, "Revert this change").count(), 0);
});

test("the page and the command line have the same sentence for each event", async (t) => {
  await samara("power", "on", "c0002");
  const page = await logIn(t), events = await json("events", "--limit", "0");
  const printed = await samara("events", "-n", "0");
  for (const { sentence, text } of events) {
    assert.ok(printed.includes(sentence), sentence);
    assert.notEqual(sentence.toLowerCase(), `${text.toLowerCase()}.`, "it has no wording");
  }
  for (const [kind, sentence] of Object.entries({
    power: "root@local powered on c0002.",
    change: "root@local added profile late.",
    problem: "The problem node-failing began: c0002: mount /scratch: no such device.",
  })) {
    await visit(page, `#/history?kind=${kind}`);
    await card(page, "History").getByText(sentence).first().waitFor();
    assert.ok(printed.includes(sentence), sentence);
  }
  for (let i = 0; i < 3; i++) await samara("console", "c0002", "--log");
  await visit(page, "#/history?kind=console");
  await card(page, "History").getByText(/opened the console of c0002 for reading\. \(\d+ times\)/).first().waitFor();
  await visit(page, "#/history?kind=all");
  await inspect(page, "events");
});
