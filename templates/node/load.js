"use strict";

// Loads the function that the handler exports, from CommonJS or from an ES module.

const { existsSync } = require("node:fs");
const { basename, join } = require("node:path");
const { pathToFileURL } = require("node:url");

// With these, require says that only import can load a file: any ES module in an older Node,
// and one with a top-level await in a newer one.
const needsImport = ["ERR_REQUIRE_ESM", "ERR_REQUIRE_ASYNC_MODULE"];

/** @returns {string} the path of the handler's file */
function findHandler() {
  const path = join(__dirname, "function", "handler");
  try {
    return require.resolve(path);
  } catch (e) {
    if (existsSync(`${path}.mjs`)) return `${path}.mjs`;
    throw e;
  }
}

/** @returns {Promise<Function>} */
async function loadHandler() {
  const file = findHandler();
  let exported;
  try {
    // import would load CommonJS too, but without a module.parent, as if it were the main program.
    exported = require(file);
  } catch (e) {
    if (!needsImport.includes(/** @type {NodeJS.ErrnoException} */ (e)?.code ?? "")) throw e;
    exported = await import(pathToFileURL(file).href);
  }
  const handler = typeof exported === "function" ? exported : exported?.default;
  if (typeof handler !== "function") {
    throw new Error(
      `${basename(file)} exports no function, so the server does not start: ` +
        'write "module.exports = async (event, context) => ..." or "export default async (event, context) => ..."',
    );
  }
  return handler;
}

module.exports = { loadHandler };
