// Tells whether a call is inside other work. A stopping server waits for that work, so it must still grant the inner lock.

"use strict";

/** @import * as api from "./api.js" */
const { AsyncLocalStorage } = require("./builtins.js").asyncHooks;

/** @type {import("node:async_hooks").AsyncLocalStorage<api.Leadership>} */
const outer = new AsyncLocalStorage();
let running = 0;

/** @returns {boolean} false in a timer that has outlived the work */
const isNested = () => Boolean(outer.getStore()?.remaining());

/**
 * Wraps the work, so that `isNested` is true inside it.
 * @template T
 * @param {(leadership: api.Leadership) => T | PromiseLike<T>} work
 * @returns {(leadership: api.Leadership) => Promise<T>}
 */
const tracked = (work) => async (leadership) => {
  running += 1;
  try {
    return await outer.run(leadership, work, leadership);
  } finally {
    running -= 1;
    // Before Node.js 24, an enabled storage slows down every promise of the program.
    if (!running) outer.disable();
  }
};

/** Tracking a service would slow down every promise for good. @type {Set<api.Leadership>} */
const services = new Set();

/** @param {api.Leadership} leadership */
function noteService(leadership) {
  services.add(leadership);
  leadership.lost.addEventListener("abort", () => services.delete(leadership));
}

/** @returns {boolean} whether a service was asked to stop, and still runs. Any lock may then be one that it needs to finish */
const isServiceFinishing = () => [...services].some((service) => service.stopping.aborted);

module.exports = { isNested, isServiceFinishing, noteService, tracked };
