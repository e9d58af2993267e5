// The modules of Node.js. `require` would fail in a program that esbuild has bundled as an ES module.

"use strict";

module.exports = {
  asyncHooks: process.getBuiltinModule("node:async_hooks"),
  childProcess: process.getBuiltinModule("node:child_process"),
  crypto: process.getBuiltinModule("node:crypto"),
  events: process.getBuiltinModule("node:events"),
  fs: process.getBuiltinModule("node:fs"),
  http: process.getBuiltinModule("node:http"),
  https: process.getBuiltinModule("node:https"),
  timers: process.getBuiltinModule("node:timers"),
  util: process.getBuiltinModule("node:util"),
};
