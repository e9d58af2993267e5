// Jest has a module system of its own, which loads no ES module by default.

const { setTimeout: sleep } = require("node:timers/promises");
const { LockError, leadOnce, leadUntilShutdown, runJob } = require("leasewarden");

test("a job runs once, and its hold refuses the next leader", async () => {
  const work = jest.fn();
  expect(await runJob("report", work, { minHoldMs: 600000, ttlMs: 600000 })).toBe(true);
  await expect(leadOnce("report", work, { waitMs: 0, ttlMs: 600000 })).rejects.toBeInstanceOf(LockError);
  expect(work).toHaveBeenCalledTimes(1);
}, 60000);

test("an abort by a module of Node.js is no failure", async () => {
  const shutdown = new AbortController();
  const work = (leadership) => {
    shutdown.abort();
    return sleep(600000, undefined, { signal: leadership.stopping });
  };
  await expect(leadUntilShutdown("orders", work, { ttlMs: 600000, signal: shutdown.signal })).resolves.toBeUndefined();
}, 60000);
