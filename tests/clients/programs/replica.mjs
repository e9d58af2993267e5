// The program that ../table/replica.rs describes.

import { once } from "node:events";
import { appendFileSync, existsSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { LockError, leadUntilShutdown, runJob } from "leasewarden";

/** @import { Leadership } from "leasewarden" */

const [mode, stream] = process.argv.slice(2);
const shutdown = new AbortController();
const options = { ttlMs: Number(process.argv[4]), watchdogMs: Number(process.env.WATCHDOG_MS) || undefined, signal: shutdown.signal };
let manner = process.env.MANNER;
process.on("SIGTERM", () => shutdown.abort());

/** @type {(leadership: Leadership, text: string) => void} */
const note = (leadership, text) => appendFileSync(String(process.env.JOURNAL), `${leadership.token} ${process.env.POD_NAME} ${text}\n`);

/** @param {Leadership} leadership */
async function poll(leadership) {
  while (leadership.isValid() && !existsSync("finish")) {
    note(leadership, "works");
    leadership.progress();
    await sleep(500);
  }
  if (manner === "raises") {
    manner = "polls";
    throw new RangeError("the work has broken");
  }
}

/** @param {Leadership} leadership a stop ends this with an AbortError */
async function wait(leadership) {
  for await (const input of connect({ host: "127.0.0.1", port: Number(process.env.INPUT), signal: leadership.stopping })) {
    if (!input || existsSync("finish")) return;
    note(leadership, "works");
    leadership.progress();
  }
}

/** @param {Leadership} leadership */
async function work(leadership) {
  note(leadership, "begins");
  try {
    await (manner === "waits" ? wait : poll)(leadership);
  } finally {
    rmSync("finish", { force: true });
    if (!leadership.lost.aborted) await sleep(1000);
    note(leadership, leadership.lost.aborted ? "loses" : "ends");
  }
}

/** @param {LockError} error */
const describe = (error) => `job ${error.code === "interrupted" ? "interrupted" : "refused"}: ${error.message}`;

console.log("ready");
await once(process.stdin.resume(), "end");
if (mode === "service") await leadUntilShutdown(stream, work, { ...options, restart: true });
while (!shutdown.signal.aborted) {
  const run = runJob(stream, work, { ...options, minHoldMs: Number(process.env.MIN_HOLD_MS) });
  await run.catch((error) => console.error(error instanceof LockError ? describe(error) : error));
  await sleep(3000);
}
console.log("done");
