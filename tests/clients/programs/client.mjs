// The program that ../client.rs describes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, rmSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { LockError, acquire, lead, leadOnce, leadUntilShutdown, release, renew, runJob } from "leasewarden";

const [mode, stream] = process.argv.slice(2);
const ttlMs = Number(process.argv[4]);
const shutdown = new AbortController();
process.on("SIGTERM", () => shutdown.abort());

/** @param {import("leasewarden").Leadership} leadership */
async function work(leadership) {
  console.log(`leads ${leadership.token}`);
  if (existsSync("fail")) throw new Error("the work has failed");
  if (!leadership.stopping.aborted) await once(leadership.stopping, "abort");
  assert(!leadership.isValid());
  while (!existsSync("finish") && !leadership.lost.aborted) {
    console.log("finishing");
    await sleep(100);
  }
  console.log(leadership.remaining() > 0 ? "finished" : "lost");
  // Real work often ends with such an AbortError.
  if (mode === "again") await sleep(1, undefined, { signal: leadership.stopping });
}

/** @param {import("leasewarden").Leadership} leadership */
function job(leadership) {
  if (mode === "raises") throw new RangeError("a secret");
  if (mode === "complains") leadership.fail(`"disk"\tis full \udc80${"€".repeat(350_000)}`);
}

/** @param {import("leasewarden").Leadership} leadership */
async function watched(leadership) {
  console.log(`leads ${leadership.token}`);
  while (leadership.isValid()) {
    if (existsSync("hang")) {
      rmSync("hang");
      await sleep(1e9, undefined, { signal: leadership.lost });
    }
    leadership.progress();
    console.log("works");
    await sleep(1000);
  }
}

/** @param {import("leasewarden").Leadership} leadership */
async function limited(leadership) {
  while (leadership.isValid() && !existsSync("finish")) {
    console.log("works");
    await sleep(100);
  }
}

/** @param {import("leasewarden").Leadership} leadership */
function returns(leadership) {
  if (leadership.isValid()) console.log(`leads ${leadership.token}`);
}

/** @param {unknown} error */
const describe = (error) => (error instanceof LockError ? `refused ${error.code} ${error.message}` : "failed");

if (["job", "raises", "complains"].includes(mode)) {
  await leadOnce(stream, job, { ttlMs });
} else if (mode === "watched") {
  await leadUntilShutdown(stream, watched, { ttlMs, watchdogMs: Number(process.env.WATCHDOG_MS), signal: shutdown.signal });
} else if (mode === "limited") {
  await leadOnce(stream, limited, { ttlMs, waitMs: Number(process.env.WAIT_MS) }).catch((error) => console.log(describe(error)));
} else if (mode === "scheduled") {
  for await (const line of createInterface(process.stdin)) {
    const task = line === "fail" ? () => Promise.reject(new RangeError("a secret")) : returns;
    const run = runJob(stream, task, { ttlMs, minHoldMs: Number(process.env.MIN_HOLD_MS) });
    console.log(`job ${await run.then((ran) => (ran ? "ran" : "skipped"), describe)}`);
  }
} else if (mode === "returns") {
  await leadUntilShutdown(stream, returns, { ttlMs, signal: shutdown.signal });
} else if (mode === "once") {
  const leadership = await lead(stream, { ttlMs });
  assert(leadership.isValid());
  await work(leadership);
  leadership.release();
} else if (mode === "again") {
  await leadUntilShutdown(stream, work, { ttlMs, signal: shutdown.signal });
} else {
  const { token, until } = await acquire(stream, stream, { ttlMs });
  assert((await renew(stream, stream, { ttlMs })).token === token && until > performance.now());
  await acquire(stream, "other").catch((error) => console.log(error instanceof LockError && error.code));
  await release(stream, stream);
  assert((await acquire(stream, `${stream}2`, { ttlMs })).token > token);
}
console.log("done");
