"use strict";

// Decides which bytes a handler's result stands for, and refuses a result whose content would be lost.

/** @typedef {string | Uint8Array} Chunk */

const textType = "text/plain; charset=utf-8";
const bytesType = "application/octet-stream";

/**
 * Returns a name such as "Response" or "Map". Unlike instanceof, it also knows the classes of packages such as undici,
 * and does not make Node load its fetch.
 *
 * @param {any} value
 * @returns {string}
 */
function kindOf(value) {
  return value?.[Symbol.toStringTag] ?? typeof value;
}

/**
 * @param {any} value
 * @returns {boolean} whether the value produces its content in chunks
 */
function isStream(value) {
  if (typeof value?.toJSON === "function") return false;
  return (typeof value?.[Symbol.asyncIterator] === "function" && !isPage(value)) || kindOf(value) === "Generator";
}

/**
 * @param {any} iterable
 * @returns {boolean} whether it holds a list and has no methods of a stream, like a page of results from an API's client
 */
function isPage(iterable) {
  return Object.values(iterable).some(Array.isArray) && !(iterable.pipe || iterable.getReader || iterable.next);
}

/**
 * @param {unknown} value
 * @returns {Chunk | undefined} the value as text or bytes, if it is one of them
 */
function asChunk(value) {
  if (typeof value === "string" || value instanceof Uint8Array) return value;
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (value instanceof DataView) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  return undefined;
}

/**
 * @param {Chunk} chunk
 * @returns {string} the Content-Type, unless the handler names one
 */
function typeOf(chunk) {
  return typeof chunk === "string" ? textType : bytesType;
}

/**
 * Returns the body and the Content-Type for a value that is no stream.
 *
 * @param {unknown} value
 * @returns {{body: Chunk, type?: string}}
 */
function encode(value) {
  if (value === undefined || value === null) return { body: "" };
  const chunk = asChunk(value);
  if (chunk !== undefined) return { body: chunk, type: typeOf(chunk) };
  if (typeof value === "object") return { body: toJSON(value), type: "application/json" };
  if (typeof value === "function" || typeof value === "symbol") throw new TypeError(`a ${typeof value} cannot be sent`);
  return { body: String(value), type: textType };
}

/**
 * @param {object} value
 * @returns {string}
 */
function toJSON(value) {
  if ("pipe" in value && typeof value.pipe === "function") {
    throw new TypeError("this stream cannot be sent, because it is not async iterable: pipe it into a PassThrough");
  }
  const text = JSON.stringify(value);
  // A replacer is slow, so it runs only if something may have been lost.
  return text.includes("{}") ? JSON.stringify(value, refuseHiddenContent) : text;
}

/**
 * A replacer for JSON.stringify, which writes {} for a Map, a Set, a Promise, a stream and the like.
 *
 * @param {string} key
 * @param {any} value
 */
function refuseHiddenContent(key, value) {
  if (!isStream(value) && !hidesContent(value)) return value;
  const place = key === "" ? "the result" : `the result's field ${key}`;
  throw new TypeError(`${place} cannot be sent, because JSON has no form for this: ${value.constructor?.name || kindOf(value)}`);
}

/**
 * @param {any} value
 * @returns {boolean} whether it is a built-in object that has no properties, but is not empty. An error's text is not meant for callers.
 */
function hidesContent(value) {
  const isBuiltIn = typeof value === "object" && kindOf(value) !== "object" && !(value instanceof Error);
  return isBuiltIn && Object.keys(value).length === 0 && (value.size ?? value.byteLength) !== 0;
}

module.exports = { asChunk, encode, isStream, kindOf, typeOf };
