"use strict";

// Sends a body while it is being produced.

const { setImmediate } = require("node:timers/promises");

const { isEventStream, labelAsUTF8, setHead, setHeaders } = require("./head");
const { ChunkReader } = require("./reader");
const { typeOf } = require("./result");

/** @typedef {import("node:http").ServerResponse} ServerResponse */
/** @typedef {import("./head").HeaderValues} HeaderValues */
/** @typedef {InstanceType<typeof ChunkReader>} Reader */
/** @typedef {import("./result").Chunk} Chunk */

/** The encodings that fetch unpacks, although it leaves the headers as they are. */
const unpackedByFetch = /\b(gzip|deflate|br|zstd)\b/i;

/**
 * Sends a stream or a generator. Its first chunk decides the default Content-Type.
 *
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 * @param {unknown} stream
 */
async function sendStream(response, status, headers, stream) {
  const reader = new ChunkReader(stream, response);
  setHead(response, status, headers);
  const first = await awaitFirstChunk(response, reader);
  if (first && !response.hasHeader("Content-Type")) response.setHeader("Content-Type", typeOf(first));
  if (typeof first === "string") labelAsUTF8(response);
  await sendChunks(response, reader);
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
 * Sends the body of a Response. That is always a stream, but most are complete at once, and get a Content-Length.
 *
 * @param {ServerResponse} response
 * @param {Reader} reader
 */
async function sendResponseBody(response, reader) {
  const first = await awaitFirstChunk(response, reader);
  if (!first || response.hasHeader("Content-Length") || !mayHaveBody(response)) return sendChunks(response, reader);
  await reader.read();
  if ((await reader.peekIfReady()) === null) {
    response.end(first);
    return;
  }
  await write(response, first);
  await sendChunks(response, reader);
}

/**
 * The headers wait for the first chunk, so that a stream that cannot begin gives 500. Those of an event stream do not,
 * because its first event may take hours.
 *
 * @param {ServerResponse} response
 * @param {Reader} reader
 */
function awaitFirstChunk(response, reader) {
  return isEventStream(response) ? reader.peekIfReady() : reader.peek();
}

/**
 * Sends the remaining chunks, and fails if they do not add up to the handler's Content-Length.
 *
 * @param {ServerResponse} response
 * @param {Reader} reader
 */
async function sendChunks(response, reader) {
  if (!mayHaveBody(response)) {
    response.end();
    return;
  }
  if (isEventStream(response)) response.flushHeaders();
  const statedLength = Number(response.getHeader("Content-Length") ?? Infinity);
  let length = 0;
  while (!response.destroyed) {
    const chunk = await reader.read();
    if (chunk === null) break;
    length += Buffer.byteLength(chunk);
    // After the last stated byte, the client could no longer be told of a failure.
    const isTooLong = length === statedLength ? (await reader.peek())?.length : length > statedLength;
    if (isTooLong) throw new RangeError("the stream is longer than its Content-Length");
    await write(response, chunk);
  }
  if (response.destroyed) return;
  if (statedLength !== Infinity && length !== statedLength) throw new RangeError("the stream is shorter than its Content-Length");
  response.end();
}

/**
 * Waits until the system has taken the chunk, or the client has left, and then lets other requests run.
 *
 * @param {ServerResponse} response
 * @param {Chunk} chunk
 */
async function write(response, chunk) {
  await new Promise((resolve) => response.write(chunk, resolve));
  await setImmediate();
}

/** @param {ServerResponse} response */
function mayHaveBody({ req, statusCode }) {
  return req.method !== "HEAD" && statusCode !== 204 && statusCode !== 304;
}

module.exports = { sendResponse, sendStream };
