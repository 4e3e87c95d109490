// The cluster has the nodes c[0000-0007]. c[0002-0005] use the profile compute, which has the overlay site.
import assert from "node:assert/strict";
import { test } from "node:test";
import { addName, apply, commands, control, dialog, find, shell } from "./editing.js";
import { button, card, controllers, inspect, logIn, samara, visit } from "./scene.js";

const json = async (...args) => JSON.parse(await samara(...args, "-o", "json"));
const node = (name) => json("node", "show", name).then((shown) => shown[0] ?? shown);
const row = (page, path) => dialog(page).locator("li", { has: page.getByText(path, { exact: true }) });
const operator = ["--role", "operator"];

async function openForm(page, hash) {
  await visit(page, hash);
  await button(page, "Edit").click();
  await control(page, "Find a setting").waitFor();
}

/** Presses Tab until an element has the focus. */
async function tabTo(page, target) {
  await target.waitFor();
  for (let presses = 0; !await target.evaluate((element) => element === document.activeElement); presses++) {
    assert.ok(presses < 60, `Tab does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
}

test("a node is edited by keyboard, with the plan of the command line", async (t) => {
  const follower = ["--socket", controllers.at(-1).socket];
  const page = await logIn(t, [...operator, ...follower], { expected: /status of 40[04]/ }), { keyboard } = page;
  await visit(page, "#/nodes/c0003");
  await tabTo(page, button(page, "Edit"));
  await keyboard.press("Enter");
  await row(page, "bmc.user").getByText("From profile compute: admin").waitFor();
  await dialog(page).locator("section", { has: page.getByRole("heading", { name: "Network interfaces" }) })
    .getByLabel("MAC address interfaces.default.mac", { exact: true }).waitFor();
  await inspect(page, "edit-node");
  const enter = async (words, ...values) => {
    await keyboard.press("ControlOrMeta+a");
    await keyboard.type(`${words}\n`);
    for (const value of values) await keyboard.type(value);
  };
  const findByKeyboard = () => tabTo(page, control(page, "Find a setting"));
  await enter("kernel command line", "nosmt");
  await findByKeyboard();
  await enter("image", ":2");
  await findByKeyboard();
  await enter("tags", "owner\n", "ada");
  await findByKeyboard();
  await enter("bmc.password", "hunter2");
  await keyboard.press("Escape"); // which must not lose the changes

  const command = await commands(page);
  assert.equal(command, "samara node set c0003 --kernel-arg nosmt --image rocky:2 --tag owner=ada --bmc-password -");
  const { changed } = JSON.parse(await shell(`${command} --dry-run -o json`));
  const cells = await dialog(page).getByRole("group", { name: "set node c0003" }).first().locator("td").allInnerTexts();
  assert.deepEqual(cells, changed[0].fields.flatMap((f) => [f.name, f.was ?? "", f.is, f.needs ?? ""]));
  const lines = (await shell(`${command} --dry-run`)).split(/^plan at .*\n/m)[1].split("\n");
  assert.ok(lines.includes("reboot required: c0003"));
  assert.deepEqual(await dialog(page).locator(".consequences li, [aria-live] .notice").allInnerTexts(),
    lines.map((line) => line.replace(/^warning: /, "")));
  assert.doesNotMatch(await page.content(), /hunter2/);

  await findByKeyboard();
  await keyboard.press("ControlOrMeta+a");
  await keyboard.press("Delete");
  await inspect(page, "edit-plan");
  await tabTo(page, control(page, "Message for the history (optional)"));
  await keyboard.type("for Ada");
  await tabTo(page, button(dialog(page), "Change node c0003"));
  await keyboard.press("Enter");
  await dialog(page).getByText("Saved as revision").waitFor();
  await inspect(page, "edit-saved");
  assert.equal((await json("history", "node/c0003"))[0].why, "for Ada");
  assert.equal(await shell(`${command} --dry-run`), "nothing to change");
});

test("an error stands at its field, and updates leave what is typed", async (t) => {
  const page = await logIn(t, operator, { expected: /status of 400/ });
  await openForm(page, "#/nodes/c0001");
  await (await find(page, "interfaces.default.mtu")).fill("12");
  await row(page, "interfaces.default.mtu").getByText("invalid MTU 12").waitFor();
  await inspect(page, "edit-error");
  await samara("node", "set", "c0001", "--comment", "from a shell");
  await card(page, "Node").getByText("from a shell").waitFor();
  await page.keyboard.type("80");
  assert.equal(await commands(page), "samara node set c0001 --mtu 1280");
  assert.equal(await control(page, "interfaces.default.mtu").getAttribute("aria-invalid"), null);

  await addName(page, "interfaces", "ib0");
  await control(page, "interfaces.ib0.type").fill("infiniband");
  await apply(page);
  await button(page, "Edit").click();
  await button(dialog(page), "Remove interfaces.ib0").click();
  assert.equal(await commands(page), "samara node unset c0001 --interface ib0");
  await apply(page);
  const { interfaces, comment } = await node("c0001");
  assert.deepEqual([interfaces.map(({ name, mtu }) => [name, mtu]), comment], [[["default", 1280]], "from a shell"]);
});

test("somebody else's change leads to a new plan", async (t) => {
  const page = await logIn(t, operator, { expected: /status of 409/ });
  await openForm(page, "#/nodes/c0004");
  await (await find(page, "rack")).fill("mine");
  await control(page, "Message for the history (optional)").fill("moved");
  await commands(page);
  await samara("node", "set", "c0004", "--rack", "theirs", "--comment", "kept");
  await button(dialog(page), "Change node c0004").click();
  await dialog(page).getByText("Check this new plan.").waitFor();
  await dialog(page).getByText('Somebody else has changed rack to "theirs"').waitFor();
  await dialog(page).getByRole("row", { name: "rack theirs mine" }).waitFor();
  assert.equal((await node("c0004")).rack, "theirs");
  await inspect(page, "edit-conflict");
  await apply(page);
  const { rack, comment } = await node("c0004"), [{ why }] = await json("history", "node/c0004");
  assert.deepEqual([rack, comment, why], ["mine", "kept", "moved"]);
});

test("the nodes of a selection keep what differs between them", async (t) => {
  await samara("node", "set", "c0006", "--groups", "both,six");
  await samara("node", "set", "c0007", "--groups", "both,seven");
  const page = await logIn(t, operator);
  await openForm(page, "#/?select=c[0006-0007]");
  await control(page, "groups").fill("new");
  await button(dialog(page), "Remove both from groups").click();
  assert.equal(await commands(page), "samara node set 'c[0006-0007]' --remove-group both --add-group new");
  await button(dialog(page), "Change 2 nodes").waitFor();
  await inspect(page, "edit-selection");
  await apply(page);
  assert.deepEqual([(await node("c0006")).groups, (await node("c0007")).groups], [["six", "new"], ["seven", "new"]]);
});

test("profiles are added, changed and deleted", async (t) => {
  const page = await logIn(t, operator, { expected: /status of 40[49]/ });
  await page.getByRole("link", { name: "Configuration" }).click();
  await button(page, "Add a profile").click();
  await control(page, "Name").fill("gpu");
  await (await find(page, "profiles")).fill("compute");
  assert.equal(await commands(page), "samara profile add gpu --profile compute");
  await apply(page);
  await page.getByRole("link", { name: "gpu", exact: true }).click();
  await card(page, "Profile gpu").getByRole("row", { name: "kernel_args quiet compute" }).waitFor();
  await inspect(page, "profile-inheriting");
  await button(page, "Delete").click();
  await dialog(page).locator("button.danger").waitFor();
  await apply(page);
  await card(page, "Profiles").getByRole("row", { name: /^compute 4 nodes/ }).waitFor();
  assert.equal(await samara("profile", "list", "-o", "name").then((names) => names.includes("gpu")), false);

  await openForm(page, "#/profiles/compute");
  await button(dialog(page), "Unset kernel_args").click();
  await dialog(page).getByRole("heading", { name: /^via profiles node c\[/ }).first().waitFor();
  await inspect(page, "edit-profile");
  await button(dialog(page), "Cancel").click();
  await button(page, "Delete").click();
  await dialog(page).getByText("in use").waitFor();
  assert.equal(await dialog(page).locator("footer .primary").count(), 0);
});

test("unknown machines become nodes", async (t) => {
  await samara("node", "add", "spare", "--ip", "10.77.0.92");
  const page = await logIn(t, operator), machine = (mac) => page.getByRole("row", { name: mac });
  await visit(page, "#/unknown");
  await machine("52:54:00:aa:00:01").waitFor();
  await inspect(page, "unknown");
  await button(machine("52:54:00:aa:00:01"), "Add as a node").click();
  await control(page, "Name").fill("fresh");
  await control(page, "interfaces.default.ip").fill("10.77.0.91");
  assert.equal(await commands(page), "samara node add fresh --mac 52:54:00:aa:00:01 --ip 10.77.0.91");
  await inspect(page, "unknown-add");
  await apply(page);
  await button(machine("52:54:00:aa:00:02"), "Give to a node").click();
  await control(page, "Node").fill("spare");
  assert.equal(await commands(page), "samara node set spare --mac 52:54:00:aa:00:02");
  await inspect(page, "unknown-give");
  await apply(page);
  await page.getByText("There are none.").waitFor();
  assert.equal((await node("fresh")).interfaces[0].mac, "52:54:00:aa:00:01");
});

const pages = {
  profiles: "#/profiles",
  profile: "#/profiles/compute",
  overlays: "#/overlays",
  overlay: "#/overlays/site?file=/etc/motd",
  networks: "#/networks",
  network: "#/networks/crowd",
  users: "#/users",
};

test("admins see every page, and limit and revoke users", async (t) => {
  const bundle = `${process.env.SCRATCH}/mia`;
  await samara("user", "add", "mia", "--role", "technician", "--nodes", "@r0", "--days", "3", "--dir", bundle);
  const page = await logIn(t, [], { expected: /status of 404/ });
  for (const [name, hash] of Object.entries(pages)) {
    await visit(page, hash);
    await inspect(page, name);
  }
  await button(page, "Change nodes").click();
  await control(page, "Nodes, racks, groups or profiles").fill("c0001");
  await dialog(page).getByText("Limit mia to these nodes?").waitFor();
  assert.match(await shell(`${await commands(page)} --dry-run`), /@r0 -> c0001/);
  await dialog(page).locator("footer .primary").click();
  await page.getByRole("row", { name: "mia technician c0001" }).waitFor();
  await button(page, "Revoke").click();
  assert.match(await shell(`${await commands(page)} --dry-run`), /delete user mia/);
  await dialog(page).locator("footer .primary").click();
  await page.getByText("There are none.").waitFor();
  assert.deepEqual(await json("user", "list"), []);

  await visit(page, pages.overlay);
  await card(page, "/etc/motd").getByText(process.env.MARKUP).waitFor();
  assert.equal(await page.locator("#injected").count(), 0);
});

test("viewers have no buttons, and neither have operators of a locked dashboard", async (t) => {
  await samara("cluster", "set", "--dashboard-lock", "on");
  t.after(() => samara("cluster", "set", "--dashboard-lock", "off"));
  for (const [role, notices] of [["viewer", 0], ["operator", 1]]) {
    const page = await logIn(t, ["--role", role], { expected: /status of 404/ });
    for (const hash of Object.values(pages)) {
      await visit(page, hash);
      const counts = [page.locator("main button"), page.getByText("Editing is off in this dashboard")];
      assert.deepEqual(await Promise.all(counts.map((all) => all.count())), [0, notices], `${role} at ${hash}`);
    }
    await visit(page, pages.overlay);
    assert.equal(await card(page, "/etc/motd").count(), notices);
    await inspect(page, `locked-${role}`);
    await visit(page, "#/nodes/c0003");
    assert.deepEqual([await button(page, "Edit").count(), await button(page, "Editing is off").count()], [0, notices]);
  }
});
