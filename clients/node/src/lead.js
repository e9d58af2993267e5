// Waits for a lock, and asks again while the server is away.

"use strict";

/** @import * as api from "./api.js" */
/** @import { Term } from "./leadership.js" */
/** @import { Options } from "./options.js" */
/** @import { Kind } from "./server.js" */
const { Leadership } = require("./leadership.js");
const { isNested } = require("./nesting.js");
const { checkOptions } = require("./options.js");
const { Reports } = require("./reports.js");
const { LockError, Server } = require("./server.js");
const { onAbort, pause } = require("./signals.js");

const RETRY_PAUSE_MS = 1000;
// The server sends a line at least every 5 s. After this time without one, a standby connects again.
const SILENCE_MS = 15000;
// A job waits at least this long for the first line, however short its minimum hold is.
const SHORTEST_SILENCE_MS = 2000;
// After a shutdown, a job still reads a grant that is on its way. It must hand that back, or its minimum hold would skip the run.
const LAST_LINE_MS = 1000;
// A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
const PASSING = [409, 502, 503, 504];

/** @type {typeof api.lead} */
async function lead(stream, options) {
  return compete(stream, checkOptions("lead", options));
}

/**
 * @param {string} stream
 * @param {Options} options
 * @param {Kind} [kind]
 */
async function compete(stream, { ttlMs, url, signal, watchdogMs, waitMs, minHoldMs }, kind) {
  const deadline = performance.now() + (waitMs ?? Infinity);
  const timeLeft = () => Math.max(0, Math.ceil(deadline - performance.now()));
  const announced = kind && isNested() ? "nested" : kind;
  // A server that stood still could grant a job after the hold of another replica's run, and the job would run twice.
  const isDueOnce = waitMs === 0 && minHoldMs;
  const firstLineMs = isDueOnce ? Math.min(Math.max(minHoldMs / 2, SHORTEST_SILENCE_MS), SILENCE_MS) : SILENCE_MS;
  let reported;
  for (;;) {
    signal?.throwIfAborted();
    const server = new Server(url, stream, announced);
    const connection = new AbortController();
    const close = () => connection.abort();
    const giveUp = () => connection.abort(new Error("the server does not answer, or the event loop was blocked"));
    let silence = setTimeout(giveUp, firstLineMs);
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let closing;
    const ignoreSignal = onAbort(signal, isDueOnce ? () => (closing = setTimeout(close, LAST_LINE_MS)) : close);
    /** @type {(reason: string) => string} */
    const cannotLead = (reason) => `cannot lead ${JSON.stringify(stream)} through ${server.url}: ${reason}`;
    /** @type {(reason: string) => void} */
    const warn = (reason) => process.emitWarning(`${cannotLead(reason)}. Trying again`, "Leasewarden");
    let isOutage = false;
    try {
      const body = { wait_ms: waitMs && timeLeft(), watchdog_ms: watchdogMs, min_hold_ms: minHoldMs, ttl_ms: ttlMs };
      const terms = readTerms(server, body, connection.signal, (detail) => {
        clearTimeout(silence);
        silence = setTimeout(giveUp, SILENCE_MS);
        // Once for each outage of the store. The detail may have times, and so differ in each line.
        if (detail && !isOutage) warn(detail);
        isOutage = Boolean(detail);
      });
      let { value: term } = await terms.next();
      while (term.until <= performance.now()) term = (await terms.next()).value;
      connection.signal.throwIfAborted();
      if (!term.stopping) {
        // From now on, only the leadership closes the connection, after it has sent an outcome.
        clearTimeout(silence);
        ignoreSignal();
        const reports = new Reports(url, stream, term);
        if (signal?.aborted) {
          await reports.decline();
          throw signal.reason;
        }
        const leadership = new Leadership(stream, term, terms, connection, reports, signal, kind);
        await reports.begin(leadership.timeLeft());
        // After the first report, the minimum hold keeps all other replicas from this run, so it must begin despite a shutdown.
        if (minHoldMs ? leadership.timeLeft() : leadership.isUndisturbed()) return leadership;
        await leadership.finish("unknown");
      }
      if (!timeLeft()) throw new LockError({ status: 503, code: "stopping", detail: "asked to stop before the work began" });
      close();
    } catch (error) {
      const cause = connection.signal.reason ?? error;
      const reason = cause.message || cause.code;
      close();
      signal?.throwIfAborted();
      if (error instanceof LockError && !(PASSING.includes(error.status) && timeLeft())) throw error;
      if (!timeLeft()) throw new LockError({ status: 503, code: "unknown", detail: `${cannotLead(reason)}. Is \`leasewarden serve\` running?` });
      if (reason !== reported) warn(reason);
      reported = reason;
    } finally {
      clearTimeout(silence);
      clearTimeout(closing);
      ignoreSignal();
    }
    await pause(Math.min(RETRY_PAUSE_MS, timeLeft()), signal);
  }
}

/**
 * @param {Server} server
 * @param {object} options
 * @param {AbortSignal} signal closes the connection
 * @param {(detail?: string) => void} onWaiting
 * @returns {AsyncGenerator<Term, never>}
 */
async function* readTerms(server, options, signal, onWaiting) {
  let asked = performance.now();
  let rest = "";
  // Nothing is sent while the caller blocks the event loop. If that time counted, each term would be shorter by as much.
  const reply = await server.post("lead", options, signal, () => (asked = performance.now()));
  for await (const part of reply.setEncoding("utf8").iterator({ destroyOnReturn: false })) {
    const lines = (rest + part).split("\n");
    rest = lines.pop() ?? "";
    for (const json of lines) {
      const line = server.parse(json, ["event"]);
      if (line.event === "ended") throw new LockError(line);
      if (line.event === "waiting") onWaiting(line.detail);
      if (line.event === "leading" || line.event === "stopping") {
        // We may read this line late, so count the time from the request.
        asked = Math.min(asked, performance.now() - line.sent_ms);
        const { token, instance, progress_ms: progressMs } = line;
        yield { token, until: asked + line.sent_ms + line.valid_ms, stopping: line.event === "stopping", instance, progressMs };
      }
    }
  }
  throw new Error("the connection has ended");
}

module.exports = { RETRY_PAUSE_MS, compete, lead };
