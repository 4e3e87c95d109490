// Requests to the controller's API, with the bearer token of the session.

import { redraw } from "./dom.js";
import { sleep } from "./lifetime.js";

// Unlike a cookie, local storage is not shared with other ports of the host, and is never sent by itself.
const tokenKey = "samara-token";

/** A tab keeps its session, so that another login does not give it another role. A new tab gets the latest one. */
let token = "";

/** Why this tab has no session; "" while it has one. */
export let loggedOut = "You are not logged in.";

/** @param {string | null} fresh */
function useToken(fresh) {
  if (!fresh) return;
  [token, loggedOut] = [fresh, ""];
  sessionStorage.setItem(tokenKey, token);
}

useToken(sessionStorage.getItem(tokenKey) ?? localStorage.getItem(tokenKey));

addEventListener("storage", ({ key, newValue }) => {
  if (key === tokenKey && newValue && loggedOut) location.reload();
});

/** @param {string} why */
function dropToken(why) {
  if (localStorage.getItem(tokenKey) === token) localStorage.removeItem(tokenKey);
  sessionStorage.removeItem(tokenKey);
  [token, loggedOut] = ["", why];
  redraw();
}

/** An error that the controller has sent. */
export class Refusal extends Error {
  /** @param {Api.Error} error */
  constructor(error) {
    const harms = error.harms?.map((harm) => harm.text).join("; ");
    super(harms ? `Nothing was changed: ${harms}. The preview did not show this. Start again for a new one.` :
      error.error);
    this.code = error.code;
    this.field = error.field;
    this.reason = error.reason;
  }
}

/**
 * Returns the error for an answer of the controller, and notes if that ends the session.
 * @param {Api.Error} error
 * @param {string} sent the token of the request, which a login may have replaced since
 */
function refusal(error, sent) {
  if ((error.code === "not_trusted" || error.code === "revoked") && token && sent === token) dropToken(error.error);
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
 * Returns a path with the parameters that have a value. A list repeats its parameter.
 * @param {string} path
 * @param {Record<string, string | number | string[] | undefined>} query
 */
export function withQuery(path, query) {
  const given = Object.entries(query).flatMap(([name, values]) => [values ?? []].flat().map((one) => [name, `${one}`]))
    .filter(([, value]) => value.trim() !== "");
  return given.length === 0 ? path : `${path}?${new URLSearchParams(given)}`;
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 */
function send(method, path, body, signal) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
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
 * @param {(text: string) => void} [warn] gets the warnings in the header of the answer, if it has any
 * @returns {Promise<T>}
 */
export async function call(method, path, body, warn) {
  const sent = token, response = await send(method, path, body, AbortSignal.timeout(timeout));
  if (!response.ok) throw refusal(await response.json(), sent);
  const warning = response.headers.get("Samara-Warning");
  if (warning) warn?.(warning);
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
async function* lines(method, path, body, signal) {
  const sent = token, response = await send(method, path, body, signal);
  if (!response.ok || !response.body) throw refusal(await response.json(), sent);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const texts = (rest + chunk.value).split("\n");
    rest = texts.pop() ?? "";
    for (const text of texts) {
      const line = /** @type {T} */ (JSON.parse(text));
      if (line.error) throw refusal(line.error, sent);
      yield line;
    }
  }
}

/**
 * Yields the lines of a stream that has no end. It throws once the stream is closed, silent or stopped.
 * @template {{error?: Api.Error}} T
 * @param {string} path
 * @param {number} maxSilence in milliseconds
 * @param {AbortSignal} stop
 * @returns {AsyncGenerator<T>}
 */
export async function* liveLines(path, maxSilence, stop) {
  const silence = new AbortController();
  const watch = () => setTimeout(() => silence.abort(new Error("it is silent")), maxSilence);
  let timer = watch();
  try {
    for await (const line of lines("GET", path, undefined, AbortSignal.any([stop, silence.signal]))) {
      clearTimeout(timer);
      timer = watch();
      yield /** @type {T} */ (line);
    }
  } finally {
    clearTimeout(timer);
  }
  throw new Error("it has closed the connection");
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
 * Returns the answer to a request, which is made up to five times, a second apart, while the controller is busy.
 * @template T
 * @param {() => Promise<T>} request
 * @param {() => boolean} isWanted whether somebody still waits for the answer
 * @returns {Promise<T>}
 */
export async function whileBusy(request, isWanted = () => true) {
  for (let attempts = 5; ; attempts--) {
    try {
      return await request();
    } catch (error) {
      if (!(error instanceof Refusal) || error.code !== "busy" || attempts === 1) throw error;
      await sleep(1000);
      if (!isWanted()) throw error;
    }
  }
}

/**
 * Returns the answer to a step of a login. A refusal does not end the present session.
 * @template T
 * @param {string} path
 * @param {unknown} body
 * @returns {Promise<T>}
 */
export function loginStep(path, body) {
  return whileBusy(async () => {
    const response = await send("POST", path, body, AbortSignal.timeout(timeout));
    if (!response.ok) throw new Refusal(await response.json());
    return response.json();
  });
}

/** In local storage, from a logout or a refused login until the next login. */
const doubtKey = "samara-doubt";

/** Notes that another person may be at this browser, or another account may be wanted. */
export function doubtPerson() {
  localStorage.setItem(doubtKey, "1");
}

/** Reports whether the provider of single sign-on should ask who logs in, although it may know the browser. */
export function isPersonInDoubt() {
  return localStorage.getItem(doubtKey) !== null;
}

/** @param {Api.Login} login */
export function startSession(login) {
  localStorage.removeItem(doubtKey);
  useToken(login.token);
  localStorage.setItem(tokenKey, token);
}

/**
 * Starts the session of a link.
 * @param {string} ticket
 */
export async function logIn(ticket) {
  startSession(await loginStep("/v1/session", { ticket }));
}

/** Ends the session. The browser forgets it at once, also if the controller is down. */
export async function logOut() {
  const ended = send("DELETE", "/v1/session", undefined, AbortSignal.timeout(timeout));
  dropToken("You have logged out.");
  doubtPerson();
  if (!await ended.then((response) => response.ok, () => false) && !token) {
    dropToken("This tab has logged out, but the controller does not answer. Other tabs may go on with the session.");
  }
}
