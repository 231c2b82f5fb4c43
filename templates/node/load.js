"use strict";

// Loads the handler, from CommonJS, an ES module or TypeScript.

const { existsSync } = require("node:fs");
const { basename, join } = require("node:path");
const { pathToFileURL } = require("node:url");

/**
 * Calls the handler for a request, and sends its result.
 *
 * @typedef {(request: import("node:http").IncomingMessage, body: Buffer, response: import("node:http").ServerResponse) => Promise<void>} Invoke
 */

// The first that exists is loaded. JavaScript comes first, because it may have been compiled from the TypeScript.
const handlerNames = ["handler.js", "handler", "handler.mjs", "handler.cjs", "handler.ts", "handler.mts", "handler.cts"];

// With these, require says that only import can load a file: any ES module in an older Node,
// and one with a top-level await in a newer one.
const needsImport = ["ERR_REQUIRE_ESM", "ERR_REQUIRE_ASYNC_MODULE"];

/** @returns {string} the path of the handler's file */
function findHandler() {
  const folder = join(__dirname, "function");
  const found = handlerNames.filter((name) => existsSync(join(folder, name)));
  if (found.length === 0) throw new Error("the function has no handler.js or handler.ts");
  if (found.length > 1) console.error(`the function has ${found.join(" and ")}: loading ${found[0]}`);
  return require.resolve(join(folder, found[0]));
}

/**
 * @param {string} file
 * @returns {Promise<any>} what the file exports
 */
async function loadModule(file) {
  try {
    // import would load CommonJS too, but without a module.parent, as if it were the main program.
    return require(file);
  } catch (e) {
    if (!needsImport.includes(/** @type {NodeJS.ErrnoException} */ (e)?.code ?? "")) throw e;
    return import(pathToFileURL(file).href);
  }
}

/** @returns {Promise<Invoke>} */
async function loadHandler() {
  const file = findHandler();
  const exported = await loadModule(file);
  const handler = typeof exported === "function" ? exported : (exported?.default ?? exported);
  if (typeof handler === "function") return require("./event").invokerOf(handler);
  if (typeof handler?.fetch === "function") return require("./fetch").invokerOf(handler);
  throw new Error(
    `${basename(file)} exports no function, so the server does not start: ` +
      'write "export default async (event, context) => ..." or "export default { fetch(request) { ... } }", or assign either to module.exports',
  );
}

module.exports = { loadHandler };
