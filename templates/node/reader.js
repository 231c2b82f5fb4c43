"use strict";

// Reads web streams, Node's streams and generators in one way.

const { setImmediate } = require("node:timers/promises");

const { asChunk, kindOf } = require("./result");

/** @typedef {import("./result").Chunk} Chunk */
/** @typedef {{next: () => Promise<{done?: boolean, value?: unknown}>, stop: () => Promise<unknown>}} Source */

/** A ChunkReader reads a stream for a response, and stops the stream if that response ends first. */
class ChunkReader {
  #source;
  #hasEnded = false;
  /** @type {Promise<Chunk | null> | undefined} */
  #next;

  /**
   * @param {unknown} stream
   * @param {import("node:http").ServerResponse} response
   */
  constructor(stream, response) {
    this.#source = sourceOf(stream);
    const stop = () => {
      // A stream that has failed rejects with that failure again.
      if (!this.#hasEnded) this.#source.stop().catch(() => {});
    };
    if (response.destroyed) stop();
    else response.on("close", stop);
  }

  /** @returns {Promise<Chunk | null>} the next chunk, or null at the end */
  read() {
    const next = this.peek();
    this.#next = undefined;
    return next;
  }

  /** @returns {Promise<Chunk | null>} what read will return */
  peek() {
    this.#next ??= this.#pull();
    return this.#next;
  }

  /** @returns {Promise<Chunk | null | undefined>} the same, or undefined if the stream is waiting for something */
  peekIfReady() {
    return Promise.race([this.peek(), setImmediate(undefined)]);
  }

  async #pull() {
    const { done, value } = await this.#source.next();
    if (done) {
      this.#hasEnded = true;
      return null;
    }
    const chunk = asChunk(value);
    if (chunk === undefined) throw new TypeError(`a stream must produce strings or bytes, but has produced this: ${kindOf(value)}`);
    return chunk;
  }
}

/**
 * An iterator's own return waits for the next chunk, so streams are stopped by their own methods.
 *
 * @param {any} stream
 * @returns {Source}
 */
function sourceOf(stream) {
  if (typeof stream.getReader === "function") {
    const reader = stream.getReader();
    return { next: () => reader.read(), stop: () => reader.cancel() };
  }
  const iterator = stream[Symbol.asyncIterator]?.() ?? stream;
  const next = () => iterator.next();
  if (typeof stream.pipe === "function" && typeof stream.destroy === "function") {
    stream.on("error", () => {}); // next throws it; without a listener, it would end the process
    return { next, stop: async () => stream.destroy() };
  }
  return { next, stop: async () => iterator.return?.() };
}

module.exports = { ChunkReader };
