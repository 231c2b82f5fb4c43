"use strict";

// Finishes the running requests after SIGTERM, and then exits.

/** @param {import("node:http").Server} server */
function stopAtSignal(server) {
  let running = 0;
  let whenIdle = () => {};
  server.on("request", (_, response) => {
    running++;
    response.once("close", () => {
      running--;
      if (running === 0) whenIdle();
    });
  });

  // This listener comes first and removes itself, so the handler's own listeners find what they would without it.
  process.prependOnceListener("SIGTERM", () => {
    // A handler that listens may still be saving its data. The process then ends when it exits, or has nothing left to do.
    const handlerListens = process.listenerCount("SIGTERM") > 0;
    whenIdle = handlerListens ? () => server.closeAllConnections() : () => process.exit();
    server.close();
    if (running === 0) whenIdle();
  });
}

module.exports = { stopAtSignal };
