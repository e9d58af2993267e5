// Locks that you renew yourself.

/** @import * as api from "./api.js" */
import { text } from "node:stream/consumers";
import { Server, withDefaults } from "./server.js";

// The server answers within a minute, even if its store does not.
const TIMEOUT_MS = 65000;

/** @type {(action: string) => typeof api.acquire} */
const hold = (action) => async (stream, instance, options) => {
  const { ttlMs, url } = withDefaults(options);
  const server = new Server(url, stream);
  const sent = performance.now(); // count the time from before the request
  const reply = await server.post(action, { instance, ttl_ms: ttlMs }, AbortSignal.timeout(TIMEOUT_MS));
  const { token, valid_ms } = server.parse(await text(reply), ["token", "valid_ms"]);
  return { token, until: sent + valid_ms };
};

export const acquire = hold("acquire");

/** @type {typeof api.renew} */
export const renew = hold("renew");

/** @type {typeof api.release} */
export async function release(stream, instance, options) {
  await text(await new Server(options?.url, stream).post("release", { instance }, AbortSignal.timeout(TIMEOUT_MS)));
}
