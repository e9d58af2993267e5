// The program that ../table/mix/pod.rs describes.

import { appendFileSync, existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { LockError, leadUntilShutdown, runJob, withLock } from "leasewarden";

/** @import { Leadership } from "leasewarden" */

const pod = String(process.env.POD_NAME);
const shutdown = new AbortController();
const options = { ttlMs: Number(process.argv[4]), signal: shutdown.signal };
process.on("SIGTERM", () => shutdown.abort());

/** @param {string} journal */
async function compete(journal) {
  const stream = basename(journal);
  let token = 0;
  /** @type {(word: string) => void} */
  const note = (word) => appendFileSync(journal, `${token} ${pod} ${word}\n`);

  /** @param {Leadership} leadership */
  async function work(leadership) {
    token = leadership.token;
    let isAsked = false;
    note("begins");
    for (let steps = stream.includes("service") ? Infinity : 3; steps; ) {
      await sleep(500);
      isAsked = !stream.includes("blind") && !leadership.isValid();
      note(isAsked ? "lingers" : "works");
      if (existsSync(join(dirname(journal), pod))) steps = isAsked ? 0 : steps - 1;
    }
    note(!leadership.remaining() ? "loses" : isAsked ? "quits" : "finishes");
  }

  if (stream.includes("service")) await leadUntilShutdown(stream, work, options);
  while (!token && !shutdown.signal.aborted) {
    try {
      if (stream.includes("job")) note((await runJob(stream, work, { ...options, minHoldMs: 600000 })) ? "returns" : "skips");
      else await withLock(stream, work, options).then(() => note("returns"));
    } catch (error) {
      if (error instanceof LockError) note(error.code);
      else if (error !== shutdown.signal.reason) throw error;
    }
    await sleep(2000);
  }
}

await Promise.all(String(process.argv[3]).split(":").map(compete));
while (!shutdown.signal.aborted) await sleep(200);
console.log("done");
