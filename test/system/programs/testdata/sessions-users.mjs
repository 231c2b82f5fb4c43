// Users come until a second replica has one of them, and then most leave. Nobody's session may move or fail meanwhile.
// The arguments are the kind of user, the URL for programs, and the URL for browsers.
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { setTimeout } from 'node:timers/promises';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { StreamableHTTPClientTransport } from '@modelcontextprotocol/sdk/client/streamableHttp.js';
import { chromium } from 'playwright-core';
import { io } from 'socket.io-client';

const [kind, url, browserURL] = process.argv.slice(2);
const browser = kind === 'mcp' ? null : await chromium.launch({
  executablePath: process.env.CHROMIUM ?? execSync('command -v chromium').toString().trim(),
  args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE *.localhost'],
});

async function openPage() {
  const page = await browser.newPage(); // with its own cookies
  page.setDefaultTimeout(120_000);
  await page.goto(browserURL);
  return page;
}

// Long polling sends each message as a request of its own.
const polling = { transports: ['polling'], reconnection: false, ackTimeout: 60_000 };

// Each opens a session. Its method where uses it, and returns the ID of the server's process.
const clients = {
  async mcp() {
    const client = new Client({ name: 'test', version: '1' });
    await client.connect(new StreamableHTTPClientTransport(new URL(`${url}/mcp`)));
    return { where: async () => (await client.callTool({ name: 'where' })).content[0].text, close: () => client.close() };
  },
  async 'socket.io'() {
    const page = await openPage();
    await page.waitForFunction(() => globalThis.io);
    const socket = await page.evaluateHandle(options => globalThis.io(options), polling);
    return { where: () => socket.evaluate(s => s.emitWithAck('where')), close: () => page.close() };
  },
  async 'socket.io without cookies'() {
    const socket = io(new URL(url).origin, { ...polling, path: `${new URL(url).pathname}/socket.io` });
    return { where: () => socket.emitWithAck('where'), close: () => socket.close() };
  },
  async streamlit() {
    const page = await openPage();
    let size = 0;
    const where = async () => {
      await page.locator('input[type=file]').setInputFiles({ name: 'a.txt', mimeType: 'text/plain', buffer: Buffer.alloc(++size) });
      return (await page.getByText(`Received ${size} bytes`).textContent()).split(' ').at(-1);
    };
    return { where, close: () => page.close() };
  },
};

const users = [];

async function arrive(client) {
  const user = await clients[client]();
  users.push({ ...user, pid: await user.where() });
}

async function workUntilReplicas(wanted) {
  for (let status; status?.NumberReady !== wanted || status?.NumberRequested !== wanted; await setTimeout(1000)) {
    status = await (await fetch(url.replace('/function/', '/status-function/'))).json();
    for (const user of users) assert.equal(await user.where(), user.pid);
  }
}

if (kind === 'socket.io') await arrive('socket.io without cookies');
while (users.length < 5) await arrive(kind);
await workUntilReplicas(2);
await arrive(kind);
const newer = users.find(user => user.pid !== users[0].pid);
assert.ok(newer, 'the new replica must get a session');
await workUntilReplicas(2);

// Only one user of the newer replica stays, so the older one must go.
for (const user of users.splice(0, users.length, newer)) if (user !== newer) await user.close();
await workUntilReplicas(1);
await newer.close();
await browser?.close();
