// The app that ../migrations.rs describes.

import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { LockError, withLock } from "leasewarden";

const [mode, name, ttl] = process.argv.slice(2);
const shutdown = new AbortController();
process.on("SIGTERM", () => shutdown.abort());

/** @param {import("leasewarden").Leadership} leadership */
async function migrate(leadership) {
  console.log("migrates");
  while (leadership.isValid() && !existsSync("finish")) await sleep(50);
  if (existsSync("fail")) throw new RangeError();
  if (mode === "aborts") leadership.stopping.throwIfAborted();
  if (mode === "releases") leadership.release();
  return "starts";
}

try {
  console.log("app", await withLock(name, migrate, { ttlMs: Number(ttl), waitMs: process.env.NO_WAIT ? 0 : undefined, signal: shutdown.signal }));
} catch (error) {
  if (error instanceof LockError) console.log("app", error.code);
  else if (error instanceof RangeError) console.log("app failed");
  else if (error === shutdown.signal.reason) console.log("app cancelled");
  else throw error;
}
