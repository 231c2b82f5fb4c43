"use strict";

// Serves the handler of function/ on loopback, for fwatchdog in http mode.

const http = require("node:http");

const { readBody } = require("./body");
const { loadHandler } = require("./load");
const { sendError } = require("./send");
const { prepareStop } = require("./stop");

// fwatchdog has these limits. If this server closed an idle connection, fwatchdog
// could be sending the next request on it.
const noLimits = { keepAliveTimeout: 0, headersTimeout: 0, requestTimeout: 0, maxHeaderSize: 2 ** 30 };

// Connections that can wait to be accepted. fwatchdog opens one for each concurrent request.
const backlog = 1024;

async function main() {
  const invoke = await loadHandler();
  const server = http.createServer(noLimits, async (request, response) => {
    try {
      await invoke(request, await readBody(request), response);
    } catch (error) {
      const isAbortedUpload = request.errored && error === request.errored;
      if (!isAbortedUpload) sendError(response, error);
    }
  });
  server.maxHeadersCount = 0;
  prepareStop(server);
  server.listen({ host: "127.0.0.1", port: Number(process.env.http_port || 3000), backlog });
}

main().catch((error) => {
  console.error(error);
  process.exit(1); // the handler's timers and connections would keep the process running
});
