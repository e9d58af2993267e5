// Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token.

/** @import * as api from "./api.js" */
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { inspect } from "node:util";

const ADDRESS = /^(https?:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\])(?::\d{1,5})?)(\/[\w.~%/-]*)?$/i;

/** @implements {api.LockError} */
export class LockError extends Error {
  /** @param {{detail: string, code: string, status: number}} problem */
  constructor({ detail, code, status }) {
    super(detail);
    this.code = code;
    this.status = status;
  }
}

/** @param {number | api.LeadOptions} options */
export function withDefaults(options = {}) {
  const { ttlMs = 15000, url, signal, watchdogMs } = typeof options === "object" ? options : { ttlMs: options };
  // JSON has null for NaN, which the server would take for the default.
  if (!Number.isFinite(ttlMs)) throw new TypeError(`ttlMs must be a number of milliseconds, but is ${ttlMs}`);
  if (watchdogMs !== undefined && !(Number.isFinite(watchdogMs) && watchdogMs >= 100)) {
    throw new TypeError(`watchdogMs must be a number of at least 100 milliseconds, or undefined, but is ${inspect(watchdogMs)}`);
  }
  return { ttlMs: Math.round(ttlMs), url, signal, watchdogMs: watchdogMs && Math.round(watchdogMs) };
}

/** The requests for one stream, with the bearer token as it is now. */
export class Server {
  #path;
  /** @type {Record<string, string>} */
  #headers = { "content-type": "application/json" };

  /**
   * @param {string | undefined} url
   * @param {string} stream
   */
  constructor(url, stream) {
    if (typeof stream !== "string") throw new TypeError(`the stream's name must be a string, but is ${stream}`);
    const address = (url || process.env.LEASEWARDEN_URL || "http://127.0.0.1:7070").trim();
    const [, scheme = "http://", host = "", path = ""] = ADDRESS.exec(address) ?? [];
    this.url = scheme.toLowerCase() + host;
    if (!URL.canParse(this.url)) throw new TypeError("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070");
    this.#path = `${path.replace(/\/+$/, "")}/v1/streams/${encodeURIComponent(stream)}`;
    const file = process.env.LEASEWARDEN_TOKEN_FILE;
    if (file) {
      const token = readFileSync(file, "utf8").trim();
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
   */
  async post(action, body, signal) {
    const { request } = this.url.startsWith("https:") ? https : http;
    const options = { ...this.options(action), signal };
    /** @type {http.IncomingMessage} */
    const reply = await new Promise((resolve, reject) => {
      request(this.url, options, resolve).on("error", reject).end(JSON.stringify(body));
    });
    const status = Number(reply.statusCode);
    if (status < 300) return reply;
    const problem = this.parse(await text(reply), ["status", "code", "detail"], status);
    if (/unknown field `watchdog_ms`/.test(problem.detail)) problem.detail = `${this.url} is too old for a watchdog. Update \`leasewarden serve\``;
    throw new LockError(problem);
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
