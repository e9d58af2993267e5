// Takes locks for `make bench ARGS=clients`. ../src/clients/program.rs describes the input and the output.

import { Agent, request } from "node:http";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setImmediate } from "node:timers/promises";

// Unlike `import`, this searches NODE_PATH.
const load = createRequire(import.meta.url);
/** @type {typeof import("leasewarden")} */
const { withLock } = load("leasewarden");
const [Redis, Redlock, lockfile] = ["ioredis", "redlock", "proper-lockfile"].map((name) => load(name));

const store = process.argv[2];
const { hostname, port } = new URL(process.env.LEASEWARDEN_URL ?? "");
// The server closes a connection after 10 idle seconds.
const agent = new Agent({ keepAlive: true, timeout: 5000 });
// By default, both libraries give up while the lock is held. proper-lockfile gets about the pace of Python's filelock.
const redlock = store.startsWith("redis:") && new Redlock([new Redis(store)], { retryCount: -1 });
const retries = { forever: true, retries: 1, minTimeout: 35, randomize: true };

/** @type {(name: string, action: string) => Promise<void>} */
const post = (name, action) =>
  new Promise((resolve, reject) => {
    const headers = { "Content-Type": "application/json" };
    request({ hostname, port, agent, headers, method: "POST", path: `/v1/streams/${name}/${action}` }, (reply) => {
      if (Number(reply.statusCode) >= 300) reject(new Error(`${action} has the status ${reply.statusCode}`));
      reply.on("end", resolve).on("error", reject).resume();
    })
      .on("error", reject)
      .end(JSON.stringify({ instance: name }));
  });

/** @type {Record<string, (name: string, work: () => Promise<void>) => Promise<void>>} */
const locks = {
  withLock,
  async bare(name, work) {
    await post(name, "acquire");
    await work();
    await post(name, "release");
  },
  async redlock(name, work) {
    const lock = await redlock.acquire(name, 15000);
    await work();
    await lock.unlock();
  },
  async "proper-lockfile"(name, work) {
    // With `realpath`, the file would have to exist.
    const release = await lockfile.lock(`${store}-${name}`, { realpath: false, retries });
    await work();
    await release();
  },
};

for await (const line of createInterface(process.stdin)) {
  const [side, milliseconds, ...names] = line.split(" ");
  const isShared = new Set(names).size < names.length;
  const held = new Set();
  /** @type {number[][]} */
  const times = [];
  const begun = performance.now();
  const now = () => (performance.now() - begun) / 1000;
  const callers = names.map(async (name) => {
    for (let asked; (asked = now()) < Number(milliseconds) / 1000; times.push([asked, now()])) {
      await locks[side](name, async () => {
        if (held.has(name)) throw new Error(`two callers hold ${name}`);
        held.add(name);
        if (isShared) await setImmediate();
        held.delete(name);
      });
    }
  });
  await Promise.all(callers);
  console.log(JSON.stringify(times));
}
process.exit();
