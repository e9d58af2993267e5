// Reads what the work has thrown. That may be any value, even one whose getters throw, which must not hide the failure.

"use strict";

const { inspect } = require("./builtins.js").util;

/**
 * @template T
 * @param {() => T} read
 * @param {T} fallback
 */
function attempt(read, fallback) {
  try {
    return read();
  } catch {
    return fallback;
  }
}

/**
 * In Jest, the errors of Node.js itself belong to another class `Error`.
 * @param {unknown} value
 * @returns {value is Error}
 */
const isError = (value) => value instanceof Error || Error.isError(value);

/**
 * Whether one of these signals has caused the error.
 * @param {unknown} error
 * @param {(AbortSignal | undefined)[]} signals
 */
function isAbortOf(error, signals) {
  // fetch throws a signal's reason, and the modules of Node.js throw an error that has it as its cause.
  const cause = attempt(() => (isError(error) ? error.cause : error), error);
  return signals.some((signal) => signal?.aborted && [error, cause].includes(signal.reason));
}

/** @param {unknown} error its text may have the user's data, so that is never sent */
function typeOf(error) {
  const name = attempt(() => isError(error) && ((error.name === "Error" && error.constructor.name) || error.name), false);
  return name && typeof name === "string" ? name : `threw a value of type ${typeof error}`;
}

/** @param {unknown} error */
const describe = (error) => attempt(() => inspect(error), typeOf(error));

module.exports = { attempt, describe, isAbortOf, typeOf };
