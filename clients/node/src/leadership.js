// Follows the server's lines while you lead. An outcome or a close of the connection releases the lock, so only `finish` does either.

"use strict";

/** @import * as api from "./api.js" */
/** @import { Exchange } from "./exchange.js" */
/** @import { Reports } from "./reports.js" */
/** @import { Kind } from "./server.js" */
const { isAbortOf, typeOf } = require("./errors.js");
const { DEADLINE_MS } = require("./exit.js");
const { isInsideWorkOf } = require("./nesting.js");
const { INTERRUPTED, LONGEST_TIMER_MS } = require("./reports.js");
const { LazyController, onAbort } = require("./signals.js");

/** @typedef {api.Grant & {stopping: boolean, isSession: boolean, instance: string, progressMs?: number}} Term */

/** @implements {api.Leadership} */
class Leadership {
  /** `{ ...leadership }` copies only the getters of the object itself. All objects share the functions, or V8 would slow each of them down. */
  static #SIGNALS = Object.fromEntries(
    ["stopping", "lost"].map((name) => [name, { ...Object.getOwnPropertyDescriptor(this.prototype, name), enumerable: true }]),
  );

  #stopping = new LazyController();
  #lost = new LazyController();
  /** @type {PromiseWithResolvers<void>} */
  #ended = Promise.withResolvers();
  /** Resolves when the lock is lost or released. */
  ended = this.#ended.promise;
  /** How the work has ended, if it did so by itself. @type {"failed" | "returned" | undefined} */
  ending = undefined;
  /** Whether the lock was lost before the work ended. */
  wasLost = false;
  /** Whether the work has asked if it still leads, in any way. */
  hasAsked = false;
  /** Whether the work has a mistake that another turn would repeat. */
  isRefused = false;
  /** A request to stop cannot cut a job or a plain lock short while the work has no way to know of it. */
  #excusesStop;
  #stream;
  #kind;
  #shutdown;
  #until;
  #connection;
  #reports;
  #isSession;
  #ignoreShutdown;
  /** Resolves when the reply has ended. */
  #following;
  /** @type {Promise<void> | undefined} */
  #released;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {string} stream
   * @param {Term} first
   * @param {AsyncIterable<Term>} terms
   * @param {Exchange} connection
   * @param {Reports} reports
   * @param {AbortSignal} [shutdown]
   * @param {Kind} [kind]
   */
  constructor(stream, first, terms, connection, reports, shutdown, kind) {
    this.token = first.token;
    this.#stream = stream;
    this.#kind = kind;
    this.#shutdown = shutdown;
    this.#until = first.until;
    this.#connection = connection;
    this.#reports = reports;
    this.#excusesStop = kind !== undefined;
    this.#isSession = first.isSession;
    // A job that has not seen the shutdown, and returns, has finished.
    this.#ignoreShutdown = onAbort(shutdown, () => (kind === "job" ? this.#stopping.abort() : this.#askToStop()));
    // Only the job itself can know that it is done. An exit from elsewhere, such as a signal handler, cuts it short.
    if (kind === "job") reports.isInterruptedByExit = (code) => code !== 0 || shutdown?.aborted || !isInsideWorkOf(this);
    Object.defineProperties(this, Leadership.#SIGNALS);
    this.#watchDeadline();
    this.#following = this.#follow(terms).catch((error) => this.#lose(error));
  }

  get stopping() {
    this.hasAsked = true;
    this.#excusesStop = false;
    return this.#stopping.signal;
  }

  get lost() {
    this.hasAsked = true;
    return this.#lost.signal;
  }

  isValid() {
    this.hasAsked = true;
    if (this.#stopping.aborted) this.#excusesStop = false;
    return this.isUndisturbed();
  }

  /** Whether nothing can have cut the work short. Unlike `isValid`, this is not for the work. */
  isUndisturbed() {
    return (this.#excusesStop || !this.#stopping.aborted) && this.timeLeft() > 0;
  }

  remaining() {
    this.hasAsked = true;
    return this.timeLeft();
  }

  /** Unlike `remaining`, this is not for the work. */
  timeLeft() {
    return this.#lost.aborted ? 0 : Math.max(0, this.#until - performance.now());
  }

  progress() {
    this.#reports.progress();
  }

  /** @param {string} message */
  fail(message) {
    this.#reports.fail(message);
    this.#askToStop();
  }

  release() {
    this.#excusesStop = false;
    void this.finish("unknown");
  }

  /** @param {unknown} error whether a shutdown, a request to stop or a loss has caused it */
  isAbort(error) {
    return isAbortOf(error, [this.#shutdown, this.#stopping.signal, this.#lost.signal]);
  }

  /** @param {unknown} error what the work has thrown. An abort is no failure, but shows that the work has seen the request to stop */
  noteError(error) {
    if (this.isAbort(error)) this.#askToStop();
    else this.fail(typeOf(error));
  }

  /** @param {string} message names the work's mistake. Throw the result */
  refuse(message) {
    this.isRefused = true;
    return new TypeError(message);
  }

  /**
   * Sends the outcome, and releases the lock. It never rejects.
   * @param {"finished" | "unknown"} outcome unless the work has failed, or was asked to stop
   */
  finish(outcome) {
    if (!this.#released) {
      if (this.#reports.hasFailed) this.ending = "failed";
      else if (this.isUndisturbed()) this.ending = "returned";
      this.wasLost = !this.timeLeft();
      if (this.wasLost) {
        this.#reports.fail("lost the lock");
        // No timer has noticed that yet if the work has blocked the event loop.
        this.#lose("the lock was not renewed in time. Does the work block the event loop?");
      }
      // No replica repeats this run. After a request from the server alone, only the server knows whether that is a failure.
      if (this.#kind === "job" && !this.ending && this.#shutdown?.aborted) this.#reports.fail(INTERRUPTED);
      this.#reports.settle(this.ending === "returned" ? outcome : "stopped");
      this.#released = this.#letGo();
      this.#end();
    }
    return this.#released;
  }

  async #letGo() {
    if (this.#isSession) this.#connection.limit(DEADLINE_MS);
    // The server ends the reply of a session after its outcome. The next request can then use that connection.
    if ((await this.#reports.end()) && this.#isSession) await this.#following;
    this.#connection.close();
  }

  /** @param {AsyncIterable<Term>} terms */
  async #follow(terms) {
    for await (const { until, stopping } of terms) {
      // If this process was busy or paused, the work may have seen the end, so the leadership must not come back.
      if (this.timeLeft() > 0) this.#until = until;
      this.#watchDeadline();
      if (stopping) this.#stopping.abort();
    }
    this.#lose("the connection has ended");
  }

  /** For a request that counts even if the work never looks at its leadership. */
  #askToStop() {
    this.#excusesStop = false;
    this.#stopping.abort();
  }

  #watchDeadline() {
    clearTimeout(this.#timer);
    const left = this.timeLeft();
    if (left > 0) this.#timer = setTimeout(() => this.#watchDeadline(), Math.min(left, LONGEST_TIMER_MS));
    else this.#lose("the lock was not renewed in time");
  }

  /** @param {unknown} reason */
  #lose(reason) {
    if (!this.#lost.aborted) process.emitWarning(`no longer leading ${JSON.stringify(this.#stream)}: ${reason}`, "Leasewarden");
    this.#end();
  }

  #end() {
    clearTimeout(this.#timer);
    this.#ignoreShutdown();
    this.#ended.resolve();
    this.#lost.abort();
    this.#stopping.abort();
  }
}

exports.Leadership = Leadership;
