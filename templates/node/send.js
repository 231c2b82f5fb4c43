"use strict";

// Sends a handler's result, or an error in its place.

const { RequestError } = require("./errors");
const { labelAsUTF8, setHead, setHeaders } = require("./head");
const { ChunkReader } = require("./reader");
const { encode, isStream, kindOf } = require("./result");
const { sendResponseBody, sendStream } = require("./stream");

/** @typedef {import("node:http").ServerResponse} ServerResponse */
/** @typedef {import("./head").HeaderValues} HeaderValues */

/** The encodings that fetch unpacks, although it leaves the headers as they are. */
const unpackedByFetch = /\b(gzip|deflate|br|zstd)\b/i;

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
  const kind = kindOf(value);
  if (kind === "Promise") return sendResult(response, status, headers, await value);
  if (kind === "Blob" || kind === "File") return sendResponse(response, status, headers, new Response(value));
  if (kind === "Response") return sendResponse(response, status, headers, value);
  if (isStream(value)) {
    const reader = new ChunkReader(value, response);
    setHead(response, status, headers);
    return sendStream(response, reader);
  }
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
 * Sends a Response. A status other than 200 replaces its own, and its headers replace the given ones.
 *
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 * @param {Response} result
 */
async function sendResponse(response, status, headers, result) {
  if (result.bodyUsed) throw new TypeError("the Response cannot be sent, because its body has been read");
  const reader = result.body && new ChunkReader(result.body, response);
  setHead(response, status === 200 ? result.status : status, headers);
  setHeaders(response, result.headers);
  const isFetched = result.url !== "";
  if (isFetched && unpackedByFetch.test(result.headers.get("Content-Encoding") ?? "")) {
    response.removeHeader("Content-Encoding");
    response.removeHeader("Content-Length");
  }
  if (reader) return sendResponseBody(response, reader);
  if (response.req.method !== "HEAD" && response.hasHeader("Content-Length")) response.setHeader("Content-Length", 0);
  response.end();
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
