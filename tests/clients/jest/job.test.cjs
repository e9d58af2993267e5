// Jest has a module system of its own, which loads no ES module by default.

const { LockError, leadOnce, runJob } = require("leasewarden");

test("a job runs once, and its hold refuses the next leader", async () => {
  const work = jest.fn();
  expect(await runJob("report", work, { minHoldMs: 600000, ttlMs: 600000 })).toBe(true);
  await expect(leadOnce("report", work, { waitMs: 0, ttlMs: 600000 })).rejects.toBeInstanceOf(LockError);
  expect(work).toHaveBeenCalledTimes(1);
}, 60000);
