// The page for those who are not logged in, and the login at the provider of single sign-on.

import { call, doubtPerson, explain, isPersonInDoubt, loggedOut, loginStep, startSession } from "./api.js";
import { h, redraw } from "./dom.js";
import { note, preformatted } from "./widgets.js";

/** In session storage, which only this tab reads: the login that is under way, and the view that asked for it. */
const pendingKey = "samara-pending-login";

/** @type {Api.LoginOffer | undefined} */
let offer;

/** Why the last login at the provider has failed. */
let refused = "";

/** Whether the browser is on its way to the provider. */
let leaving = false;

async function goToProvider() {
  if (leaving) return;
  [leaving, refused] = [true, ""];
  redraw();
  try {
    /** @type {Api.BrowserLoginRequest} */
    const request = { redirect_uri: `${location.origin}/`, afresh: isPersonInDoubt() };
    /** @type {Api.Challenge} */
    const { url, pending } = await loginStep("/v1/login/browser", request);
    sessionStorage.setItem(pendingKey, JSON.stringify({ pending, wanted: location.hash }));
    location.assign(url);
  } catch (error) {
    [leaving, refused] = [false, explain(error)];
    redraw();
  }
}

// The browser's back button may restore the page as it was left.
addEventListener("pageshow", () => {
  if (!leaving) return;
  leaving = false;
  redraw();
});

addEventListener("hashchange", () => refused = "");

/** Finishes a login, if the provider has just sent the browser back. */
export async function returnFromProvider() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has("state")) return;
  const { pending, wanted = "" } = JSON.parse(sessionStorage.getItem(pendingKey) ?? "{}");
  sessionStorage.removeItem(pendingKey);
  history.replaceState(null, "", `/${wanted}`); // keeps the code out of bookmarks and of the history
  if (!pending) {
    refused = "This login was not begun in this tab. Log in again.";
  } else if (answer.has("error")) {
    refused = `The provider has refused the login: ${answer.get("error_description") ?? answer.get("error")}`;
    if (answer.get("error") === "invalid_scope") {
      refused += ". An admin must name only scopes that the client has at the provider, " +
        "as in samara sso set --scopes profile,email";
    }
  } else {
    const body = { pending, state: answer.get("state"), code: answer.get("code") };
    await loginStep("/v1/login/browser/finish", body).then(startSession, (error) => refused = explain(error));
  }
  if (refused) doubtPerson();
}

/** Asks the controller whether it has single sign-on, until it answers. */
async function fetchOffer() {
  offer = {};
  try {
    offer = await call("GET", "/v1/login");
    redraw();
  } catch {
    setTimeout(fetchOffer, 5000);
  }
}

/** @param {string} failure why the last link was refused */
export function loginPage(failure) {
  if (!offer) fetchOffer();
  const provider = offer?.provider, text = refused || failure || loggedOut;
  return h("main.login", {}, h("section.card", {},
    h("img", { src: "icon.svg", alt: "", width: 48, height: 48 }),
    h("h1", {}, "Log in to Samara"),
    h(refused || failure ? "p.banner" : "p", { role: "alert" }, text),
    provider && h("button.primary", { onclick: goToProvider, "aria-disabled": leaving && "true" },
      leaving ? `Going to ${provider}…` : `Log in with ${provider}`),
    note(`${provider ? "Or run" : "Run"} this command where you manage the cluster, and open the link that it prints:`),
    preformatted("Command", "samara dashboard", "command")));
}
