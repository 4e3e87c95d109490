// What the page knows of the cluster: the stream of the overview, and the answers to the requests of the present view.

import { Refusal, call, explain, liveLines, loggedOut, withQuery } from "./api.js";
import { redraw } from "./dom.js";
import { sleep } from "./lifetime.js";

/** @typedef {Omit<Api.Group, "nodes">} Cell */

/** The controller sends a line each second. Milliseconds without one: */
const staleAfter = 8000;
const reconnectAfter = 15_000;

const retryDelay = 2000;

/** How long rates are kept, in milliseconds. */
const ratesSpan = 180_000;

/** The cluster, as the lines of the overview describe it. */
export class Cluster {
  /** The latest value of each part. @type {Partial<Api.OverviewLine>} */
  parts = {};
  /** @type {Map<string, Cell>} */
  cells = new Map();
  /** Bytes per second at each of the last lines. @type {{at: number, nodes: number, controllers: number}[]} */
  rates = [];

  /** @param {Api.OverviewLine} line */
  apply({ cells, ...parts }) {
    Object.assign(this.parts, parts);
    if (parts.racks && this.cells.size > 0) {
      const names = new Set(parts.racks.flatMap((rack) => rack.nodes ?? []));
      this.cells = new Map([...this.cells].filter(([name]) => names.has(name)));
    }
    for (const { nodes, ...cell } of cells ?? []) {
      nodes?.forEach((name) => this.cells.set(name, cell));
    }
    const rate = { at: this.now, nodes: 0, controllers: 0 };
    for (const download of this.parts.downloads ?? []) {
      rate.nodes += download.rate;
      rate.controllers += download.controller_rate;
    }
    this.rates = [...this.rates.filter(({ at }) => at < rate.at && rate.at - at <= ratesSpan), rate];
  }

  /** The controller's time at the last line, in milliseconds. The browser's clock may be wrong. */
  get now() {
    return Date.parse(this.parts.time ?? "");
  }

  /**
   * Counts the nodes of the selection by a property of their cells.
   * @template K
   * @param {(cell: Cell) => K} property
   */
  count(property) {
    /** @type {Map<K, number>} */
    const counts = new Map();
    this.cells.forEach((cell) => {
      const key = property(cell);
      if (!cell.excluded) counts.set(key, (counts.get(key) ?? 0) + 1);
    });
    return counts;
  }
}

export const cluster = new Cluster();

export const stream = {
  /** @type {string | undefined} */
  select: undefined,
  /** When the last line came. */
  heard: performance.now(),
  /** Why it has ended; undefined while it runs. @type {unknown} */
  error: undefined,
  stop: new AbortController(),
};

/** Reports whether what the page shows may be out of date. */
export function isStale() {
  return stream.error !== undefined || performance.now() - stream.heard > staleAfter;
}

/** Reports whether the controller has not answered at all for a while. */
export function isLost() {
  return stream.error !== undefined && !(stream.error instanceof Refusal) &&
    performance.now() - stream.heard > 2 * retryDelay;
}

/**
 * Keeps the cluster up to date, in place of any earlier call, until the session ends.
 * @param {string} select
 */
export async function follow(select) {
  stream.stop.abort();
  const { signal } = Object.assign(stream, { select, stop: new AbortController() }).stop;
  cluster.parts.selection = undefined;
  while (!signal.aborted && !loggedOut) {
    const error = await read(withQuery("/v1/overview", { select }), signal).catch((error) => error);
    if (signal.aborted) return;
    stream.error = error;
    redraw();
    await sleep(retryDelay);
  }
}

/**
 * @param {string} path
 * @param {AbortSignal} stop
 */
async function read(path, stop) {
  for await (const line of liveLines(path, reconnectAfter, stop)) {
    cluster.apply(/** @type {Api.OverviewLine} */ (line));
    Object.assign(stream, { heard: performance.now(), error: undefined });
    redraw();
  }
}

/**
 * @template T
 * @typedef {{value?: T, error?: string}} Loaded Neither is set before the first answer.
 */

/** @type {Map<string, Loaded<unknown> & {asked: number, revision?: number, busy?: boolean, used?: boolean}>} */
const answers = new Map();

/**
 * Returns the latest answer to a GET request. It asks again if that is older than maxAge or than the cluster's state.
 * @template T
 * @param {string} path
 * @param {number} maxAge in milliseconds
 * @param {Record<string, string | number | undefined>} [query]
 * @param {{costly?: boolean}} [kind] a costly request is repeated only after maxAge, however often the state changes
 * @returns {Loaded<T>}
 */
export function load(path, maxAge, query = {}, { costly = false } = {}) {
  // The replica that sends the overview answers, also without a quorum.
  path = withQuery(path, { ...query, consistency: "stale" });
  const answer = answers.get(path) ?? { asked: -Infinity, revision: -1 };
  answers.set(path, Object.assign(answer, { used: true }));
  const revision = costly ? undefined : cluster.parts.summary?.revision;
  answer.revision ??= revision; // a request that has come before the overview is not repeated for it
  const old = performance.now() - answer.asked > (answer.error ? Math.min(maxAge, staleAfter) : maxAge);
  if ((old || answer.revision !== revision) && !answer.busy && !isStale()) {
    Object.assign(answer, { busy: true, revision, asked: performance.now() });
    call("GET", path)
      .then((value) => ({ value, error: undefined }), (error) => ({ error: explain(error) }))
      .then((outcome) => Object.assign(answer, outcome, { busy: false }))
      .then(redraw);
  }
  return /** @type {Loaded<T>} */ (answer);
}

/** Forgets the answers that load has not returned since the last call. */
export function forgetUnused() {
  for (const [path, answer] of answers) {
    if (answer.used) answer.used = false;
    else answers.delete(path);
  }
}

/** @returns {Loaded<Api.SessionView>} */
export function session() {
  return load("/v1/session", 30_000);
}

/** Returns the selection of nodes that the user is limited to, or "" if they see the whole cluster. */
export function limit() {
  return session().value?.rights.nodes ?? "";
}

/**
 * Reports whether to offer what needs a right. The controller checks each request itself.
 * @param {Exclude<keyof Api.Rights, "nodes">} right
 */
export function may(right) {
  return session().value?.rights[right] ?? false;
}
