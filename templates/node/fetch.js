"use strict";

// Calls a handler that takes a Request and returns a Response, such as a Hono app.

const { RequestError } = require("./errors");
const { kindOf } = require("./result");
const { send } = require("./send");

/** @typedef {{fetch: (request: Request) => unknown}} App */

/**
 * @param {App} app
 * @returns {import("./load").Invoke}
 */
function invokerOf(app) {
  return async (request, body, response) => {
    const result = await app.fetch(toRequest(request, body, signalOf(response)));
    if (kindOf(result) !== "Response") throw new TypeError(`fetch must return a Response, but has returned this: ${kindOf(result)}`);
    send(response, 200, {}, result);
  };
}

/**
 * @param {import("node:http").IncomingMessage} request
 * @param {Buffer} body
 * @param {AbortSignal} signal
 * @returns {Request}
 */
function toRequest({ method, url, headers }, body, signal) {
  const hasBody = body.length > 0 && method !== "GET" && method !== "HEAD";
  const options = {
    method,
    headers: /** @type {Record<string, string>} */ (headers),
    body: hasBody ? streamOf(body) : null,
    duplex: "half",
    signal,
  };
  try {
    return new Request(`http://${headers.host}${url}`, options);
  } catch {
    throw new RequestError(400, "the request's method or Host is not allowed in a Request");
  }
}

/**
 * A Request would copy a Buffer twice.
 *
 * @param {Buffer} bytes
 * @returns {ReadableStream<Uint8Array>}
 */
function streamOf(bytes) {
  return new ReadableStream({
    start(controller) {
      controller.enqueue(bytes);
      controller.close();
    },
  });
}

/**
 * @param {import("node:http").ServerResponse} response
 * @returns {AbortSignal} a signal that is aborted if the client leaves before the response is complete
 */
function signalOf(response) {
  const controller = new AbortController();
  response.on("close", () => {
    if (!response.writableFinished) controller.abort();
  });
  return controller.signal;
}

module.exports = { invokerOf };
