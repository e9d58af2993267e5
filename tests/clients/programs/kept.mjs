// The program that ../kept.rs describes.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { acquire, release, withLock } from "leasewarden";

for await (const line of createInterface(process.stdin)) {
  const [command, count] = line.split(" ");
  if (command === "lock") {
    for (let turn = 0; turn < Number(count); turn++) await withLock("orders", () => {});
    console.log("locked");
  } else if (command === "pairs") {
    for (let turn = 0; turn < Number(count); turn++) {
      await acquire("pairs", "me");
      await release("pairs", "me");
    }
    console.log("paired");
  } else if (command === "hold") {
    await withLock("orders", () => new Promise(() => console.log("holding")));
  } else {
    assert.equal(command, "give-up");
    await assert.rejects(withLock("orders", () => {}, { signal: AbortSignal.timeout(300) }), { name: "TimeoutError" });
    console.log("gave up");
  }
}
