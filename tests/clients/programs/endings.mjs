// The program that ../node_and_java.rs describes.

import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { LockError, leadUntilShutdown, runJob, withLock } from "leasewarden";

/** @import { Leadership } from "leasewarden" */

const [mode, stream] = process.argv.slice(2);
const shutdown = new AbortController();
const options = { ttlMs: Number(process.argv[4]), signal: shutdown.signal };
process.on("SIGTERM", () => {
  if (mode === "is-exited") process.exit(0);
  shutdown.abort();
  console.log("shutdown");
});

/** @param {() => boolean} goesOn */
async function steps(goesOn = () => true) {
  do {
    console.log("works");
    await sleep(100);
  } while (goesOn() && !existsSync("finish"));
}

/** @type {Record<string, (leadership: Leadership) => unknown>} */
const jobs = {
  checks: (leadership) => steps(() => leadership.isValid()),
  ignores: () => steps(),
  complains: (leadership) => steps(() => leadership.isValid()).then(() => leadership.fail("no disk")),
  "is-aborted": () => steps(() => !shutdown.signal.aborted).then(() => shutdown.signal.throwIfAborted()),
  "is-exited": () => steps(),
  "exits-0": () => steps().then(() => process.exit(0)),
  "exits-143": () => steps().then(() => process.exit(143)),
};

async function call() {
  if (mode === "starts") return leadUntilShutdown(stream, () => void setInterval(() => {}, 1000), { ...options, restart: true });
  if (mode === "pending") return withLock(stream, () => [steps()], options).then(() => "returned");
  if (mode === "rejects") return withLock(stream, () => [Promise.reject(new RangeError()), steps()], options);
  return runJob(stream, jobs[mode], { ...options, minHoldMs: 3600000 });
}

try {
  console.log("result", await call());
} catch (error) {
  if (!(error instanceof LockError)) throw error;
  console.log("result", error.code);
}
