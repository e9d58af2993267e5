// Tells the server that the work shows progress, and how it has ended. A report that fails never disturbs the work.

"use strict";

/** @import { Server } from "./server.js" */
const { DEADLINE_MS, reportAtExit } = require("./exit.js");
const { LockError } = require("./server.js");

/** @typedef {{outcome: string, message?: string}} Outcome */

// A longer timer would fire at once.
const LONGEST_TIMER_MS = 2 ** 31 - 1;
// The server keeps 256 bytes. It would refuse a large body, and the outcome with it.
const MESSAGE_MAX = 300;
// An exit with one of these is no failure, unless it cuts a job short. Handlers of SIGINT and SIGTERM use the last two.
const CLEAN_EXITS = [0, 130, 143];
const INTERRUPTED = "interrupted by a shutdown";

/** The reports of one leadership. */
class Reports {
  #server;
  #instance;
  #pauseMs;
  #progressAt = 0;
  #hasProgress = false;
  #isPausing = true;
  /** @type {Outcome | undefined} */
  #outcome;
  /** Set from the begin of the work until the server has its outcome. @type {(() => void) | undefined} */
  #ignoreExit;
  /** Whether an exit with this clean code would cut a job short. @type {(code: number) => boolean} */
  isInterruptedByExit = () => false;

  /**
   * @param {Server} server
   * @param {{instance: string, progressMs?: number}} first
   */
  constructor(server, { instance, progressMs }) {
    this.#server = server;
    this.#instance = instance;
    this.#pauseMs = progressMs;
  }

  /**
   * From now on, the server takes a close without an outcome for a crash.
   * @param {number} remainingMs
   * @param {boolean} isSession whether the server has done so since the grant
   */
  async begin(remainingMs, isSession) {
    this.#ignoreExit = reportAtExit(this.#server, (code) => this.#outcomeAtExit(code, isSession));
    if (!isSession) await this.#send("progress", {}, Math.min(DEADLINE_MS, Math.ceil(remainingMs / 4)));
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

  /** Returns whether the server has accepted the outcome. */
  async end() {
    const answer = await this.#send("outcome", { ...this.#outcome });
    this.#ignoreExit?.();
    this.#ignoreExit = undefined;
    return answer === "accepted";
  }

  /**
   * @param {number} code
   * @param {boolean} isSession
   */
  #outcomeAtExit(code, isSession) {
    if (!CLEAN_EXITS.includes(code)) {
      if (!this.#outcome || this.#outcome.outcome === "unknown") this.fail(`exit code ${code}`);
    } else if (!this.#outcome && this.isInterruptedByExit(code)) {
      this.fail(INTERRUPTED);
    }
    this.settle("unknown");
    // Worker threads and other listeners for the exit may still run, so only the end of the process may release the lock.
    return { instance: this.#instance, ...this.#outcome, release: isSession ? false : undefined };
  }

  #pause() {
    if (this.#pauseMs === undefined || !this.#ignoreExit) return;
    const resume = () => {
      this.#isPausing = false;
      if (this.#hasProgress) void this.#relay();
    };
    setTimeout(resume, Math.min(this.#pauseMs, LONGEST_TIMER_MS)).unref();
  }

  async #relay() {
    if (!this.#ignoreExit) return;
    this.#isPausing = true;
    this.#hasProgress = false;
    const answer = await this.#send("progress", { age_ms: Math.round(performance.now() - this.#progressAt) });
    if (answer === "failed") this.#hasProgress = true;
    this.#pause();
  }

  /**
   * @param {string} action
   * @param {object} body
   */
  async #send(action, body, limitMs = DEADLINE_MS) {
    try {
      await this.#server.post(action, { instance: this.#instance, ...body }, limitMs);
      return "accepted";
    } catch (error) {
      // The leadership is over.
      if (error instanceof LockError && error.status === 409) return "late";
      process.emitWarning(`cannot report the ${action} of ${JSON.stringify(this.#server.stream)}: ${error}`, "Leasewarden");
      return "failed";
    }
  }
}

exports.INTERRUPTED = INTERRUPTED;
exports.LONGEST_TIMER_MS = LONGEST_TIMER_MS;
exports.Reports = Reports;
