"use strict";

// Sends a handler's result, or an error in its place.

const { RequestError } = require("./errors");
const { labelAsUTF8, setHead } = require("./head");
const { encode, isStream, kindOf } = require("./result");

/** @typedef {import("node:http").ServerResponse} ServerResponse */
/** @typedef {import("./head").HeaderValues} HeaderValues */

/** @type {typeof import("./stream") | undefined} */
let streamModule;

/** Most handlers never stream, and start sooner without this module. */
const streaming = () => (streamModule ??= require("./stream"));

/**
 * Sends a result. It never throws, because in a handler's callback that would end the process.
 *
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 * @param {unknown} value
 */
function send(response, status, headers, value) {
  sendResult(response, status, headers, value).catch((error) => sendError(response, error));
}

/**
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 * @param {any} value
 * @returns {Promise<void>}
 */
async function sendResult(response, status, headers, value) {
  if (value instanceof Error && status === 200) throw value;
  if (typeof value?.then === "function") return sendResult(response, status, headers, await value);
  const kind = kindOf(value);
  if (kind === "Blob" || kind === "File") return streaming().sendResponse(response, status, headers, new Response(value));
  if (kind === "Response") return streaming().sendResponse(response, status, headers, value);
  if (isStream(value)) return streaming().sendStream(response, status, headers, value);
  sendWhole(response, status, headers, value);
}

/**
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 * @param {unknown} value
 */
function sendWhole(response, status, headers, value) {
  const { body, type } = encode(value);
  if (type) response.setHeader("Content-Type", type);
  setHead(response, status, headers);
  if (typeof body === "string" && body !== "") labelAsUTF8(response);
  if (status !== 204 && status !== 304) response.setHeader("Content-Length", Buffer.byteLength(body));
  response.end(body);
}

/**
 * Replaces a response that has not begun, and aborts one that has, so that no client takes it for complete.
 *
 * @param {ServerResponse} response
 * @param {unknown} error
 */
function sendError(response, error) {
  const isCallersFault = error instanceof RequestError;
  const isDueToDisconnect = response.destroyed && isAbort(error);
  if (!isCallersFault && !isDueToDisconnect) console.error(error);
  if (response.writableEnded) return;
  if (response.headersSent) {
    response.destroy();
    return;
  }
  for (const name of response.getHeaderNames()) response.removeHeader(name);
  if (isCallersFault) sendWhole(response, error.status, {}, `${error.message}\n`);
  else sendWhole(response, 500, {}, "the function failed\n");
}

/**
 * @param {any} error
 * @returns {boolean} whether it is what request.signal or a stopped stream throws
 */
function isAbort(error) {
  return error?.name === "AbortError" || error?.code === "ERR_STREAM_PREMATURE_CLOSE";
}

module.exports = { send, sendError };
