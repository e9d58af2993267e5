// Waits for a lock, and asks again while the server is away.

/** @import * as api from "./api.js" */
/** @import { Term } from "./leadership.js" */
import { setTimeout as sleep } from "node:timers/promises";
import { Leadership } from "./leadership.js";
import { LockError, Server, withDefaults } from "./server.js";

const RETRY_PAUSE_MS = 1000;
// The server sends a line at least every 5 s. After this time without one, a standby connects again.
const SILENCE_MS = 15000;
// A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
const PASSING = [409, 502, 503, 504];

/** @type {typeof api.lead} */
export async function lead(stream, options) {
  const { ttlMs, url, signal } = withDefaults(options);
  let reported;
  for (;;) {
    signal?.throwIfAborted();
    const server = new Server(url, stream);
    const connection = new AbortController();
    const close = () => connection.abort();
    const silence = setTimeout(() => connection.abort(new Error("the server does not answer")), SILENCE_MS);
    signal?.addEventListener("abort", close);
    try {
      const terms = readTerms(server, ttlMs, connection.signal, () => silence.refresh());
      let { value: term } = await terms.next();
      while (term.until <= performance.now()) term = (await terms.next()).value;
      connection.signal.throwIfAborted();
      if (!term.stopping) return new Leadership(stream, term, terms, connection, signal);
      close();
    } catch (error) {
      const cause = connection.signal.reason ?? error;
      const reason = cause.message || cause.code;
      close();
      signal?.throwIfAborted();
      if (error instanceof LockError && !PASSING.includes(error.status)) throw error;
      if (reason !== reported) {
        process.emitWarning(`cannot lead ${JSON.stringify(stream)} through ${server.url}: ${reason}. Trying again`, "Leasewarden");
      }
      reported = reason;
    } finally {
      clearTimeout(silence);
      signal?.removeEventListener("abort", close);
    }
    await pause(signal);
  }
}

/** @type {typeof api.leadUntilShutdown} */
export async function leadUntilShutdown(stream, work, options) {
  const signal = options?.signal;
  while (!signal?.aborted) {
    let leadership;
    let isEarly = false;
    try {
      leadership = await lead(stream, options);
      await work(leadership);
      isEarly = leadership.isValid();
    } catch (error) {
      // fetch throws a signal's reason, and the modules of Node.js throw an error that has it as its cause.
      const causes = [error, error instanceof Error && error.cause];
      const signals = [signal, leadership?.stopping, leadership?.lost];
      if (!signals.some((each) => each?.aborted && causes.includes(each.reason))) throw error;
    } finally {
      leadership?.release();
    }
    // Work that returns at once must not flood the store.
    if (isEarly) await pause(signal);
  }
}

/** @param {AbortSignal} [signal] ends the pause early */
const pause = (signal) => sleep(RETRY_PAUSE_MS, undefined, { signal }).catch(() => {});

/**
 * @param {Server} server
 * @param {number} ttlMs
 * @param {AbortSignal} signal closes the connection
 * @param {() => void} onWaiting
 * @returns {AsyncGenerator<Term, never>}
 */
async function* readTerms(server, ttlMs, signal, onWaiting) {
  let asked = performance.now();
  let rest = "";
  const reply = await server.post("lead", { ttl_ms: ttlMs }, signal);
  for await (const part of reply.setEncoding("utf8").iterator({ destroyOnReturn: false })) {
    const lines = (rest + part).split("\n");
    rest = lines.pop() ?? "";
    for (const json of lines) {
      const line = server.parse(json, ["event"]);
      if (line.event === "ended") throw new LockError(line);
      if (line.event === "waiting") onWaiting();
      if (line.event === "leading" || line.event === "stopping") {
        // We may read this line late, so count the time from the request.
        asked = Math.min(asked, performance.now() - line.sent_ms);
        yield { token: line.token, until: asked + line.sent_ms + line.valid_ms, stopping: line.event === "stopping" };
      }
    }
  }
  throw new Error("the connection has ended");
}
