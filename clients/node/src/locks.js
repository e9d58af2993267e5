// Locks that you renew yourself.

"use strict";

/** @import * as api from "./api.js" */
const { checkOptions } = require("./options.js");
const { Server } = require("./server.js");

// The server answers within a minute, even if its store does not.
const TIMEOUT_MS = 65000;

/** @type {(action: "acquire" | "renew") => typeof api.acquire} */
const hold = (action) => async (stream, instance, options) => {
  const { ttlMs, url } = checkOptions(action, options);
  const server = new Server(url, stream);
  const sent = performance.now(); // count the time from before the request
  const reply = await server.post(action, { instance, ttl_ms: ttlMs }, TIMEOUT_MS);
  const { token, valid_ms } = server.parse(reply, ["token", "valid_ms"]);
  return { token, until: sent + valid_ms };
};

const acquire = hold("acquire");

/** @type {typeof api.renew} */
const renew = hold("renew");

/** @type {typeof api.release} */
async function release(stream, instance, options) {
  const { url } = checkOptions("release", options);
  await new Server(url, stream).post("release", { instance }, TIMEOUT_MS);
}

module.exports = { acquire, release, renew };
