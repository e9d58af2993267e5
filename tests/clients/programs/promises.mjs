// The promises of the client for Node.js. See ../promises.rs.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { getEventListeners, getMaxListeners, on, once } from "node:events";
import { createServer, get } from "node:http";
import { text } from "node:stream/consumers";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { LockError, acquire, lead, leadOnce, leadUntilShutdown, runJob, withLock } from "leasewarden";

const url = String(process.env.LEASEWARDEN_URL);
/** @type {string[]} */
const said = [];
process.on("warning", (warning) => said.push(`${warning.name}: ${warning.message}`));

/** See stub.py. @type {(stream: string, action: string) => Promise<string>} */
const ask = async (stream, action) => text((await once(get(`${url}/${stream}/${action}`), "response"))[0]);
/** @type {(signal: AbortSignal) => Promise<unknown>} */
const aborted = async (signal) => signal.aborted || once(signal, "abort");
/** @type {(error: unknown) => () => never} */
const throws = (error) => () => {
  throw error;
};

/** @type {(part: string, times: number) => Promise<void>} */
async function logged(part, times) {
  await nextTurn();
  assert.equal(said.filter((line) => line.includes(part)).length, times, `${part}: ${said}`);
}

/** @type {(stream: string, ...outcomes: string[]) => Promise<void>} */
async function hasOutcomes(stream, ...outcomes) {
  for (let tries = 0; tries < 1000 && (await ask(stream, "outcomes")).split(",").length <= outcomes.length; tries++) await sleep(30);
  assert.deepEqual((await ask(stream, "outcomes")).split(",").slice(0, -1).sort(), outcomes.sort());
}

/** @type {(stream: string, errors: unknown[]) => Promise<void>} */
function restartsAfter(stream, errors) {
  const shutdown = new AbortController();
  const work = () => (errors.length ? throws(errors.shift())() : shutdown.abort());
  return leadUntilShutdown(stream, work, { ttlMs: 600000, restart: true, signal: shutdown.signal });
}

/** @type {(stream: string, leadership: import("leasewarden").Leadership) => Promise<void>} */
async function stopUnseen(stream, leadership) {
  assert(leadership.isValid() && leadership.token && !leadership.lost.aborted);
  await ask(stream, "stop");
  await ask(stream, "extend");
  while (leadership.remaining() <= 600000) await sleep(10);
}

/** A server that keeps its connections, unlike the stub. The caller answers each request. */
async function scripted() {
  const server = createServer({ keepAliveTimeout: 0 });
  const requests = on(server, "request");
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `127.0.0.1:${Object(server.address()).port}`,
    /** @param {string} action */
    async next(action) {
      /** @type {[import("node:http").IncomingMessage, import("node:http").ServerResponse]} */
      const [request, reply] = Object((await requests.next()).value);
      assert(request.url?.endsWith(`/${action}`), request.url);
      return { reply, socket: request.socket, session: request.headers["leasewarden-session"], body: JSON.parse(await text(request)) };
    },
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
}

const GRANT = `${JSON.stringify({ event: "leading", session: true, instance: "me", token: 7, sent_ms: 0, valid_ms: 600000 })}\n`;

