"use strict";

// Sets and reads the status and the headers of a response.

/** @typedef {import("node:http").ServerResponse} ServerResponse */
/** @typedef {string | number | string[]} HeaderValue */
/** @typedef {Record<string, HeaderValue> | Iterable<[string, HeaderValue]>} HeaderValues */

// Only the server knows how it sends a body.
const framingHeaders = ["transfer-encoding", "trailer"];

const otherCharset = /(;\s*charset=)(?!"?utf-8)[^;]*/i;

/**
 * @param {ServerResponse} response
 * @param {number} status
 * @param {HeaderValues} headers
 */
function setHead(response, status, headers) {
  if (!(status >= 200 && status <= 999)) throw new RangeError(`the status ${status} cannot be sent`);
  response.statusCode = status;
  setHeaders(response, headers);
}

/**
 * @param {ServerResponse} response
 * @param {HeaderValues} headers an object, or pairs in which a name may repeat, such as Headers
 */
function setHeaders(response, headers) {
  const arePairs = Symbol.iterator in headers;
  const given = new Set();
  for (const [name, value] of arePairs ? headers : Object.entries(headers)) {
    const key = name.toLowerCase();
    if (framingHeaders.includes(key)) continue;
    if (arePairs && given.has(key)) response.appendHeader(name, /** @type {string} */ (value));
    else response.setHeader(name, value);
    given.add(key);
  }
}

/**
 * Corrects the charset in Content-Type for a body of strings, which are always sent as UTF-8.
 *
 * @param {ServerResponse} response
 */
function labelAsUTF8(response) {
  const type = String(response.getHeader("Content-Type"));
  if (otherCharset.test(type)) response.setHeader("Content-Type", type.replace(otherCharset, "$1utf-8"));
}

/**
 * @param {ServerResponse} response
 * @returns {boolean} whether it has server-sent events
 */
function isEventStream(response) {
  return /^text\/event-stream/i.test(String(response.getHeader("Content-Type")));
}

module.exports = { isEventStream, labelAsUTF8, setHead, setHeaders };
