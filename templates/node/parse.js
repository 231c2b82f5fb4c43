"use strict";

// Turns the bytes of a request's body into event.body. It refuses what it cannot decode without loss.

const { isUtf8 } = require("node:buffer");

const { RequestError } = require("./errors");

// It keeps a byte order mark, so that the text has the signature of the bytes.
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

const [percentSign, plusSign, space] = Buffer.from("%+ ");

/**
 * Returns an object for JSON and forms, a string for text, and otherwise the bytes.
 *
 * @param {Buffer} bytes
 * @param {string | undefined} contentType
 * @returns {unknown}
 */
function parseBody(bytes, contentType) {
  if (!contentType) return isUtf8(bytes) ? bytes.toString() : bytes;
  const type = contentType.split(";", 1)[0].trim().toLowerCase();
  if (type === "application/json" || type.endsWith("+json")) return parseJSON(bytes, contentType);
  if (type === "application/x-www-form-urlencoded") return parseFormInItsCharset(bytes, contentType);
  if (type.startsWith("text/")) return decode(bytes, decoderFor(bytes, contentType));
  return bytes;
}

/**
 * @param {Buffer} bytes
 * @param {string} contentType
 * @returns {typeof utf8}
 */
function decoderFor(bytes, contentType) {
  let charset = /;\s*charset=["']?([^\s;,"']+)/i.exec(contentType)?.[1].toLowerCase();
  if (!charset || charset === "utf-8" || bytes.length === 0) return utf8;
  if (charset === "us-ascii" && isUtf8(bytes)) return utf8; // TextDecoder would take it as Windows-1252
  // TextDecoder would take it as little-endian, whatever the byte order mark says.
  if (charset === "utf-16" && bytes[0] === 0xfe && bytes[1] === 0xff) charset = "utf-16be";
  try {
    return new TextDecoder(charset, { fatal: true });
  } catch {
    throw new RequestError(415, `the request's charset ${charset} is unknown`);
  }
}

/**
 * @param {Buffer} bytes
 * @param {typeof utf8} decoder
 * @returns {string}
 */
function decode(bytes, decoder) {
  try {
    return decoder.decode(bytes);
  } catch {
    throw new RequestError(400, `the request's body is not valid ${decoder.encoding}: name its type and charset in Content-Type`);
  }
}

/**
 * JSON should be UTF-8, and many clients name another charset by mistake. So that counts only if the bytes are no such JSON.
 *
 * @param {Buffer} bytes
 * @param {string} contentType
 * @returns {unknown}
 */
function parseJSON(bytes, contentType) {
  if (bytes.length === 0) return {};
  const text = isUtf8(bytes) && !bytes.includes(0) ? bytes.toString() : decode(bytes, decoderFor(bytes, contentType));
  try {
    return JSON.parse(text.replace(/^\uFEFF/, ""));
  } catch {
    throw new RequestError(400, "the request's body is not JSON");
  }
}

/**
 * A form may name its charset in a field, as browsers and PayPal do.
 *
 * @param {Buffer} bytes
 * @param {string} contentType
 * @returns {Record<string, string | string[]>}
 */
function parseFormInItsCharset(bytes, contentType) {
  try {
    return parseForm(bytes, decoderFor(bytes, contentType));
  } catch (error) {
    const charset = /(?:^|&)_?charset_?=([\w-]+)/.exec(bytes.toString("latin1"))?.[1];
    if (!charset) throw error;
    return parseForm(bytes, decoderFor(bytes, `; charset=${charset}`));
  }
}

/**
 * Returns the fields, with an array for a repeated name. Node's own parsers know only UTF-8, and replace invalid bytes.
 *
 * @param {Buffer} bytes
 * @param {typeof utf8} decoder
 * @returns {Record<string, string | string[]>}
 */
function parseForm(bytes, decoder) {
  /** @type {Record<string, string | string[]>} */
  const fields = Object.create(null); // a field may be named __proto__
  for (const [field] of bytes.toString("latin1").matchAll(/[^&]+/g)) {
    const [escapedName] = field.split("=", 1);
    const name = decodeFormText(escapedName, decoder);
    const value = decodeFormText(field.slice(escapedName.length + 1), decoder);
    const earlier = fields[name];
    if (earlier === undefined) fields[name] = value;
    else if (Array.isArray(earlier)) earlier.push(value);
    else fields[name] = [earlier, value];
  }
  return Object.setPrototypeOf(fields, Object.prototype);
}

/**
 * @param {string} escaped a name or value, with one character for each byte
 * @param {typeof utf8} decoder
 * @returns {string}
 */
function decodeFormText(escaped, decoder) {
  const isPlain = !/[%+\x80-\xff]/.test(escaped);
  return isPlain ? escaped : decode(unescapeInPlace(Buffer.from(escaped, "latin1")), decoder);
}

/**
 * @param {Buffer} bytes
 * @returns {Buffer} the bytes with a space for each +, and a byte for each escape such as %E9
 */
function unescapeInPlace(bytes) {
  let length = 0;
  for (let i = 0; i < bytes.length; i++) {
    let byte = bytes[i];
    if (byte === plusSign) {
      byte = space;
    } else if (byte === percentSign && hexDigit(bytes[i + 1]) >= 0 && hexDigit(bytes[i + 2]) >= 0) {
      byte = 16 * hexDigit(bytes[i + 1]) + hexDigit(bytes[i + 2]);
      i += 2;
    }
    bytes[length++] = byte;
  }
  return bytes.subarray(0, length);
}

/**
 * @param {number} byte
 * @returns {number} its value as a hexadecimal digit, or NaN
 */
function hexDigit(byte) {
  return parseInt(String.fromCharCode(byte), 16);
}

module.exports = { parseBody };
