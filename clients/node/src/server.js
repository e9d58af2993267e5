// Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token.

"use strict";

/** @import * as api from "./api.js" */
/** @import { IncomingMessage } from "node:http" */
const { consumers, fs, http, https } = require("./builtins.js");

/** The kind of work that ends by itself. A service has none. @typedef {"job" | "lock"} Kind */

const ADDRESS = /^(https?:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\])(?::\d{1,5})?)(\/[\w.~%/-]*)?$/i;

/** @implements {api.LockError} */
class LockError extends Error {
  /** @param {{detail: string, code: string, status: number}} problem */
  constructor({ detail, code, status }) {
    super(detail);
    this.code = code;
    this.status = status;
  }
}

/**
 * Returns the server's origin, and the path of the stream.
 * @param {string | undefined} url
 * @param {string} stream
 */
function checkTarget(url, stream) {
  if (typeof stream !== "string") throw new TypeError(`the stream's name must be a string, but is ${stream}`);
  const address = (url ?? (process.env.LEASEWARDEN_URL || "http://127.0.0.1:7070")).trim();
  const [, scheme = "http://", host = "", path = ""] = ADDRESS.exec(address) ?? [];
  const origin = scheme.toLowerCase() + host;
  if (!URL.canParse(origin)) throw new TypeError("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070");
  return [origin, `${path.replace(/\/+$/, "")}/v1/streams/${encodeURIComponent(stream)}`];
}

/** The requests for one stream, with the bearer token as it is now. */
class Server {
  url;
  #path;
  /** @type {Record<string, string>} */
  #headers = { "content-type": "application/json" };

  /**
   * @param {string | undefined} url
   * @param {string} stream
   * @param {Kind | "nested"} [kind]
   */
  constructor(url, stream, kind) {
    [this.url, this.#path] = checkTarget(url, stream);
    if (kind) this.#headers["leasewarden-kind"] = kind;
    const file = process.env.LEASEWARDEN_TOKEN_FILE;
    if (file) {
      const token = fs.readFileSync(file, "utf8").trim();
      if (!/^[ -~]+$/.test(token)) throw new TypeError(`the token file ${file} must have one line of ASCII text`);
      this.#headers.authorization = `Bearer ${token}`;
    }
  }

  /** @param {string} action */
  options(action) {
    const headers = action === "lead" ? { ...this.#headers, "leasewarden-reports": "outcome" } : this.#headers;
    return { method: "POST", path: `${this.#path}/${action}`, headers, agent: false };
  }

  /**
   * @param {string} action
   * @param {object} body
   * @param {AbortSignal} signal closes the connection
   * @param {() => void} [onConnect] runs before the first byte is sent
   */
  async post(action, body, signal, onConnect = () => {}) {
    const { request } = this.url.startsWith("https:") ? https : http;
    const options = { ...this.options(action), signal };
    /** @type {IncomingMessage} */
    const reply = await new Promise((resolve, reject) => {
      const sent = request(this.url, options, resolve).on("error", reject);
      sent.once("socket", (socket) => socket.prependOnceListener("connect", onConnect)).end(JSON.stringify(body));
    });
    const status = Number(reply.statusCode);
    if (status < 300) return reply;
    throw new LockError(this.parse(await consumers.text(reply), ["status", "code", "detail"], status));
  }

  /**
   * Reads an object with these fields.
   * @param {string} json
   * @param {string[]} fields
   */
  parse(json, fields, status = 200) {
    try {
      const value = JSON.parse(json);
      if (fields.every((field) => field in value)) return value;
    } catch {
      // This comes from a gateway, or from a wrong port.
    }
    const detail = `${this.url} does not answer like \`leasewarden serve\` (status ${status}). Check LEASEWARDEN_URL`;
    throw new LockError({ status, code: "unknown", detail });
  }
}

exports.LockError = LockError;
exports.Server = Server;
exports.checkTarget = checkTarget;
