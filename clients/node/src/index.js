export { lead, leadOnce, leadUntilShutdown } from "./lead.js";
export { acquire, release, renew } from "./locks.js";
export { LockError } from "./server.js";
