"use strict";

module.exports = async (event, context) => {
  if (event.method === "GET") {
    return context.status(200).succeed(`Hello from ${event.path}\n`);
  }
  return context.status(200).succeed(event.body);
};
