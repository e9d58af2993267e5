// Waits for a lock, and asks again while the server is away.

/** @import * as api from "./api.js" */
/** @import { Term } from "./leadership.js" */
import { setTimeout as sleep } from "node:timers/promises";
import { Leadership } from "./leadership.js";
import { Reports } from "./reports.js";
import { LockError, Server, withDefaults } from "./server.js";

const RETRY_PAUSE_MS = 1000;
// The server sends a line at least every 5 s. After this time without one, a standby connects again.
const SILENCE_MS = 15000;
// A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
const PASSING = [409, 502, 503, 504];

/** @type {(...args: Parameters<typeof api.lead>) => Promise<Leadership>} */
export async function lead(stream, options) {
  const { ttlMs, url, signal, watchdogMs } = withDefaults(options);
  let reported;
  for (;;) {
    signal?.throwIfAborted();
    const server = new Server(url, stream);
    const connection = new AbortController();
    const close = () => connection.abort();
    const silence = setTimeout(() => connection.abort(new Error("the server does not answer")), SILENCE_MS);
    signal?.addEventListener("abort", close);
    try {
      const terms = readTerms(server, { watchdog_ms: watchdogMs, ttl_ms: ttlMs }, connection.signal, () => silence.refresh());
      let { value: term } = await terms.next();
      while (term.until <= performance.now()) term = (await terms.next()).value;
      connection.signal.throwIfAborted();
      if (!term.stopping) {
        // From now on, only the leadership closes the connection, after it has sent an outcome.
        clearTimeout(silence);
        signal?.removeEventListener("abort", close);
        const reports = new Reports(url, stream, term);
        const leadership = new Leadership(stream, term, terms, connection, reports, signal);
        await reports.begin(leadership.remaining());
        if (!leadership.stopping.aborted) return leadership;
        await leadership.finish("unknown");
      }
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

/** @type {typeof api.leadOnce} */
export async function leadOnce(stream, work, options) {
  return perform(await lead(stream, options), work, options?.signal);
}

/** @type {typeof api.leadUntilShutdown} */
export async function leadUntilShutdown(stream, work, options) {
  const signal = options?.signal;
  while (!signal?.aborted) {
    let leadership;
    try {
      leadership = await lead(stream, options);
      await perform(leadership, work, signal);
    } catch (error) {
      if (!isAbort(error, signal, leadership)) throw error;
    }
    if (leadership?.mustRest) await pause(signal);
  }
}

/**
 * Awaits the work, and releases the lock with its outcome.
 * @template T
 * @param {Leadership} leadership
 * @param {(leadership: Leadership) => Promise<T> | T} work
 * @param {AbortSignal} [signal]
 */
async function perform(leadership, work, signal) {
  try {
    return await work(leadership);
  } catch (error) {
    if (!isAbort(error, signal, leadership)) leadership.fail(typeOf(error));
    throw error;
  } finally {
    await leadership.finish("finished");
  }
}

/**
 * @param {unknown} error
 * @param {AbortSignal} [signal]
 * @param {Leadership} [leadership]
 */
function isAbort(error, signal, leadership) {
  // fetch throws a signal's reason, and the modules of Node.js throw an error that has it as its cause.
  const causes = [error, error instanceof Error && error.cause];
  return [signal, leadership?.stopping, leadership?.lost].some((each) => each?.aborted && causes.includes(each.reason));
}

/** @param {unknown} error its text may have the user's data, so that is never sent */
function typeOf(error) {
  if (!(error instanceof Error)) return `threw a value of type ${typeof error}`;
  return error.name === "Error" ? error.constructor.name : error.name;
}

/** @param {AbortSignal} [signal] ends the pause early */
const pause = (signal) => sleep(RETRY_PAUSE_MS, undefined, { signal }).catch(() => {});

/**
 * @param {Server} server
 * @param {object} options
 * @param {AbortSignal} signal closes the connection
 * @param {() => void} onWaiting
 * @returns {AsyncGenerator<Term, never>}
 */
async function* readTerms(server, options, signal, onWaiting) {
  let asked = performance.now();
  let rest = "";
  const reply = await server.post("lead", options, signal);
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
        const { token, instance, progress_ms: progressMs } = line;
        yield { token, until: asked + line.sent_ms + line.valid_ms, stopping: line.event === "stopping", instance, progressMs };
      }
    }
  }
  throw new Error("the connection has ended");
}
