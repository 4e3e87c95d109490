// People log in at a real OpenID Connect provider. The tests build on each other, and in the end there is no quorum.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { promisify } from "node:util";
import Provider from "oidc-provider";
import { button, card, controllers, inspect, open, samara, visit } from "./scene.js";

const { FILES: files, PAGE: page } = process.env;
const issuer = `https://${process.env.PROVIDER}`, secret = "a secret+with/symbols";
const { hostname, port } = new URL(issuer);
const dashboards = controllers.map(({ address }) => `https://${address}:7604/`);
const groups = { ada: ["staff", "hpc-admins"], mia: ["hpc-admins"], tom: ["physics"], eve: ["staff"] };

const server = createServer({ key: readFileSync(`${files}/ca.key`), cert: readFileSync(`${files}/ca.crt`) },
  new Provider(issuer, {
    clients: [{
      client_id: "samara",
      client_secret: secret,
      redirect_uris: dashboards,
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
    }],
    // This provider sends these claims only from its UserInfo endpoint.
    claims: { email: ["email", "email_verified"], groups: ["groups"], profile: ["name"] },
    features: { deviceFlow: { enabled: true } },
    pkce: { required: () => true },
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({ sub: id, email: `${id}@example.org`, email_verified: true, groups: groups[id] }),
    }),
  }).callback());

const startProvider = () => once(server.listen(port, hostname), "listening");

function stopProvider() {
  server.close();
  server.closeAllConnections();
}

await startProvider();
after(stopProvider);

/** The commands of the manual's page that no test has run yet. */
const untried = new Set(readFileSync(page, "utf8").match(/(?<=^ {4})samara .*/gm));

/** Returns the arguments of the first command of the manual's page that begins with some words, and was not run yet. */
function documented(words) {
  const command = [...untried].find((line) => line.startsWith(`samara ${words}`));
  untried.delete(command);
  return command.replace("https://id.example.org", issuer).replace(/-file /g, `$&${files}/`).split(" ").slice(1);
}

/** Runs samara on a person's own machine. The promise has the process as child. */
const as = (person, ...args) =>
  promisify(execFile)(process.env.SAMARA, args, { env: { HOME: `${files}/home-${person}` } });

/** Opens a URL in a browser that loads nothing from outside the lab: the provider's pages name a font. */
async function browse(t, url) {
  const browser = await open(t, "about:blank", { expected: /Failed to load resource/ });
  await browser.route((to) => !/^[0-9.]+$/.test(to.hostname), (route) => route.abort());
  await browser.goto(url);
  return browser;
}

async function signIn(browser, person) {
  await browser.getByPlaceholder("Enter any login").fill(person);
  await browser.getByPlaceholder("and password").fill("password");
  await button(browser, "Sign-in").click();
  await button(browser, "Continue").click();
}

const loginButton = (browser) => browser.getByRole("button", { name: /^Log in with/ });
const alert = (browser, text) => browser.getByRole("alert").getByText(text).waitFor();
const user = (browser, text) => browser.getByRole("banner").getByText(text).waitFor();

async function logIn(t, url, person) {
  const browser = await browse(t, url);
  await loginButton(browser).press("Enter");
  await signIn(browser, person);
  return browser;
}

/** Runs samara login, opens the page that it prints, and returns its result. */
async function logInOnCommandLine(t, person, args) {
  const login = as(person, ...args);
  for await (const line of createInterface({ input: login.child.stderr })) {
    if (!line.trim().startsWith(issuer)) continue;
    const browser = await browse(t, line.trim());
    await button(browser, "Continue").click();
    await signIn(browser, person);
    break;
  }
  return (await login).stdout;
}

/** Sends a request with the session of a page, and returns the answer or the text of the error. */
const request = (browser, ...args) => browser.evaluate(
  async (args) => (await import("/api.js")).call(...args).catch((error) => error.message), args);

async function firstLogin() {
  return (await samara("sso", "show")).match(/samara (login .*)/)[1].split(" ");
}

