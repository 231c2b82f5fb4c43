// An app of bench/many_apps.go.
const { appendFileSync } = require("node:fs");
const express = require("express");

const { APP, RELEASE, PORT } = process.env;
/** @type {string[]} */
const writes = [];

process.on("SIGTERM", () => {
  appendFileSync(`${APP}.saved`, writes.join(""));
  process.exit();
});

express()
  .post("/", express.text(), (req, res) => {
    writes.push(req.body);
    res.send(`${APP} ${RELEASE} ${process.pid}`);
  })
  .listen(Number(PORT), "127.0.0.1");
