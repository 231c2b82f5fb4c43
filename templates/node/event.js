"use strict";

// Calls a handler with OpenFaaS's parameters: (event, context, callback).

const querystring = require("node:querystring");

const { keepsRawBody } = require("./body");
const { parseBody } = require("./parse");
const { send } = require("./send");

/** @typedef {import("node:http").IncomingMessage} IncomingMessage */
/** @typedef {import("node:http").ServerResponse} ServerResponse */
/** @typedef {import("./head").HeaderValues} HeaderValues */
/** @typedef {(error: unknown, value?: unknown) => void} Callback */
/** @typedef {(event: FunctionEvent, context: FunctionContext, callback: Callback) => unknown} Handler */

class FunctionEvent {
  /**
   * @param {IncomingMessage} request
   * @param {Buffer} body
   */
  constructor({ method, url = "", headers }, body) {
    const [path] = url.split("?", 1);
    this.method = method;
    this.path = path; // not decoded
    this.query = { ...querystring.parse(url.slice(path.length + 1), "&", "=", { maxKeys: 0 }) };
    this.headers = headers;
    this.body = keepsRawBody ? body : parseBody(body, headers["content-type"]);
  }
}

/** FunctionContext sends the response once: by succeed, by fail, or with the value that the handler returns. */
class FunctionContext {
  #response;
  sent = false;
  statusCode = 200;
  /** @type {HeaderValues} */
  headerValues = {};

  /** @param {ServerResponse} response */
  constructor(response) {
    this.#response = response;
  }

  /** @param {number} [code] */
  status(code) {
    if (code === undefined) return this.statusCode;
    this.statusCode = code;
    return this;
  }

  /** @param {HeaderValues} [values] */
  headers(values) {
    if (values === undefined) return this.headerValues;
    this.headerValues = values;
    return this;
  }

  /** @param {unknown} [value] */
  succeed(value) {
    if (this.sent) {
      console.error(new Error("this response is lost, because the request already has one: " +
        "to respond later, return a promise, or declare the third parameter (callback)"));
      return;
    }
    this.sent = true;
    send(this.#response, this.statusCode, this.headerValues, value);
  }

  /** @param {unknown} [value] */
  fail(value) {
    if (this.statusCode === 200) this.statusCode = 500;
    console.error(value);
    this.succeed(value instanceof Error ? value.message : value);
  }
}

/**
 * @param {Handler} handler
 * @returns {import("./load").Invoke}
 */
function invokerOf(handler) {
  return async (request, body, response) => {
    const context = new FunctionContext(response);
    /** @type {Callback} */
    const callback = (error, value) => (error ? context.fail(error) : context.succeed(value));
    const result = await handler(new FunctionEvent(request, body), context, callback);
    const respondsLater = result === undefined && handler.length >= 3;
    if (!context.sent && !respondsLater) context.succeed(result === context ? undefined : result);
  };
}

module.exports = { invokerOf };
