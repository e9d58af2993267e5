// Checks the arguments of a call before anything waits. Otherwise a standby would hide a mistake until it leads.

"use strict";

/** @import * as api from "./api.js" */
const { inspect } = require("./builtins.js").util;

/** @typedef {api.LeadOnceOptions & api.LoopOptions & {ttlMs: number}} Options */

// A shorter TTL ends before its renewal arrives, and a shorter minimum hold before the other replicas have fired.
const SHORTEST_MS = 500;
const LOCK = ["url", "ttlMs"];
const LEAD = [...LOCK, "signal", "watchdogMs", "minHoldMs"];
const NAMES = {
  release: ["url"],
  acquire: LOCK,
  renew: LOCK,
  lead: [...LEAD, "waitMs"],
  leadOnce: [...LEAD, "waitMs"],
  leadUntilShutdown: [...LEAD, "restart"],
  runJob: LEAD,
  withLock: [...LOCK, "signal", "watchdogMs", "waitMs"],
};

/** @type {Set<string>} */
const warnings = new Set();

/** @param {string} text a job would repeat it with each run */
function warnOnce(text) {
  if (warnings.has(text)) return;
  if (warnings.size >= 256) warnings.clear();
  warnings.add(text);
  process.emitWarning(text, "Leasewarden");
}

/**
 * @param {keyof typeof NAMES} call
 * @param {Partial<Options> | undefined} given
 * @returns {Options}
 */
function checkOptions(call, given) {
  if (typeof given === "function") throw new TypeError(`the options of ${call} must be an object, but are a function. Did you mean leadOnce?`);
  const options = given ?? {};
  if (typeof options !== "object") throw new TypeError(`the options of ${call} must be an object, such as { ttlMs: 15000 }, but are ${inspect(given)}`);
  if ("aborted" in options) throw new TypeError(`the options of ${call} must be an object, such as { signal }, but are a signal`);
  const known = NAMES[call];
  for (const [name, value] of Object.entries(options)) {
    if (known.includes(name) || value === undefined) continue;
    throw new TypeError(`${call} has no option ${JSON.stringify(name)}. Its options are ${known.join(", ")}`);
  }
  /** @type {Partial<Options>} */
  const { ttlMs = 15000, url, signal, watchdogMs, waitMs, minHoldMs, restart } = Object.fromEntries(
    known.map((name) => [name, Reflect.get(options, name)]),
  );
  if (url && typeof url !== "string") throw new TypeError(`url must be a string, but is of type ${typeof url}`);
  if (signal && typeof signal.addEventListener !== "function") throw new TypeError("signal must be an AbortSignal, such as controller.signal");
  if (restart !== undefined && typeof restart !== "boolean") throw new TypeError(`restart must be true or false, but is ${inspect(restart)}`);
  if (watchdogMs !== undefined && !(Number.isFinite(watchdogMs) && watchdogMs >= 100)) {
    throw new TypeError(`watchdogMs must be a number of at least 100 milliseconds, or undefined, but is ${inspect(watchdogMs)}`);
  }
  if (ttlMs === 0) throw new TypeError("ttlMs must be more than zero. Leave it out for the default of 15000");
  if (call === "runJob" && minHoldMs === undefined) {
    throw new TypeError("runJob needs the option minHoldMs, or each replica runs a short job. Choose about half the time between two runs");
  }
  return {
    url,
    signal,
    restart,
    ttlMs: milliseconds("ttlMs", ttlMs, 1000, SHORTEST_MS),
    watchdogMs: watchdogMs === undefined ? undefined : milliseconds("watchdogMs", watchdogMs, 1000),
    waitMs: waitMs === undefined ? undefined : milliseconds("waitMs", waitMs, 100),
    minHoldMs: minHoldMs === undefined ? undefined : milliseconds("minHoldMs", minHoldMs, SHORTEST_MS, SHORTEST_MS),
  };
}

/**
 * @param {string} name
 * @param {number} value
 * @param {number} likely a smaller value probably means seconds
 * @param {number} least a smaller value cannot work, unless it is 0
 */
function milliseconds(name, value, likely, least = 0) {
  // JSON has null for NaN, which the server would take for the default.
  if (!Number.isFinite(value) || value < 0) throw new TypeError(`${name} must be a number of milliseconds, but is ${inspect(value)}`);
  const question = `Did you mean ${name}: ${value * 1000}?`;
  if (value > 0 && value < least) throw new TypeError(`${name} must be at least ${least} milliseconds, but is ${value}. ${question}`);
  if (value > 0 && value < likely) warnOnce(`${name} is in milliseconds, and is only ${value}. ${question}`);
  return Math.round(value);
}

/** @param {unknown} work */
function checkWork(work) {
  if (typeof work !== "function") {
    throw new TypeError(`work must be a function, but is ${inspect(work, { depth: -1 })}. Pass it as the second argument, without calling it`);
  }
  if (/GeneratorFunction/.test(Object.prototype.toString.call(work))) {
    throw new TypeError("work must not be a generator, because that would never run");
  }
}

module.exports = { checkOptions, checkWork, warnOnce };
