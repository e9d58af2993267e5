// Listens to the caller's AbortSignal. All calls share one listener, because Node.js warns of a leak if a signal has more than ten.

"use strict";

const { events } = require("./builtins.js");
const { attempt } = require("./errors.js");

/** @type {WeakMap<AbortSignal, {actions: Set<() => void>, listener: () => void}>} */
const shared = new WeakMap();

/**
 * Calls `action` when `signal` is aborted from now on. Returns a function that undoes this.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} action
 * @returns {() => void}
 */
function onAbort(signal, action) {
  if (!signal) return () => {};
  const { actions, listener } = shared.get(signal) ?? share(signal);
  if (!actions.size) signal.addEventListener("abort", listener);
  actions.add(action);
  return () => {
    if (actions.delete(action) && !actions.size) signal.removeEventListener("abort", listener);
  };
}

/** @param {AbortSignal} signal */
function share(signal) {
  /** @type {Set<() => void>} */
  const actions = new Set();
  const entry = { actions, listener: () => actions.forEach((action) => action()) };
  shared.set(signal, entry);
  return entry;
}

/**
 * Ends early if `signal` is aborted.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
function pause(ms, signal) {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const timer = setTimeout(end, ms);
    const ignore = onAbort(signal, end);
    function end() {
      clearTimeout(timer);
      ignore();
      resolve();
    }
  });
}

/** An AbortController whose signal is made on demand. Most work under a plain lock uses none, and each abort creates a costly error. */
class LazyController {
  aborted = false;
  /** @type {AbortController | undefined} */
  #controller;

  get signal() {
    if (!this.#controller) {
      const { signal } = (this.#controller = new AbortController());
      // The work may pass it to any number of calls. Node.js refuses the signals of jsdom, which have no limit.
      attempt(() => events.setMaxListeners(0, signal), undefined);
      if (this.aborted) this.#controller.abort();
    }
    return this.#controller.signal;
  }

  abort() {
    if (this.aborted) return;
    this.aborted = true;
    this.#controller?.abort();
  }
}

module.exports = { LazyController, onAbort, pause };
