// Waits for a lock, and asks again while the server is away.

"use strict";

/** @import * as api from "./api.js" */
/** @import { Term } from "./leadership.js" */
/** @import { Options } from "./options.js" */
/** @import { Kind } from "./server.js" */
const { Exchange } = require("./exchange.js");
const { DEADLINE_MS, reportAtExit } = require("./exit.js");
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
    const server = new Server(url, stream);
    const body = JSON.stringify({ wait_ms: waitMs && timeLeft(), watchdog_ms: watchdogMs, min_hold_ms: minHoldMs, ttl_ms: ttlMs });
    const connection = new Exchange(server.options("lead", announced), body, kind === "lock");
    const ignoreExit = connection.session ? reportAtExit(server, () => withdrawal(connection)) : () => {};
    const cancel = () => connection.interrupt(new Error("the wait was aborted"));
    const giveUp = () => connection.interrupt(new Error("the server does not answer, or the event loop was blocked"));
    let silence = setTimeout(giveUp, firstLineMs);
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let closing;
    const ignoreSignal = onAbort(signal, isDueOnce ? () => (closing = setTimeout(cancel, LAST_LINE_MS)) : cancel);
    /** @type {(reason: string) => string} */
    const cannotLead = (reason) => `cannot lead ${JSON.stringify(stream)} through ${server.url}: ${reason}`;
    /** @type {(reason: string) => void} */
    const warn = (reason) => process.emitWarning(`${cannotLead(reason)}. Trying again`, "Leasewarden");
    let isOutage = false;
    let isLeading = false;
    try {
      const terms = readTerms(server, connection, (detail) => {
        clearTimeout(silence);
        silence = setTimeout(giveUp, SILENCE_MS);
        // Once for each outage of the store. The detail may have times, and so differ in each line.
        if (detail && !isOutage) warn(detail);
        isOutage = Boolean(detail);
      });
      let { value: term } = await terms.next();
      while (term && term.until <= performance.now()) term = (await terms.next()).value;
      if (!term || connection.error) throw connection.error ?? new Error("the connection has ended");
      if (!term.stopping) {
        // From now on, only the leadership closes the connection, after it has sent an outcome.
        clearTimeout(silence);
        ignoreSignal();
        const reports = new Reports(server, term);
        if (signal?.aborted) {
          await reports.decline();
          throw signal.reason;
        }
        const leadership = new Leadership(stream, term, terms, connection, reports, signal, kind);
        const begun = reports.begin(leadership.timeLeft(), term.isSession);
        ignoreExit();
        await begun;
        // After the first report, the minimum hold keeps all other replicas from this run, so it must begin despite a shutdown.
        isLeading = minHoldMs ? leadership.timeLeft() > 0 : leadership.isUndisturbed();
        if (isLeading) return leadership;
        await leadership.finish("unknown");
      }
      if (!timeLeft()) throw new LockError({ status: 503, code: "stopping", detail: "asked to stop before the work began" });
    } catch (error) {
      signal?.throwIfAborted();
      const { message, code } = /** @type {NodeJS.ErrnoException} */ (error);
      const reason = message || String(code);
      if (error instanceof LockError && !(PASSING.includes(error.status) && timeLeft())) throw error;
      if (!timeLeft()) throw new LockError({ status: 503, code: "unknown", detail: `${cannotLead(reason)}. Is \`leasewarden serve\` running?` });
      if (reason !== reported) warn(reason);
      reported = reason;
    } finally {
      clearTimeout(silence);
      clearTimeout(closing);
      ignoreSignal();
      if (!isLeading) void hangUp(server, connection).then(ignoreExit);
    }
    await pause(Math.min(RETRY_PAUSE_MS, timeLeft()), signal);
  }
}

/**
 * The grant of a session may be on its way. Without this outcome, the server would take the close for a crash.
 * @param {Exchange} connection
 */
const withdrawal = ({ session, isOpen }) => (session && isOpen ? { instance: session, outcome: "stopped" } : undefined);

/**
 * Ends a request that has led to no work. It never rejects.
 * @param {Server} server
 * @param {Exchange} connection
 */
async function hangUp(server, connection) {
  const body = withdrawal(connection);
  if (body) await server.post("outcome", body, DEADLINE_MS).catch(() => {});
  connection.close();
}

/**
 * @param {Server} server
 * @param {Exchange} connection
 * @param {(detail?: string) => void} onWaiting
 * @returns {AsyncGenerator<Term, void>}
 */
async function* readTerms(server, connection, onWaiting) {
  let asked = Infinity;
  let rest = "";
  for (let part; (part = await server.read(connection)); ) {
    const lines = (rest + part).split("\n");
    rest = lines.pop() ?? "";
    for (const json of lines) {
      const line = server.parse(json, ["event"]);
      if (line.event === "ended") {
        connection.isOpen = false;
        throw new LockError(line);
      }
      if (line.event === "waiting") onWaiting(line.detail);
      if (line.event === "leading" || line.event === "stopping") {
        // We may read this line late, so count the time from the request.
        asked = Math.min(asked, connection.asked, performance.now() - line.sent_ms);
        const { token, instance, progress_ms: progressMs } = line;
        const until = asked + line.sent_ms + line.valid_ms;
        yield { token, until, stopping: line.event === "stopping", isSession: line.session === true, instance, progressMs };
      }
    }
  }
}

module.exports = { RETRY_PAUSE_MS, compete, lead };