/** Each gets its name as the stream. @type {Record<string, (stream: string) => Promise<void>>} */
const promises = {
  async a_job_says_why_it_waits_and_outlasts_a_silent_store() {
    assert(await runJob("silent", () => {}, { minHoldMs: 60000 }));
    await logged('the store of "silent" is silent', 2);
  },

  async a_blocked_event_loop_before_the_request_does_not_shorten_the_lock(stream) {
    let resumed = 0;
    const job = runJob(stream, (leadership) => assert(leadership.remaining() + performance.now() > resumed + 599990), { minHoldMs: 0 });
    await Promise.resolve();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
    resumed = performance.now();
    assert(await job);
  },

  async whatever_is_thrown_is_a_failure(stream) {
    const get = throws(new Error("a getter"));
    const revoked = Proxy.revocable({}, {});
    revoked.revoke();
    /** @type {[unknown, string][]} */
    const cases = [
      [undefined, "threw a value of type undefined"],
      [null, "threw a value of type object"],
      [Symbol(), "threw a value of type symbol"],
      [Object.create(null), "threw a value of type object"],
      [revoked.proxy, "threw a value of type object"],
      [Object.defineProperty(new RangeError(), "cause", { get }), "RangeError"],
      [Object.defineProperties(new Error(), { stack: { get }, name: { get } }), "threw a value of type object"],
      [new (class extends Error {})(), "Error"],
      [AbortSignal.abort().reason, "AbortError"],
    ];
    const checks = cases.map(async ([error, failure], index) => {
      const isThrown = await runJob(stream + index, throws(error), { minHoldMs: 0 }).catch((thrown) => thrown === error && "thrown");
      assert.equal(isThrown, "thrown");
      await restartsAfter(stream + index, [error]);
      await hasOutcomes(stream + index, `failed ${failure}`, `failed ${failure}`, "stopped");
    });
    await Promise.all(checks);
    await logged("Competing again", cases.length);
  },

  async a_job_hands_back_a_grant_that_meets_its_shutdown() {
    const shutdown = new AbortController();
    const job = runJob("unwanted", throws(new Error()), { minHoldMs: 60000, signal: shutdown.signal });
    shutdown.abort();
    assert.equal(await job, false);
    await hasOutcomes("unwanted", "stopped");
    assert.equal(await ask("unwanted", "progress"), "");
  },

  async a_job_that_is_stopped_or_loses_its_lock_says_so(stream) {
    const shutdown = new AbortController();
    const options = { minHoldMs: 0, signal: shutdown.signal };
    assert(await runJob(stream, () => {}, options));
    await logged("the job", 0);
    for (const action of ["lose", "stop", "shutdown"]) {
      /** @param {import("leasewarden").Leadership} leadership */
      const work = async (leadership) => {
        await (action === "shutdown" ? shutdown.abort() : ask(stream, action));
        await sleep(600000, undefined, { signal: action === "lose" ? leadership.lost : leadership.stopping });
      };
      await assert.rejects(runJob(stream, work, options), { code: "interrupted", message: action === "lose" ? /has lost its lock/ : /was stopped/ });
    }
    assert(!(await runJob(stream, throws(new Error()), options)));
    await hasOutcomes(stream, "finished", "failed lost the lock", "stopped", "failed interrupted by a shutdown");
    await logged("the job", 0);
  },

  async streams_that_wait_lead_or_pause_share_one_signal(stream) {
    const shutdown = new AbortController();
    const { signal } = shutdown;
    const limit = getMaxListeners(signal);
    const twenty = [...Array(20).keys()];
    await Promise.all(twenty.map((index) => runJob(`${stream}-job${index}`, () => sleep(100), { minHoldMs: 0, signal })));
    assert.deepEqual(getEventListeners(signal, "abort"), []);

    let begun = 0;
    /** @param {import("leasewarden").Leadership} leadership */
    const work = async (leadership) => {
      begun++;
      for (const index of twenty) leadership.lost.addEventListener("abort", () => index);
      await Promise.all(twenty.map(() => aborted(leadership.stopping)));
    };
    const calls = twenty.flatMap((index) => [
      leadUntilShutdown(`waits${index}`, work, { signal }),
      leadUntilShutdown(stream + index, work, { signal }),
      leadUntilShutdown(`${stream}-fails${index}`, (leadership) => leadership.fail("no"), { restart: true, signal }),
    ]);
    while (begun < 20 || !(await ask(`${stream}-fails19`, "outcomes"))) await sleep(100);
    shutdown.abort();
    await Promise.all(calls);
    assert.deepEqual([getEventListeners(signal, "abort"), getMaxListeners(signal)], [[], limit]);
    await logged("MaxListeners", 0);
  },

  async fail_asks_only_its_own_work_to_stop_and_release_reports_it(stream) {
    const options = Object.freeze({ signal: new AbortController().signal });
    const [leadership, other] = [await lead(stream, options), await lead(`${stream}2`, options)];
    leadership.fail("no disk");
    assert(leadership.stopping.aborted && leadership.remaining() > 0 && other.isValid());
    for (const each of [leadership, other]) each.release();
    await hasOutcomes(stream, "failed no disk");
    await hasOutcomes(`${stream}2`, "unknown");
  },

  async the_server_learns_the_kind_of_work(stream) {
    await withLock(stream, () => {});
    await leadOnce(stream, () => {}, { waitMs: 0 });
    await runJob(stream, () => {}, { minHoldMs: 0 });
    await withLock(stream, () => ask(stream, "kinds").then(() => withLock(stream, () => {})));
    await withLock(stream, () => {});
    assert.equal(await ask(stream, "kinds"), "lock,none,job,lock,nested,lock,");
  },

  async a_stop_that_the_work_cannot_have_seen_is_excused_except_for_a_service(stream) {
    await withLock(stream, (leadership) => stopUnseen(stream, leadership));
    await leadOnce(stream, (leadership) => stopUnseen(stream, leadership));
    assert(await runJob(stream, (leadership) => stopUnseen(stream, leadership), { minHoldMs: 0 }));
    await hasOutcomes(stream, "finished", "stopped", "finished");
    await logged("the job", 0);
  },

  async any_other_stop_interrupts(stream) {
    const interrupted = { code: "interrupted" };
    await assert.rejects(withLock(stream, ({ stopping }) => ask(stream, "stop").then(() => aborted(stopping))), interrupted);
    const shutdown = new AbortController();
    /** @type {((leadership: import("leasewarden").Leadership) => unknown)[]} */
    const endings = [
      (held) => held.isValid(),
      (held) => assert({ ...held }.stopping.aborted),
      (held) => held.release(),
      (held) => held.fail("no disk"),
      (held) => ask(stream, "quit").then(() => aborted(held.lost)),
      () => shutdown.abort(),
    ];
    for (const end of endings) {
      await assert.rejects(withLock(stream, (held) => stopUnseen(stream, held).then(() => end(held)), { signal: shutdown.signal }), interrupted);
    }
    await hasOutcomes(stream, "stopped", "stopped", "stopped", "stopped", "failed no disk", "failed lost the lock", "stopped");
  },

  async a_long_wait_for_returned_promises_is_logged_and_each_runs_once(stream) {
    let runs = 0;
    const query = { then: (/** @type {(runs: number) => void} */ resolve) => resolve(++runs) };
    const notice = async () => {
      while (!said.some((line) => line.includes("is still held for the promises"))) await sleep(30);
    };
    assert.deepEqual(await Promise.all(await withLock(stream, () => [query, notice(), 7], { ttlMs: 1000 })), [1, undefined, 7]);
  },

  async a_rejection_asks_the_other_returned_promises_to_stop(stream) {
    const call = leadOnce(stream, ({ stopping }) => [sleep(600000, undefined, { signal: stopping }), Promise.reject(new RangeError())]);
    await assert.rejects(call, RangeError);
    await hasOutcomes(stream, "failed RangeError");
  },

  async a_service_may_return_if_it_has_asked_or_has_a_hold_or_is_slow_or_has_run_before(stream) {
    /** @type {[(leadership: import("leasewarden").Leadership) => unknown, number?][]} */
    const firstTurns = [
      [(held) => held.isValid()],
      [(held) => held.remaining()],
      [({ stopping }) => stopping],
      [({ lost }) => lost],
      [() => {}, 1000],
      [() => sleep(1100)],
    ];
    const calls = firstTurns.map(([first, minHoldMs], index) => {
      const shutdown = new AbortController();
      const turns = [first, () => {}, () => shutdown.abort()];
      return leadUntilShutdown(stream + index, async (held) => void (await turns.shift()?.(held)), { minHoldMs, signal: shutdown.signal });
    });
    await Promise.all(calls);
  },

  async a_lock_outlasts_the_refusals_of_a_stopping_server() {
    assert.equal(await withLock("restarts", () => ask("restarts", "kinds"), { waitMs: 600000 }), "lock,lock,lock,");
  },

  async only_a_nested_call_is_told_that_the_lock_is_not_reentrant(stream) {
    /** @type {(name: string, calls: number) => Promise<void>} */
    const waitFor = async (name, calls) => {
      said.length = 0;
      const shutdown = new AbortController();
      const waits = Array.from({ length: calls }, () => withLock(name, () => {}, { signal: shutdown.signal }));
      while (said.filter((line) => line.includes(`waiting for the lock "${name}"`)).length < calls) await sleep(30);
      shutdown.abort();
      await Promise.all(waits.map((call) => assert.rejects(call, { name: "AbortError" })));
    };
    const holder = new AbortController();
    let isHeld = false;
    const held = withLock("once-beside", () => {
      isHeld = true;
      return aborted(holder.signal);
    });
    while (!isHeld) await sleep(30);
    await waitFor("once-beside", 9);
    holder.abort();
    await held;
    await logged("not reentrant", 0);

    await withLock(stream, () => waitFor("waits", 1));
    await logged("not reentrant", 0);

    await withLock("once-nested", () => withLock(stream, () => waitFor("once-nested", 1)));
    await logged('"once-nested" inside work that holds it. It is not reentrant', 1);
  },

  async the_options_reach_the_server(stream) {
    process.env.LEASEWARDEN_URL = "no address";
    assert.equal(await leadOnce(stream, (leadership) => leadership.token, { url }), 7);
    await leadOnce(stream, () => {}, { url, ttlMs: 60000, watchdogMs: 2000, minHoldMs: 3000 });
    process.env.LEASEWARDEN_URL = url;
    await assert.rejects(lead(stream, { url: "" }), /must look like/);
    assert.equal(await ask(stream, "bodies"), "ttl_ms=15000,min_hold_ms=3000 ttl_ms=60000 watchdog_ms=2000,");
  },

  async only_a_request_on_a_kept_connection_is_repeated_and_only_once(stream) {
    using server = await scripted();
    const take = () => acquire(stream, "me", { url: server.url });
    /** @type {(status: number, code: string) => (reply: import("node:http").ServerResponse) => void} */
    const refusal = (status, code) => (reply) => reply.writeHead(status).end(JSON.stringify({ status, code, detail: code }));
    /** @type {[(reply: import("node:http").ServerResponse) => void, string][]} */
    const faults = [[(reply) => reply.destroy(), "ECONNRESET"], [refusal(421, "bad-request"), "bad-request"], [refusal(503, "stopping"), "stopping"]];
    for (const [fail, code] of faults) {
      const calls = [take(), take()];
      const kept = [await server.next("acquire"), await server.next("acquire")];
      for (const { reply } of kept) reply.end(GRANT);
      await Promise.all(calls);
      const refused = assert.rejects(take(), { code });
      fail((await server.next("acquire")).reply);
      const { reply, socket } = await server.next("acquire");
      assert(kept.every((each) => each.socket !== socket));
      fail(reply.setHeader("connection", "close"));
      await refused;
    }
    await logged("Leasewarden", 0);
  },

  async a_session_is_closed_if_its_outcome_is_refused_or_its_reply_never_ends(stream) {
    for (const status of [409, 204]) {
      using server = await scripted();
      const call = withLock(stream, () => "done", { url: server.url });
      const { reply, socket } = await server.next("lead");
      const closed = once(socket, "close");
      reply.write(GRANT);
      (await server.next("outcome")).reply.writeHead(status).end(JSON.stringify({ status, code: "not-held", detail: "" }));
      assert.equal(await call, "done");
      await closed;
    }
    await logged("no longer leading", 0);
  },

  async an_exit_withdraws_a_session_that_waits_and_keeps_the_lock_of_one_that_leads(stream) {
    using server = await scripted();
    const program = `import { withLock } from "leasewarden";
      withLock("${stream}", (held) => new Promise(() => {
        process.on("exit", () => held.isValid() && (process.exitCode = 7));
        withLock("inner", () => {});
      }));
      process.stdin.on("data", () => process.exit(0));`;
    const env = { ...process.env, LEASEWARDEN_URL: server.url };
    const child = spawn(process.execPath, ["--input-type=module", "--eval", program], { env, cwd: import.meta.dirname });
    const exited = once(child, "exit");
    (await server.next("lead")).reply.write(GRANT);
    const { session } = await server.next("lead");
    child.stdin.write("\n");
    const outcomes = [await server.next("outcome"), await server.next("outcome")];
    for (const { reply } of outcomes) reply.end();
    assert.deepEqual(Object.fromEntries(outcomes.map(({ body }) => [body.instance, body.outcome])), { me: "unknown", [String(session)]: "stopped" });
    assert.equal(outcomes.find(({ body }) => body.instance === "me")?.body.release, false);
    assert.deepEqual(await exited, [7, null]);
  },

  async a_signal_ends_the_wait_with_its_reason() {
    await assert.rejects(lead("waits", { signal: AbortSignal.timeout(200) }), { name: "TimeoutError" });
  },

  async restart_doubles_its_pause_and_outlasts_a_denial_but_not_a_mistake() {
    await assert.rejects(restartsAfter("wrong", []), LockError);
    await restartsAfter("denied", [1, 2]);
    const [first, second, third] = [...said.join().matchAll(/again in (\S+) s/g)].map((match) => Number(match[1]));
    assert(0.5 <= first && first <= 1 && 1 <= second && second <= 2 && 2 <= third && third <= 4, said.join());
  },
};

for (const [name, check] of Object.entries(promises)) {
  said.length = 0;
  await check(name);
  console.log("kept:", name);
}
console.log("all kept");
