// One request and its reply, on a connection that is kept for the next request.

"use strict";

/** @import { ClientRequest, RequestOptions } from "node:http" */
const { crypto, http, https, timers } = require("./builtins.js");
const { attempt } = require("./errors.js");

// The fake timers of a user's test must neither end a request, nor let it wait for ever.
const { clearTimeout, setTimeout } = timers;

// The server closes a connection after 10 idle seconds. With the default of `keepAliveMsecs`, TCP would end a leadership after 11 s
// without a network, whatever its TTL is.
const KEEPING = { keepAlive: true, timeout: 5000, keepAliveMsecs: 7200000 };
// Unlike the global agents, these use no proxy. Their idle connections do not keep the process from exiting.
const AGENTS = { http: new http.Agent(KEEPING), https: new https.Agent(KEEPING) };

class Exchange {
  /** Just before the first byte was sent. */
  asked = NaN;
  /** The name by which the server knows a plain lock before its grant. @type {string | undefined} */
  session;
  status = 0;
  /** Whether the server has the request, and may send more of its reply. */
  isOpen = false;
  /** Why the reply cannot be read any further. @type {unknown} */
  error;
  #text = "";
  #isOver = false;
  #wake = () => {};
  /** @type {ClientRequest | undefined} */
  #request;
  /** @type {NodeJS.Timeout | undefined} */
  #deadline;

  /**
   * @param {RequestOptions} options
   * @param {string} body
   * @param {boolean} isSession
   */
  constructor(options, body, isSession) {
    this.#send(options, body, isSession);
  }

  /** Returns the next part of the reply, or nothing at its end. A refusal comes in one part. */
  async read() {
    while (!this.#text && !this.#isOver && !this.error) await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    const text = this.#text;
    this.#text = "";
    if (!text && this.error) throw this.error;
    return text;
  }

  /** @param {number} ms closes the connection unless the reply has ended by then */
  limit(ms) {
    if (!this.#isOver) this.#deadline = setTimeout(() => this.close(new Error("the request timed out")), ms);
  }

  /** @param {unknown} error ends `read`, but leaves the connection open */
  interrupt(error) {
    this.error ??= error;
    this.#wake();
  }

  /**
   * Closes the connection, unless the reply is complete.
   * @param {unknown} [error]
   */
  close(error) {
    if (this.#isOver) return;
    this.#isOver = true;
    this.isOpen = false;
    clearTimeout(this.#deadline);
    this.#request?.destroy();
    this.interrupt(error);
  }

  /**
   * @param {RequestOptions} options
   * @param {string} body
   * @param {boolean} isSession
   */
  #send(options, body, isSession) {
    const [client, agent] = options.protocol === "https:" ? [https, AGENTS.https] : [http, AGENTS.http];
    const request = (this.#request = client.request({ ...options, agent }));
    if (isSession) request.setHeader("leasewarden-session", (this.session = crypto.randomUUID()));
    const mayRepeat = () => request.reusedSocket && !this.#isOver && !this.error;
    const repeat = () => {
      // The other idle connections are probably of no use either. Without them, the agent opens a new one, so this happens only once.
      for (const socket of [request.socket, ...Object.values(agent.freeSockets).flat()]) socket?.destroy();
      this.status = 0;
      this.isOpen = false;
      this.#send(options, body, isSession);
    };
    const open = () => {
      this.asked = performance.now();
      this.isOpen = !this.#isOver;
    };
    // Nothing is sent while the caller blocks the event loop. If that time counted, each term would be shorter by as much.
    request.on("socket", (socket) => (socket.connecting ? socket.prependOnceListener("connect", open) : open()));
    request.on("error", (error) => {
      if (request !== this.#request) return;
      if (!this.status && mayRepeat()) repeat();
      else this.close(error);
    });
    request.on("response", (reply) => {
      const status = (this.status = Number(reply.statusCode));
      let refusal = "";
      reply.setEncoding("utf8").on("error", (error) => this.close(error));
      reply.on("data", (part) => {
        if (status >= 300) return void (refusal += part);
        this.#text += part;
        this.#wake();
      });
      reply.on("end", () => {
        // A Service may have a new server by now.
        if (status >= 300 && mayRepeat() && (status === 421 || attempt(() => JSON.parse(refusal).code === "stopping", false))) return repeat();
        this.#text += refusal;
        this.close();
      });
    });
    request.end(body);
  }
}

exports.Exchange = Exchange;
