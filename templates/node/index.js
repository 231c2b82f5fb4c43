"use strict";

// Serves function/handler.js on loopback, for fwatchdog in http mode.

const http = require("node:http");
const { parse } = require("node:querystring");

const { loadHandler } = require("./load");
const { stopAtSignal } = require("./stop");

// fwatchdog has these timeouts. If this server closed an idle connection, fwatchdog
// could be sending the next request on it.
const noTimeouts = { keepAliveTimeout: 0, headersTimeout: 0, requestTimeout: 0 };

// Connections that can wait to be accepted. fwatchdog opens one for each concurrent
// request.
const backlog = 1024;

class BadRequest extends Error {}

// parseBody returns an object for JSON and forms, a string for text and without a
// type, and otherwise a Buffer. With RAW_BODY=true it always returns a Buffer.
function parseBody(type, raw) {
  if (process.env.RAW_BODY === "true") return raw;
  type = (type || "text/plain").split(";")[0].trim().toLowerCase();
  if (type === "application/json" || type.endsWith("+json")) {
    if (raw.length === 0) return {};
    try {
      return JSON.parse(raw.toString());
    } catch {
      throw new BadRequest("the request's body is not JSON");
    }
  }
  if (type === "application/x-www-form-urlencoded") return { ...parse(raw.toString()) };
  return type.startsWith("text/") ? raw.toString() : raw;
}

// splitTarget returns the path of a request, not decoded, and the query.
function splitTarget(target) {
  const at = target.indexOf("?");
  return at < 0 ? [target, ""] : [target.slice(0, at), target.slice(at + 1)];
}

class FunctionEvent {
  constructor(request, body) {
    const [path, query] = splitTarget(request.url);
    this.method = request.method;
    this.path = path;
    this.query = { ...parse(query) };
    this.headers = request.headers;
    this.body = body;
  }
}

// FunctionContext sends the response: once, by succeed, fail, or the value that the
// handler returns.
class FunctionContext {
  constructor(send) {
    this.send = send;
    this.sent = false;
    this.statusCode = 200;
    this.headerValues = {};
  }

  status(code) {
    if (code === undefined) return this.statusCode;
    this.statusCode = code;
    return this;
  }

  headers(values) {
    if (values === undefined) return this.headerValues;
    this.headerValues = values;
    return this;
  }

  succeed(value) {
    if (this.sent) return;
    this.send(this.statusCode, this.headerValues, value);
    this.sent = true;
  }

  fail(value) {
    if (this.statusCode === 200) this.statusCode = 500;
    console.error(value);
    this.succeed(value instanceof Error ? value.message : value);
  }
}

function encode(value) {
  if (value === undefined || value === null) return ["", undefined];
  if (value instanceof Uint8Array) return [value, "application/octet-stream"];
  if (typeof value === "object") return [JSON.stringify(value), "application/json"];
  return [String(value), "text/plain; charset=utf-8"];
}

function send(response, status, headers, value) {
  const [body, type] = encode(value);
  if (type) response.setHeader("Content-Type", type);
  for (const [name, text] of Object.entries(headers)) response.setHeader(name, text);
  response.removeHeader("Transfer-Encoding");
  if (status !== 204 && status !== 304) response.setHeader("Content-Length", Buffer.byteLength(body));
  response.writeHead(status);
  response.end(body);
}

// sendError replaces a response that has not been sent yet, and aborts it otherwise.
function sendError(response, status, text) {
  if (response.headersSent) {
    response.destroy();
    return;
  }
  for (const name of response.getHeaderNames()) response.removeHeader(name);
  send(response, status, {}, `${text}\n`);
}

// trySend catches errors, for example an invalid header. In a callback they would
// terminate the process.
function trySend(response, ...result) {
  try {
    send(response, ...result);
  } catch (e) {
    console.error(e);
    sendError(response, 500, "the function failed");
  }
}

async function read(request) {
  const parts = [];
  for await (const part of request) parts.push(part);
  return Buffer.concat(parts);
}

async function invoke(handler, request, response) {
  const body = parseBody(request.headers["content-type"], await read(request));
  const context = new FunctionContext((...result) => trySend(response, ...result));
  const callback = (err, value) => (err ? context.fail(err) : context.succeed(value));
  const result = await handler(new FunctionEvent(request, body), context, callback);
  // A handler with a callback parameter can respond later.
  if (result !== undefined || handler.length < 3) {
    context.succeed(result === context ? undefined : result);
  }
}

async function serve(handler, request, response) {
  try {
    await invoke(handler, request, response);
  } catch (e) {
    if (request.destroyed && !request.complete) return; // the client has disconnected
    if (e instanceof BadRequest) {
      sendError(response, 400, e.message);
      return;
    }
    console.error(e);
    sendError(response, 500, "the function failed");
  }
}

loadHandler().then(
  (handler) => {
    const server = http.createServer(noTimeouts, (request, response) => serve(handler, request, response));
    stopAtSignal(server);
    server.listen({ host: "127.0.0.1", port: Number(process.env.http_port || 3000), backlog });
  },
  (e) => {
    console.error(e);
    process.exit(1); // the handler's timers and connections would keep the process running
  },
);
