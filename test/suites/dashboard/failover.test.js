// Controllers hang and die under open pages. In the end none is left.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, choose, controllers, logIn, visit } from "./scene.js";

const expected = /Failed to load resource: net::/;

test("the page says that its controller is gone, and goes on from another", async (t) => {
  const trusting = await logIn(t, [], { expected }), wary = await logIn(t, [], { expected });
  // So does a browser that has not accepted the other controllers' certificates.
  await wary.route("**/icon.svg", (route) =>
    route.request().resourceType() === "fetch" ? route.abort() : route.continue());
  await visit(trusting, "#/images");
  await visit(trusting, "#/nodes/c0002");
  await visit(wary, "#/operations");
  assert.deepEqual((await wary.locator("main h2").allInnerTexts()).slice(-3),
    ["Operations", "Start a rollout", "The whole cluster"]);
  await wary.getByLabel("Target").selectOption("rocky:2");
  await wary.getByLabel("Canaries").fill("c[0003-0004], &rack=r0");
  await wary.getByLabel("promote the image").check();
  const typing = await logIn(t, [], { expected }), dialog = typing.getByRole("dialog");
  await visit(typing, "#/nodes/c0005");
  await choose(typing, "Maintenance", "Start maintenance");
  await dialog.getByLabel("Reason").fill("replace a fan");

  process.kill(controllers[0].pid, "SIGSTOP");
  await wary.getByRole("alert").getByText("Controller head1 does not answer").waitFor();
  assert.match(await wary.title(), /stale/);
  await trusting.getByText("live from head2").waitFor();
  await trusting.getByRole("heading", { name: "c0002" }).waitFor();
  for (const heading of ["Images", "Ready"]) {
    await trusting.goBack();
    await trusting.getByRole("heading", { name: heading, exact: true }).first().waitFor();
    assert.equal(new URL(trusting.url()).hostname.replace(/^\[|\]$/g, ""), controllers[1].address);
  }
  await trusting.goBack();
  assert.equal(trusting.url(), "about:blank");
  await trusting.goForward();
  await trusting.getByText("live from head2").waitFor();
  await visit(trusting, "#/nodes/c0002");

  await typing.getByText("Controller head1 does not answer").waitFor();
  await dialog.getByText("This dialog keeps the page here").waitFor();
  assert.equal(await dialog.getByLabel("Reason").inputValue(), "replace a fan");
  await button(dialog, "Cancel").click();
  await typing.getByText("live from head2").waitFor();
  await typing.close();
  process.kill(controllers[0].pid, "SIGCONT");
  await wary.getByText("live from head1").waitFor();

  process.kill(controllers[0].pid, "SIGKILL");
  await wary.getByRole("link", { name: "Continue at head3" }).click();
  await wary.getByText("live from head3").waitFor();
  await wary.getByRole("option", { name: "rocky:2", selected: true }).waitFor({ state: "attached" });
  assert.equal(await wary.getByLabel("Canaries").inputValue(), "c[0003-0004], &rack=r0");
  assert.ok(await wary.getByLabel("promote the image").isChecked());
  await wary.goBack();
  await wary.getByRole("region", { name: "Problems" }).getByText("controller-down").waitFor();

  process.kill(controllers[1].pid, "SIGKILL");
  await trusting.getByText("live from head3").waitFor();
  await trusting.getByText("no quorum", { exact: true }).waitFor();
  await trusting.getByRole("cell", { name: "quiet" }).waitFor();

  process.kill(controllers[2].pid, "SIGKILL");
  await trusting.getByRole("button", { name: "Log out" }).click();
  await trusting.getByText("This tab has logged out, but the controller does not answer.").waitFor();
  // No token is left, only the note that the next login must ask who it is.
  assert.deepEqual(await trusting.evaluate(() => ({ ...localStorage, ...sessionStorage })), { "samara-doubt": "1" });
});
