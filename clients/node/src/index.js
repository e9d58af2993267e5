// CommonJS, so that `require` and `import` get the same classes. Node.js finds the names for `import` only in such a plain list.

"use strict";

const { lead } = require("./lead.js");
const { acquire, release, renew } = require("./locks.js");
const { LockError } = require("./server.js");
const { leadOnce, leadUntilShutdown, runJob, withLock } = require("./work.js");

module.exports = { LockError, acquire, lead, leadOnce, leadUntilShutdown, release, renew, runJob, withLock };
