// Listens to the caller's AbortSignal. All calls share one listener, because Node.js warns of a leak if a signal has more than ten.

"use strict";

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

module.exports = { onAbort, pause };
