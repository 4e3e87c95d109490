// Requests to the controller's API, with the bearer token of the session.

import { redraw } from "./dom.js";

// Unlike a cookie, local storage is not shared with other ports of the host, and is never sent by itself.
const tokenKey = "samara-token";

/** Why the controller does not accept the session; "" while it does. */
export let loggedOut = localStorage.getItem(tokenKey) ? "" : "You are not logged in.";

/** An error that the controller has sent. */
export class Refusal extends Error {
  /** @param {Api.Error} error */
  constructor(error) {
    super(error.error);
    this.code = error.code;
  }
}

/**
 * Returns the error for an answer of the controller, and notes if that ends the session.
 * @param {Api.Error} error
 */
function refusal(error) {
  if (error.code === "not_trusted" || error.code === "revoked") {
    loggedOut = error.error;
    redraw();
  }
  return new Refusal(error);
}

/**
 * @param {unknown} error
 * @returns {string}
 */
export function explain(error) {
  return error instanceof Refusal ? error.message : `The controller does not answer (${error}).`;
}

/**
 * Returns a path with the parameters that have a value.
 * @param {string} path
 * @param {Record<string, string | number | undefined>} query
 */
export function withQuery(path, query) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  return given.length === 0 ? path : `${path}?${new URLSearchParams(given.map(([name, value]) => [name, `${value}`]))}`;
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 */
function send(method, path, body, signal) {
  const headers = { Authorization: `Bearer ${localStorage.getItem(tokenKey)}`, "Content-Type": "application/json" };
  return fetch(path, { method, headers, body: JSON.stringify(body), signal });
}

/** A controller answers within 30 seconds, unless the answer is lines. */
const timeout = 35_000;

/**
 * Returns the answer to a request.
 * @template T
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<T>}
 */
export async function call(method, path, body) {
  const response = await send(method, path, body, AbortSignal.timeout(timeout));
  if (!response.ok) throw refusal(await response.json());
  return response.json();
}

/**
 * Yields the lines of JSON of an answer. It throws the error of a line.
 * @template {{error?: Api.Error}} T
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<T>}
 */
export async function* lines(method, path, body, signal) {
  const response = await send(method, path, body, signal);
  if (!response.ok || !response.body) throw refusal(await response.json());
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const texts = (rest + chunk.value).split("\n");
    rest = texts.pop() ?? "";
    for (const text of texts) {
      const line = /** @type {T} */ (JSON.parse(text));
      if (line.error) throw refusal(line.error);
      yield line;
    }
  }
}

/**
 * Returns the result of a request whose answer is lines of progress.
 * @template T
 * @param {string} path
 * @param {unknown} body
 * @returns {Promise<T>}
 */
export async function perform(path, body) {
  /** @type {AsyncGenerator<{result?: T, error?: Api.Error}>} */
  const answer = lines("POST", path, body);
  for await (const line of answer) {
    if (line.result) return line.result;
  }
  throw new Error("the answer broke off");
}

/**
 * Starts a session. If the ticket is refused, the present session goes on.
 * @param {string} ticket
 */
export async function logIn(ticket) {
  const response = await send("POST", "/v1/session", { ticket }, AbortSignal.timeout(timeout));
  if (!response.ok) throw new Refusal(await response.json());
  localStorage.setItem(tokenKey, /** @type {Api.Login} */ (await response.json()).token);
  loggedOut = "";
}

export async function logOut() {
  await call("DELETE", "/v1/session");
  localStorage.removeItem(tokenKey);
  loggedOut = "You have logged out.";
  redraw();
}
