"use strict";

// Decides what SIGTERM does. fwatchdog holds that signal back until the requests have ended, so it may simply end the
// process, which works even if the event loop hangs. But the signal can come sooner if any process catches it: the handler,
// or a child such as ffmpeg. For such handlers, the server catches it too, and finishes its requests first.

const { isEventStream } = require("./head");

/** @typedef {import("node:http").Server} Server */
/** @typedef {import("node:http").ServerResponse} ServerResponse */

// How often a stopping server checks whether its requests have ended, in milliseconds.
const checkInterval = 10;

/**
 * Call it after the handler has been loaded.
 *
 * @param {Server} server
 */
function prepareStop(server) {
  if (process.listenerCount("SIGTERM") > 0 || canStartChildren()) {
    finishRequestsAtSignal(server);
    return;
  }
  // Node catches the signal even without a listener. Removing the last one restores the system's default.
  const nothing = () => {};
  process.on("SIGTERM", nothing).off("SIGTERM", nothing);
}

/** @returns {boolean} whether the handler or one of its packages has imported node:child_process */
function canStartChildren() {
  return Reflect.get(process, "moduleLoadList").includes("NativeModule child_process");
}

/** @param {Server} server */
function finishRequestsAtSignal(server) {
  /** @type {Set<ServerResponse>} */
  const running = new Set();
  server.on("request", (_, response) => {
    running.add(response);
    response.on("close", () => running.delete(response));
  });

  // This listener comes first and removes itself, so the handler's own listeners find what they would without it.
  process.prependOnceListener("SIGTERM", () => {
    const handlerListens = process.listenerCount("SIGTERM") > 0;
    const timer = setInterval(() => {
      if (![...running].every(isEndless)) return;
      if (!handlerListens) process.exit();
      // The handler may still be saving its data. The process ends when it exits, or has nothing left to do.
      clearInterval(timer);
      server.close();
      server.closeAllConnections();
    }, checkInterval);
  });
}

/**
 * @param {ServerResponse} response
 * @returns {boolean} whether it is an event stream that lasts for as long as its client stays, which then reconnects
 */
function isEndless(response) {
  const { method, headers } = response.req;
  const subscribes = method === "GET" || headers["mcp-method"] === "subscriptions/listen";
  return subscribes && isEventStream(response) && !response.writableEnded;
}

module.exports = { prepareStop };
