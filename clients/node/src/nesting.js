// Tells whether a call is inside other work. A stopping server waits for that work, so it must still grant the inner lock.

"use strict";

/** @import * as api from "./api.js" */
const { AsyncLocalStorage } = require("./builtins.js").asyncHooks;

/** @typedef {{stream: string, url?: string}} Target */

/** @type {import("node:async_hooks").AsyncLocalStorage<(Target & {leadership: api.Leadership})[]>} */
const outer = new AsyncLocalStorage();

/** The locks of the work that the caller is inside. A timer that has outlived the work has none. */
const holds = () => (outer.getStore() ?? []).filter((hold) => hold.leadership.remaining());

const isNested = () => holds().length > 0;

/** @type {(target: Target) => boolean} */
const isInside = ({ stream, url }) => holds().some((hold) => hold.stream === stream && hold.url === url);

/** @type {(leadership: api.Leadership) => boolean} */
const isInsideWorkOf = (leadership) => holds().some((hold) => hold.leadership === leadership);

/**
 * Wraps the work, so that the functions above know when they are called inside it.
 * @template T
 * @template {api.Leadership} L
 * @param {Target} target
 * @param {(leadership: L) => T | PromiseLike<T>} work
 * @returns {(leadership: L) => Promise<T>}
 */
const tracked = (target, work) => async (leadership) => outer.run([...holds(), { ...target, leadership }], work, leadership);

module.exports = { isInside, isInsideWorkOf, isNested, tracked };
