"use strict";

// The same function for Express.
const express = require("express");

express()
  .use(express.raw({ type: () => true, limit: "9mb" }))
  .use((_, response) => response.send("hello\n"))
  .listen(process.env.PORT);
