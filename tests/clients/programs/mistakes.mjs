// Makes the call in each line of its input, and prints the errors and warnings on one line. See ../mistakes.rs.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn } from "node:timers/promises";
import * as leasewarden from "leasewarden";

const said = [];
Object.assign(globalThis, leasewarden, { plain() {}, spawn });
process.on("warning", (warning) => said.push(`warning: ${warning.message}`));
for await (const line of createInterface(process.stdin)) {
  await eval(line).catch((error) => said.push(`throws: ${error.message}`));
  await nextTurn();
  console.log("said", ...said.splice(0));
}
