// Runs a function as the leader: once, as a scheduled job, or again and again.

"use strict";

/** @import * as api from "./api.js" */
/** @import { Leadership } from "./leadership.js" */
const { describe, isAbortOf } = require("./errors.js");
const { RETRY_PAUSE_MS, compete } = require("./lead.js");
const { isInside, tracked } = require("./nesting.js");
const { checkOptions, checkWork, warnOnce } = require("./options.js");
const { completed } = require("./results.js");
const { LockError, Server } = require("./server.js");
const { pause } = require("./signals.js");

const LONGEST_PAUSE_MS = 60000;
// A plain lock logs a wait that is longer.
const QUIET_WAIT_MS = 2000;
// A service that returns sooner has probably only started its work.
const AT_ONCE_MS = 1000;
const KEEP_WORKING =
  "If it has started a scheduler or a timer, wait for leadership.stopping, and stop that before you return. " +
  "If it handles one batch, repeat that while leadership.isValid(). For a scheduled job, use runJob";

/** @type {typeof api.leadOnce} */
async function leadOnce(stream, work, given) {
  checkWork(work);
  const options = checkOptions("leadOnce", given);
  return perform(await compete(stream, options), completed(stream, options.ttlMs, work));
}

/** @type {typeof api.withLock} */
async function withLock(name, work, given) {
  checkWork(work);
  const options = checkOptions("withLock", given);
  const lock = `the lock ${JSON.stringify(name)}`;
  const target = { stream: name, url: options.url };
  // A nested call is not refused, because the holder may have only started it, and may end without awaiting it.
  const nested = " inside work that holds it. It is not reentrant, so that work must not await this call";
  const notice = setTimeout(() => process.emitWarning(`waiting for ${lock}${isInside(target) ? nested : ""}`, "Leasewarden"), QUIET_WAIT_MS);
  const leadership = await compete(name, options, "lock").finally(() => clearTimeout(notice));
  try {
    // Checked before our own release, because the work may have released the lock too.
    const watched = async () => ({ result: await completed(name, options.ttlMs, work)(leadership), isComplete: leadership.isUndisturbed() });
    const { result, isComplete } = await perform(leadership, tracked(target, watched));
    if (isComplete) return result;
  } catch (error) {
    if (!leadership.isAbort(error)) throw error;
  }
  const cause = leadership.ending ? { failed: "after a failure", returned: "by its work" }[leadership.ending] : "after a request to stop";
  const event = leadership.wasLost ? "was lost" : `was released ${cause}`;
  const detail = `${lock} ${event}, so its work may be unfinished. Check that before you repeat it`;
  throw new LockError({ status: 409, code: "interrupted", detail });
}

/** @type {typeof api.runJob} */
async function runJob(stream, work, given) {
  checkWork(work);
  const options = { ...checkOptions("runJob", given), waitMs: 0 };
  let leadership;
  try {
    leadership = await compete(stream, options, "job");
    await perform(leadership, tracked({ stream, url: options.url }, completed(stream, options.ttlMs, work)));
  } catch (error) {
    const isHeld = !leadership && error instanceof LockError && error.code === "held";
    if (!isHeld && !isAbort(error, options.signal, leadership)) throw error;
  }
  if (!leadership) return false;
  if (leadership.ending && !leadership.wasLost) return true;
  const event = leadership.wasLost ? "has lost its lock" : "was stopped";
  const detail = `the job ${JSON.stringify(stream)} ${event}, so it may be unfinished. Check that before you let it run again`;
  throw new LockError({ status: 409, code: "interrupted", detail });
}

/** @type {typeof api.leadUntilShutdown} */
async function leadUntilShutdown(stream, work, given) {
  checkWork(work);
  const options = checkOptions("leadUntilShutdown", given);
  const { signal, restart } = options;
  new Server(options.url, stream); // throws for a wrong name or address
  const name = JSON.stringify(stream);
  const turn = completed(stream, options.ttlMs, work);
  let nextTurn = options.minHoldMs ? turn : refusingEarlyReturn(name, turn);
  let backoffMs = 0;
  while (!signal?.aborted) {
    let leadership, begun, failure;
    try {
      leadership = await compete(stream, options);
      begun = performance.now();
      await perform(leadership, nextTurn).finally(() => (nextTurn = turn));
    } catch (error) {
      if (!isAbort(error, signal, leadership)) failure = { error };
    }
    const hasFailed = failure !== undefined || leadership?.ending === "failed";
    if (!hasFailed || (begun !== undefined && performance.now() - begun >= options.ttlMs)) backoffMs = 0;
    if (hasFailed) backoffMs = Math.min(backoffMs * 2 || RETRY_PAUSE_MS, LONGEST_PAUSE_MS);
    // So that replicas that fail together do not retry together.
    const pauseMs = hasFailed && restart ? backoffMs * (1 - Math.random() / 2) : RETRY_PAUSE_MS;
    if (failure) {
      const event = leadership ? `the work of ${name} has failed` : `cannot lead ${name}`;
      const isMistake = leadership ? leadership.isRefused : failure.error instanceof LockError && failure.error.status === 400;
      if (!restart || isMistake) {
        // A server with a handler for unhandled rejections would go on in silence.
        const advice = leadership && !isMistake ? ". To compete again after a failure, pass restart: true" : "";
        process.emitWarning(`${event}, so this process no longer competes${advice}`, "Leasewarden");
        await pause(0); // the warning is printed later, and the error may end the process
        throw failure.error;
      }
      const next = signal?.aborted ? " during the shutdown" : `. Competing again in ${(pauseMs / 1000).toFixed(1)} s at the earliest`;
      process.emitWarning(event + next, { type: "Leasewarden", detail: describe(failure.error) });
    } else if (leadership?.ending === "returned" && !options.minHoldMs) {
      warnOnce(`the work of ${name} has returned while this process leads, so each replica will run it in turn. ${KEEP_WORKING}`);
    }
    // Work that ends by itself must not flood the store.
    if (failure || leadership?.ending) await pause(pauseMs, signal);
  }
}

/**
 * Wraps the first turn of a service. Other work may be right to return, such as a consumer whose broker has disconnected.
 * @param {string} name
 * @param {(leadership: Leadership) => Promise<void>} work
 * @returns {(leadership: Leadership) => Promise<void>}
 */
const refusingEarlyReturn = (name, work) => async (leadership) => {
  const begun = performance.now();
  await work(leadership);
  if (performance.now() - begun < AT_ONCE_MS && !leadership.hasAsked && leadership.isUndisturbed()) {
    throw leadership.refuse(`the work of ${name} has returned at once, which releases the lock. ${KEEP_WORKING}`);
  }
};

/**
 * Awaits the work, and releases the lock with its outcome.
 * @template T
 * @param {Leadership} leadership
 * @param {(leadership: Leadership) => Promise<T> | T} work
 */
async function perform(leadership, work) {
  try {
    return await work(leadership);
  } catch (error) {
    leadership.noteError(error);
    throw error;
  } finally {
    await leadership.finish("finished");
  }
}

/**
 * @param {unknown} error
 * @param {AbortSignal} [signal]
 * @param {Leadership} [leadership]
 */
const isAbort = (error, signal, leadership) => (leadership ? leadership.isAbort(error) : isAbortOf(error, [signal]));

module.exports = { leadOnce, leadUntilShutdown, runJob, withLock };
