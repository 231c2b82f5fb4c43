"use strict";

// Part of the image's build: moves what npm needs from function/ to ../install/, so that an edit of any other file
// repeats no installation. `weir up` follows the same rule.

const fs = require("node:fs");

const manifestNames = ["package.json", "package-lock.json", "npm-shrinkwrap.json", ".npmrc"];

// The scripts that npm install runs.
const installScripts = ["preinstall", "install", "postinstall", "prepublish", "preprepare", "prepare", "postprepare", "dependencies"];

// A version that is a path, such as file:rates, ./rates, lib/tax/rates or rates.tgz.
const localVersion = /"(file:|\.|[^":]*\/[^"]*\/|[^":]*\.(tgz|tar|tar\.gz)")/;

// A setting of .npmrc that names a file.
const fileSetting = /(cafile|certfile|keyfile)\s*=/;

/**
 * @param {string} name
 * @returns {string} the text of a handler's file, or "" if it is missing
 */
function read(name) {
  return fs.existsSync(`function/${name}`) ? fs.readFileSync(`function/${name}`, "utf8") : "";
}

/** @returns {boolean} whether npm needs more than the manifests */
function needsSources() {
  const manifest = JSON.parse(read("package.json").trim() || "{}");
  const { dependencies, optionalDependencies, peerDependencies, devDependencies, overrides } = manifest;
  return (
    localVersion.test(JSON.stringify([dependencies, optionalDependencies, peerDependencies, devDependencies, overrides])) ||
    installScripts.some((name) => manifest.scripts?.[name]) ||
    manifest.workspaces !== undefined ||
    fs.existsSync("function/binding.gyp") ||
    fileSetting.test(read(".npmrc"))
  );
}

const names = fs.readdirSync("function");
const needed = needsSources() ? names : names.filter((name) => manifestNames.includes(name));
fs.mkdirSync("../install");
for (const name of needed) {
  // A folder of an earlier layer cannot be renamed.
  fs.cpSync(`function/${name}`, `../install/${name}`, { recursive: true, verbatimSymlinks: true });
  fs.rmSync(`function/${name}`, { recursive: true });
}
