// Keeps the lock for work that goes on after its function has returned, or refuses a result that would run without the lock.

"use strict";

/** @import { Leadership } from "./leadership.js" */
const { childProcess, util } = require("./builtins.js");
const { attempt } = require("./errors.js");
const { LONGEST_TIMER_MS } = require("./reports.js");

/** @type {(value: unknown) => boolean} */
const isThenable = (value) => attempt(() => typeof Object(value).then === "function", false);

/** @type {(value: unknown) => boolean} */
const stillRuns = (value) => attempt(() => value instanceof childProcess.ChildProcess && value.exitCode === null && !value.signalCode, false);

/**
 * Wraps the work, so that it ends only when its result is complete.
 * @template T
 * @param {string} stream
 * @param {number} ttlMs
 * @param {(leadership: Leadership) => Promise<T> | T} work
 * @returns {(leadership: Leadership) => Promise<T>}
 */
const completed = (stream, ttlMs, work) => async (leadership) => {
  const result = await work(leadership);
  if (typeof result !== "object") return result;
  const lock = `the lock ${JSON.stringify(stream)}`;
  if (util.types.isGeneratorObject(result)) {
    throw leadership.refuse(`${lock} cannot cover the generator that its work returns. Iterate over it before you return`);
  }
  if ([result].flat().some(stillRuns)) {
    throw leadership.refuse(`${lock} cannot cover the process that its work returns. Wait for it before you return`);
  }
  if (!Array.isArray(result) || !result.some(isThenable)) return result;
  // A query builder runs again at each `then`, so the caller gets the promise of this run instead.
  const items = result.map((item) => (isThenable(item) ? Promise.resolve(item) : item));
  const text = `${lock} is still held for the promises that its work has returned. It is released when they have settled`;
  const notice = setTimeout(() => process.emitWarning(text, "Leasewarden"), Math.min(ttlMs, LONGEST_TIMER_MS));
  await settle(items, leadership).finally(() => clearTimeout(notice));
  return /** @type {T} */ (items);
};

/**
 * Waits until all promises have settled or the lock is lost, and then throws the first error.
 * @param {unknown[]} promises
 * @param {Leadership} leadership
 */
async function settle(promises, leadership) {
  /** @type {unknown[]} */
  const errors = [];
  /** @param {unknown} error */
  const note = (error) => {
    errors.push(error);
    // This asks the others to stop. Otherwise the loops of a service would go on, and hide the error for ever.
    leadership.noteError(error);
  };
  await Promise.race([Promise.all(promises.map((promise) => Promise.resolve(promise).catch(note))), leadership.ended]);
  if (errors.length) throw errors[0];
}

module.exports = { completed };
