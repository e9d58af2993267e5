// Follows the server's lines while you lead. Closing the connection releases the lock, so only `release` does that.

"use strict";

/** @import * as api from "./api.js" */
/** @import { Reports } from "./reports.js" */
/** @import { Kind } from "./server.js" */
const { events } = require("./builtins.js");
const { attempt } = require("./errors.js");
const { LONGEST_TIMER_MS } = require("./reports.js");
const { onAbort } = require("./signals.js");

/** @typedef {api.Grant & {stopping: boolean, instance: string, progressMs?: number}} Term */

/** @implements {api.Leadership} */
class Leadership {
  #stopping = new AbortController();
  #lost = new AbortController();
  stopping = this.#stopping.signal;
  lost = this.#lost.signal;
  /** How the work has ended, if it did so by itself. @type {"failed" | "returned" | undefined} */
  ending = undefined;
  /** Whether the lock was lost before the work ended. */
  wasLost = false;
  /** The server's request to stop cannot cut a job or a plain lock short while the work has no way to know of it. */
  #excusesStop;
  #stream;
  #until;
  #connection;
  #reports;
  /** @type {Promise<void> | undefined} */
  #released;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {string} stream
   * @param {Term} first
   * @param {AsyncIterable<Term>} terms
   * @param {AbortController} connection
   * @param {Reports} reports
   * @param {AbortSignal} [shutdown]
   * @param {Kind} [kind]
   */
  constructor(stream, first, terms, connection, reports, shutdown, kind) {
    this.token = first.token;
    this.#stream = stream;
    this.#until = first.until;
    this.#connection = connection;
    this.#reports = reports;
    this.#excusesStop = kind !== undefined;
    // The work may pass these to any number of calls. Node.js refuses the signals of jsdom, which have no limit.
    attempt(() => events.setMaxListeners(0, this.stopping, this.lost), undefined);
    const ignoreShutdown = onAbort(shutdown, () => this.#askToStop());
    onAbort(this.lost, ignoreShutdown);
    // `{ ...leadership }` would leave out a getter of the class.
    if (kind) Object.defineProperty(this, "stopping", { get: () => this.#revealStopping() });
    this.#watchDeadline();
    this.#follow(terms).catch((error) => this.#lose(error));
  }

  isValid() {
    if (this.#stopping.signal.aborted) this.#excusesStop = false;
    return this.isUndisturbed();
  }

  /** Whether nothing can have cut the work short. Unlike `isValid`, this is not for the work. */
  isUndisturbed() {
    return (this.#excusesStop || !this.#stopping.signal.aborted) && this.remaining() > 0;
  }

  remaining() {
    return this.lost.aborted ? 0 : Math.max(0, this.#until - performance.now());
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

  /**
   * Sends the outcome, and releases the lock. It never rejects.
   * @param {"finished" | "unknown"} outcome unless the work has failed, or was asked to stop
   */
  finish(outcome) {
    if (!this.#released) {
      if (this.#reports.hasFailed) this.ending = "failed";
      else if (this.isUndisturbed()) this.ending = "returned";
      this.wasLost = !this.remaining();
      if (this.wasLost) {
        this.#reports.fail("lost the lock");
        // No timer has noticed that yet if the work has blocked the event loop.
        this.#lose("the lock was not renewed in time. Does the work block the event loop?");
      }
      this.#reports.settle(this.isUndisturbed() ? outcome : "stopped");
      this.#released = this.#reports.end().then(() => this.#connection.abort());
      this.#end();
    }
    return this.#released;
  }

  /** @param {AsyncIterable<Term>} terms */
  async #follow(terms) {
    for await (const { until, stopping } of terms) {
      // If this process was busy or paused, the work may have seen the end, so the leadership must not come back.
      if (this.remaining() > 0) this.#until = until;
      this.#watchDeadline();
      if (stopping) this.#stopping.abort();
    }
  }

  #revealStopping() {
    this.#excusesStop = false;
    return this.#stopping.signal;
  }

  /** For a request from this program, rather than from the server. */
  #askToStop() {
    this.#excusesStop = false;
    this.#stopping.abort();
  }

  #watchDeadline() {
    clearTimeout(this.#timer);
    const left = this.remaining();
    if (left > 0) this.#timer = setTimeout(() => this.#watchDeadline(), Math.min(left, LONGEST_TIMER_MS));
    else this.#lose("the lock was not renewed in time");
  }

  /** @param {unknown} reason */
  #lose(reason) {
    if (!this.lost.aborted) process.emitWarning(`no longer leading ${JSON.stringify(this.#stream)}: ${reason}`, "Leasewarden");
    this.#end();
  }

  #end() {
    clearTimeout(this.#timer);
    this.#lost.abort();
    this.#stopping.abort();
  }
}

module.exports = { Leadership };
