// Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token.

"use strict";

/** @import * as api from "./api.js" */
const { fs } = require("./builtins.js");
const { Exchange } = require("./exchange.js");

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

/** @param {string} address */
function parseAddress(address) {
  const [, scheme = "http://", host = "", path = ""] = ADDRESS.exec(address.trim()) ?? [];
  const origin = scheme.toLowerCase() + host;
  const url = URL.parse(origin);
  if (!url) throw new TypeError("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070");
  return { address, origin, protocol: url.protocol, hostname: url.hostname.replace(/^\[|\]$/g, ""), port: url.port, path: path.replace(/\/+$/, "") };
}

/** Most programs have only one address. @type {ReturnType<typeof parseAddress> | undefined} */
let latest;

/** The requests for one stream. */
class Server {
  url;
  stream;
  #address;
  #path;

  /**
   * @param {string | undefined} url
   * @param {string} stream
   */
  constructor(url, stream) {
    if (typeof stream !== "string") throw new TypeError(`the stream's name must be a string, but is ${stream}`);
    const address = url ?? (process.env.LEASEWARDEN_URL || "http://127.0.0.1:7070");
    this.#address = latest = latest?.address === address ? latest : parseAddress(address);
    this.#path = `${latest.path}/v1/streams/${encodeURIComponent(stream)}`;
    this.url = latest.origin;
    this.stream = stream;
  }

  /**
   * The options of a request, with the bearer token as it is now.
   * @param {string} action
   * @param {Kind | "nested"} [kind]
   */
  options(action, kind) {
    /** @type {Record<string, string>} */
    const headers = { "content-type": "application/json" };
    if (action === "lead") headers["leasewarden-reports"] = "outcome";
    if (kind) headers["leasewarden-kind"] = kind;
    const file = process.env.LEASEWARDEN_TOKEN_FILE;
    if (file) {
      const token = fs.readFileSync(file, "utf8").trim();
      if (!/^[ -~]+$/.test(token)) throw new TypeError(`the token file ${file} must have one line of ASCII text`);
      headers.authorization = `Bearer ${token}`;
    }
    const { protocol, hostname, port } = this.#address;
    return { protocol, hostname, port, method: "POST", path: `${this.#path}/${action}`, headers };
  }

  /**
   * Returns the whole reply, or throws its refusal.
   * @param {string} action
   * @param {object} body
   * @param {number} limitMs
   */
  async post(action, body, limitMs) {
    const exchange = new Exchange(this.options(action), JSON.stringify(body), false);
    exchange.limit(limitMs);
    let text = "";
    for (let part; (part = await this.read(exchange)); ) text += part;
    return text;
  }

  /**
   * Returns the next part of a reply, or throws its refusal.
   * @param {Exchange} exchange
   */
  async read(exchange) {
    const text = await exchange.read();
    if (exchange.status < 300) return text;
    throw new LockError(this.parse(text, ["status", "code", "detail"], exchange.status));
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
