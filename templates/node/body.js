"use strict";

// Reads the body of a request into memory, and unpacks it.

const { constants } = require("node:buffer");

const { RequestError } = require("./errors");

/** @typedef {import("node:http").IncomingMessage} IncomingMessage */

/** With RAW_BODY=true, the handler gets the bytes as they were sent. */
const keepsRawBody = process.env.RAW_BODY === "true";

/** @type {Record<string, number>} */
const units = { k: 1e3, K: 1e3, M: 1e6, G: 1e9, T: 1e12, Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40 };

const maxBody = readMaxBody();

// However short an object or array is in JSON, it needs about 100 bytes when it is parsed. At max_body=8Mi, a million fit.
const maxObjects = maxBody / 8;

/** @type {Map<string, "gunzipSync" | "inflateSync" | "brotliDecompressSync">} */
const unpackers = new Map([
  ["gzip", "gunzipSync"],
  ["x-gzip", "gunzipSync"],
  ["deflate", "inflateSync"],
  ["br", "brotliDecompressSync"],
]);

// Other values of Content-Encoding, such as the "UTF-8" of some clients, are left to the handler.
const compression = /\b(gzip|deflate|br|zstd|compress)\b/;

/**
 * Returns the body. After unpacking it, readBody changes the request's headers to match.
 *
 * @param {IncomingMessage} request
 * @returns {Promise<Buffer>}
 */
async function readBody(request) {
  const { headers } = request;
  if (!headers["content-length"] && !headers["transfer-encoding"]) return Buffer.alloc(0);
  let body = await receive(request);
  if (body.length === 0 || keepsRawBody) return body;

  const encoding = headers["content-encoding"]?.toLowerCase() ?? "";
  if (compression.test(encoding)) {
    body = unpack(body, encoding);
    delete headers["content-encoding"];
    delete headers["transfer-encoding"];
    headers["content-length"] = String(body.length);
  }
  const isJSON = /^[^;]*json\s*(;|$)/i.test(headers["content-type"] ?? "");
  if (isJSON && hasTooManyObjects(body)) {
    throw new RequestError(413, "the request's JSON has more objects and arrays than max_body allows");
  }
  return body;
}

/**
 * fwatchdog limits the size: above max_body, it aborts the request.
 *
 * @param {IncomingMessage} request
 * @returns {Promise<Buffer>}
 */
function receive(request) {
  return new Promise((resolve, reject) => {
    /** @type {Buffer[]} */
    const parts = [];
    request.on("data", (part) => parts.push(part));
    request.on("error", reject);
    request.on("end", () => resolve(Buffer.concat(parts.splice(0)))); // the listeners must not keep a second copy
  });
}

/**
 * Unpacks synchronously, so that many small requests cannot all grow to max_body at once.
 *
 * @param {Buffer} packed
 * @param {string} encoding
 * @returns {Buffer}
 */
function unpack(packed, encoding) {
  const unpacker = unpackers.get(encoding);
  if (!unpacker) throw new RequestError(415, "the request's Content-Encoding is not gzip, deflate or br");
  try {
    return require("node:zlib")[unpacker](packed, { maxOutputLength: maxBody });
  } catch (error) {
    if (error instanceof RangeError) throw new RequestError(413, "the request's unpacked body is larger than max_body");
    throw new RequestError(400, `the request's body is not valid ${encoding}`);
  }
}

/**
 * @param {Buffer} json
 * @returns {boolean}
 */
function hasTooManyObjects(json) {
  if (json.length <= 2 * maxObjects) return false; // each needs two brackets
  let count = 0;
  for (const bracket of Buffer.from("{[")) {
    for (let at = json.indexOf(bracket); at >= 0; at = json.indexOf(bracket, at + 1)) count++;
  }
  return count > maxObjects;
}

/** @returns {number} the setting max_body in bytes. fwatchdog has checked its form, such as 1.5Gi. */
function readMaxBody() {
  const setting = (process.env.WATCHDOG_MAX_BODY || process.env.max_body || "").trim();
  const unit = setting.replace(/.*[\d.]/, "");
  const bytes = Math.ceil(parseFloat(setting) * (units[unit] ?? 1));
  return Math.min(bytes || Infinity, constants.MAX_LENGTH);
}

module.exports = { keepsRawBody, readBody };
