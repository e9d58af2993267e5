// Tells the server that the work shows progress, and how it has ended. A report that fails never disturbs the work.

"use strict";

const { spawnSync } = require("./builtins.js").childProcess;
const { text } = require("./builtins.js").consumers;
const { LockError, Server } = require("./server.js");

/** @typedef {{outcome: string, message?: string}} Outcome */

const DEADLINE_MS = 2000;
// On a busy machine, the start of the process that sends the outcome may take longer than its request.
const EXIT_DEADLINE_MS = 10000;
// A longer timer would fire at once.
const LONGEST_TIMER_MS = 2 ** 31 - 1;
// The server keeps 256 bytes. It would refuse a large body, and the outcome with it.
const MESSAGE_MAX = 300;
// An exit with one of these is no failure, unless it cuts a job short. Handlers of SIGINT and SIGTERM use the last two.
const CLEAN_EXITS = [0, 130, 143];
const INTERRUPTED = "interrupted by a shutdown";
// Sends the request that it reads from its input, where `ps` cannot see the bearer token.
const SENDER = `
  const [url, options, body] = JSON.parse(require("fs").readFileSync(0, "utf8"));
  require(url.split(":")[0]).request(url, { ...options, signal: AbortSignal.timeout(${DEADLINE_MS}) }, (reply) => reply.resume()).end(body);`;

/** The reports of one leadership. */
class Reports {
  /** Those whose outcome the server does not have yet. @type {Set<Reports>} */
  static #open = new Set();
  /** @param {number} code */
  static #onExit = (code) => Reports.#open.forEach((reports) => reports.#endAtExit(code));

  #url;
  #stream;
  #instance;
  #pauseMs;
  #progressAt = 0;
  #hasProgress = false;
  #isPausing = true;
  /** @type {Outcome | undefined} */
  #outcome;
  /** Whether an exit with this clean code would cut a job short. @type {(code: number) => boolean} */
  isInterruptedByExit = () => false;

  /**
   * @param {string | undefined} url
   * @param {string} stream
   * @param {{instance: string, progressMs?: number}} first
   */
  constructor(url, stream, { instance, progressMs }) {
    this.#url = url;
    this.#stream = stream;
    this.#instance = instance;
    this.#pauseMs = progressMs;
  }

  /**
   * From now on, the server takes a close without an outcome for a crash.
   * @param {number} remainingMs
   */
  async begin(remainingMs) {
    if (!Reports.#open.size) process.on("exit", Reports.#onExit);
    Reports.#open.add(this);
    await this.#send("progress", {}, Math.min(DEADLINE_MS, Math.ceil(remainingMs / 4)));
    this.#pause();
  }

  /** Instead of `begin`. Without progress, this outcome tells the server that the work never began. */
  decline() {
    return this.#send("outcome", { outcome: "stopped" });
  }

  progress() {
    this.#progressAt = performance.now();
    this.#hasProgress = true;
    // New progress goes out at once after a pause. A fixed beat would be too late for work with long steps.
    if (!this.#isPausing) void this.#relay();
  }

  get hasFailed() {
    return this.#outcome?.outcome === "failed";
  }

  /** @param {unknown} message */
  fail(message) {
    // The server cannot read half of a surrogate pair.
    if (!this.hasFailed) this.#outcome = { outcome: "failed", message: String(message).slice(0, MESSAGE_MAX).toWellFormed() };
  }

  /**
   * Sets the outcome, unless there is one.
   * @param {"finished" | "stopped" | "unknown"} outcome
   */
  settle(outcome) {
    this.#outcome ??= { outcome };
  }

  async end() {
    if (!Reports.#open.has(this)) return;
    await this.#send("outcome", { ...this.#outcome });
    Reports.#open.delete(this);
    if (!Reports.#open.size) process.off("exit", Reports.#onExit);
  }

  /**
   * After `process.exit`, nothing asynchronous runs. Without this, a job that ends that way would look like a crash.
   * @param {number} code
   */
  #endAtExit(code) {
    if (!CLEAN_EXITS.includes(code)) {
      if (!this.#outcome || this.#outcome.outcome === "unknown") this.fail(`exit code ${code}`);
    } else if (!this.#outcome && this.isInterruptedByExit(code)) {
      this.fail(INTERRUPTED);
    }
    this.settle("unknown");
    try {
      const server = new Server(this.#url, this.#stream);
      const body = JSON.stringify({ instance: this.#instance, ...this.#outcome });
      const input = JSON.stringify([server.url, server.options("outcome"), body]);
      const env = { ...process.env, NODE_OPTIONS: "" };
      spawnSync(process.execPath, ["--eval", SENDER], { input, env, timeout: EXIT_DEADLINE_MS, killSignal: "SIGKILL" });
    } catch {
      // The exit code must stay that of the program.
    }
  }

  #pause() {
    if (this.#pauseMs === undefined || !Reports.#open.has(this)) return;
    const resume = () => {
      this.#isPausing = false;
      if (this.#hasProgress) void this.#relay();
    };
    setTimeout(resume, Math.min(this.#pauseMs, LONGEST_TIMER_MS)).unref();
  }

  async #relay() {
    if (!Reports.#open.has(this)) return;
    this.#isPausing = true;
    this.#hasProgress = false;
    if (!(await this.#send("progress", { age_ms: Math.round(performance.now() - this.#progressAt) }))) this.#hasProgress = true;
    this.#pause();
  }

  /**
   * Returns false if another try may succeed.
   * @param {string} action
   * @param {object} body
   */
  async #send(action, body, limitMs = DEADLINE_MS) {
    try {
      const server = new Server(this.#url, this.#stream);
      await text(await server.post(action, { instance: this.#instance, ...body }, AbortSignal.timeout(limitMs)));
    } catch (error) {
      // The leadership is over.
      if (error instanceof LockError && error.status === 409) return true;
      process.emitWarning(`cannot report the ${action} of ${JSON.stringify(this.#stream)}: ${error}`, "Leasewarden");
      return false;
    }
    return true;
  }
}

exports.INTERRUPTED = INTERRUPTED;
exports.LONGEST_TIMER_MS = LONGEST_TIMER_MS;
exports.Reports = Reports;
