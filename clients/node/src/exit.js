// Sends outcomes when the process exits. After `process.exit`, nothing asynchronous runs, so another process does that.

"use strict";

/** @import { Server } from "./server.js" */
const { spawnSync } = require("./builtins.js").childProcess;
const { attempt } = require("./errors.js");

/** Gets the exit code, and returns the body for /outcome, if there is one to send. @typedef {(code: number) => object | undefined} LastReport */

/** The limit for each report. */
const DEADLINE_MS = 2000;
// On a busy machine, the start of the process that sends the outcomes may take longer than its requests.
const EXIT_DEADLINE_MS = 10000;
// Sends the requests that it reads from its input, where `ps` cannot see the bearer token.
const SENDER = `
  for (const [options, body] of JSON.parse(require("fs").readFileSync(0, "utf8"))) {
    const limited = { ...options, agent: false, signal: AbortSignal.timeout(${DEADLINE_MS}) };
    require(options.protocol.slice(0, -1)).request(limited, (reply) => reply.resume()).on("error", () => {}).end(JSON.stringify(body));
  }`;

/** @type {Map<LastReport, Server>} */
const pending = new Map();

/**
 * Without this, work that ends with the process would look like a crash. Returns a function that undoes it.
 * @param {Server} server
 * @param {LastReport} report
 * @returns {() => void}
 */
function reportAtExit(server, report) {
  if (!pending.size) process.on("exit", sendAll);
  pending.set(report, server);
  return () => {
    if (pending.delete(report) && !pending.size) process.off("exit", sendAll);
  };
}

/** @param {number} code it must stay the exit code, so this never throws */
function sendAll(code) {
  const requests = [...pending].map(([report, server]) => attempt(() => [server.options("outcome"), report(code)], [])).filter(([, body]) => body);
  if (!requests.length) return;
  const env = { ...process.env, NODE_OPTIONS: "" };
  const input = JSON.stringify(requests);
  attempt(() => spawnSync(process.execPath, ["--eval", SENDER], { input, env, timeout: EXIT_DEADLINE_MS, killSignal: "SIGKILL" }), undefined);
}

module.exports = { DEADLINE_MS, reportAtExit };
