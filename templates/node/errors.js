"use strict";

/** A RequestError is the caller's fault. The caller gets its status and its message. */
class RequestError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

module.exports = { RequestError };
