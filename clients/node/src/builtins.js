// The modules of Node.js. `require` alone would fail in a program that esbuild has bundled as an ES module.

"use strict";

const load = process.getBuiltinModule ?? require;

module.exports = {
  asyncHooks: /** @type {import("node:async_hooks")} */ (load("node:async_hooks")),
  childProcess: /** @type {import("node:child_process")} */ (load("node:child_process")),
  consumers: /** @type {import("node:stream/consumers")} */ (load("node:stream/consumers")),
  events: /** @type {typeof import("node:events")} */ (load("node:events")),
  fs: /** @type {import("node:fs")} */ (load("node:fs")),
  http: /** @type {import("node:http")} */ (load("node:http")),
  https: /** @type {import("node:https")} */ (load("node:https")),
  util: /** @type {import("node:util")} */ (load("node:util")),
};