test("an admin sets single sign-on up", async () => {
  writeFileSync(`${files}/secret`, `${secret}\n`);
  const printed = await samara(...documented("sso set"));
  assert.deepEqual(printed.match(/https:\S+:7604\//g), dashboards);
  await samara(...documented("sso map"));
  await samara(...documented("sso map"));
  const shown = await samara(...documented("sso show"));
  assert.match(shown, /group physics +technician of @rack3/);
  assert.ok(!shown.includes(secret));
});

test("a person logs in at each controller, and returns to the view that they wanted", async (t) => {
  for (const [i, url] of dashboards.entries()) {
    const browser = await logIn(t, `${url}#/nodes/n3`, "ada");
    await user(browser, `live from head${i + 1}`);
    await user(browser, "sso/ada@example.org as admin");
    await browser.getByRole("heading", { name: "n3" }).waitFor();
    assert.equal(browser.url(), `${url}#/nodes/n3`);
    assert.deepEqual((await browser.context().cookies()).filter(({ domain }) => domain !== hostname), []);
  }
  assert.match(await samara("events", "--kind", "session"), /sso\/ada@example.org .* as admin .*subject ada/);
});

test("the page of users shows the provider and the roles of groups", async (t) => {
  const browser = await logIn(t, `${dashboards[0]}#/users`, "ada");
  await card(browser, "Single sign-on").getByText(issuer).waitFor();
  await browser.getByRole("row", { name: "physics technician @rack3" }).waitFor();
  await inspect(browser, "users-sso");
});

test("a person without a mapped group is refused", async (t) => {
  const browser = await browse(t, dashboards[0]);
  await loginButton(browser).waitFor();
  await inspect(browser, "login");
  await loginButton(browser).click();
  await signIn(browser, "eve");
  await alert(browser, "no group of eve@example.org has a role in this cluster");
  await inspect(browser, "login-refused");
  assert.match(await samara(...documented("events")), /sso\/eve@example.org .*no group of/);
});

test("after a refusal and after a logout, the provider asks again who logs in", async (t) => {
  const browser = await logIn(t, dashboards[0], "eve");
  await alert(browser, "no group of eve@example.org");
  await loginButton(browser).click();
  await signIn(browser, "ada");
  await user(browser, "sso/ada@example.org");
  await button(browser, "Log out").click();
  await loginButton(browser).click();
  await browser.getByPlaceholder("Enter any login").waitFor();
});

test("an answer of the provider counts only in the tab that asked for it", async (t) => {
  const browser = await browse(t, `${dashboards[0]}?code=c&state=s`);
  await alert(browser, "not begun in this tab");
  await loginButton(browser).click();
  await browser.getByRole("link", { name: "Cancel" }).click();
  await alert(browser, "The provider has refused the login");
  await loginButton(browser).click();
  await browser.getByPlaceholder("Enter any login").waitFor();
  await browser.goto(`${dashboards[0]}?error=invalid_scope&state=s`);
  await alert(browser, "samara sso set --scopes");
  await loginButton(browser).click();
  await browser.getByPlaceholder("Enter any login").waitFor();
  await browser.goto(`${dashboards[0]}?code=c&state=s`);
  await alert(browser, "the state of another login");
});

test("samara login makes a context, and the history names the person", async (t) => {
  const [, , servers, , hash] = await firstLogin();
  const example = documented("login --server");
  const first = (ca) => example.map((word) => word === "HASH" ? ca : word.includes(",") ? servers : word);
  await assert.rejects(as("ada", ...first("0".repeat(64))), /another cluster/);
  assert.match(await logInOnCommandLine(t, "ada", first(hash)), /as sso\/ada@example.org until .* role admin/);
  await as("ada", "node", "set", "n3", "--comment", "checked");
  assert.match(await samara("history", "node/n3"), /sso\/ada@example.org +set node n3/);

  const linked = await browse(t, (await as("ada", "dashboard", "--role", "viewer")).stdout.trim());
  await user(linked, "sso/ada@example.org as viewer");
  await visit(linked, "#/history");
  await linked.locator("main").getByText("sso/ada@example.org").first().waitFor();
  await as("ada", ...documented("logout"));
  await alert(linked, "you have logged out");
  await assert.rejects(as("ada", "status"), /logged out; to log in: samara login/);
  await logInOnCommandLine(t, "ada", documented("login"));
  await as("ada", "user", "list");
});

test("a technician is refused outside their nodes, and loses access with their group's role", async (t) => {
  const browser = await logIn(t, `${dashboards[1]}#/nodes/n1`, "tom");
  await browser.getByRole("heading", { name: "n1" }).waitFor();
  assert.match(await request(browser, "GET", "/v1/nodes/n3"), /limit @rack3 does not include node n3/);

  assert.match(await logInOnCommandLine(t, "tom", await firstLogin()), /role technician of @rack3/);
  assert.equal((await as("tom", "node", "list", "-o", "name")).stdout, "n1\nn2\n");
  await assert.rejects(as("tom", "power", "off", "n3", "--yes"), /does not include node n3/);
  await assert.rejects(as("tom", "dashboard", "--role", "viewer"), /limited to some nodes/);
  await assert.rejects(as("tom", "sso", "map", "physics", "--role", "admin"), /takes the role admin/);

  await as("ada", ...documented("sso unmap"), "--yes");
  await alert(browser, "the access of sso/tom@example.org was revoked");
  await assert.rejects(as("tom", "node", "list"), /was revoked/);
});

test("logins, links and certificates outlast the provider", async (t) => {
  stopProvider();
  t.after(startProvider);
  const browser = await browse(t, dashboards[2]);
  await loginButton(browser).click();
  await alert(browser, /is unavailable.*use a certificate, or a link/);
  await assert.rejects(as("ada", "login"), /is unavailable.*use a certificate, or a link/);
  await as("ada", "user", "add", "spare", "--dir", `${files}/spare`);
  await samara("node", "list", "--server", controllers[2].address, "--identity", `${files}/spare`);
  await browser.goto(await samara("dashboard", "--socket", controllers[2].socket));
  await user(browser, "root@local as admin");
});

test("an admin ends the logins of one person, and then all", async (t) => {
  await logInOnCommandLine(t, "mia", await firstLogin());
  await as("mia", "node", "list");
  const logins = await samara(...documented("sso logins"));
  assert.match(logins, /ada@example.org/);
  assert.match(logins, /mia@example.org/);
  await samara(...documented("sso revoke mia"), "--yes");
  await assert.rejects(as("mia", "node", "list"), /was revoked.*samara login/);
  await as("ada", "node", "list");
  await samara(...documented("sso revoke"), "--yes");
  await assert.rejects(as("ada", "node", "list"), /was revoked.*samara login/);
  const browser = await logIn(t, dashboards[0], "ada");
  await user(browser, "sso/ada@example.org");
  await samara(...documented("sso delete"), "--yes");
  await alert(browser, "was revoked");
  assert.deepEqual([...untried], []);
});

test("a login follows a failover, and needs no quorum", async (t) => {
  await samara("sso", "set", issuer, "--client-id", "samara", "--client-secret-file", `${files}/secret`,
    "--ca-file", `${files}/ca.crt`);
  await samara("sso", "map", "staff", "--role", "viewer");
  await samara("sso", "show", "--socket", controllers[2].socket); // waits until that controller has the group
  const early = await logIn(t, dashboards[0], "eve");
  await user(early, "sso/eve@example.org as viewer");
  process.kill(controllers[0].pid, "SIGKILL");
  process.kill(controllers[1].pid, "SIGKILL");
  await user(early, "live from head3");
  await user(early, "no quorum");
  await user(await logIn(t, dashboards[2], "ada"), "sso/ada@example.org as viewer");
});
