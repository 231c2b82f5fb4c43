// A server with a cache. Each request builds rows and a buffer, waits as if for a database, and leaves
// both to the garbage collector.
const http = require("node:http");
const { setTimeout } = require("node:timers/promises");

const cache = Buffer.alloc(40 << 20, 1);

http
  .createServer(async (_, res) => {
    const rows = Array.from({ length: 2000 }, (_, id) => ({ id, name: `row ${id}` }));
    const buffer = Buffer.from(cache.subarray(0, 2 << 20));
    await setTimeout(50 + Math.random() * 100);
    res.setHeader("X-Size", rows.length + buffer.length);
    res.end("done\n");
  })
  .listen(Number(process.argv[2]), "127.0.0.1");
