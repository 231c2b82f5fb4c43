// Tests of weir run with real servers in Chromium: make browser
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { bin, startBrowser } from './programs.js';

const home = '<a href="/next.html">home</a>';
const express = port => `require('express')().use(require('express').static('.')).listen(${port});`;
const flask = `import flask
app = flask.Flask(__name__, static_folder=".", static_url_path="")
app.add_url_rule("/", "home", lambda: flask.redirect("/index.html"))
`;

// The servers get a port that weir does not know, because their usual ones may be in use on this machine.
const servers = {
  'Flask': port => ({ command: ['flask', 'run', '--debug'], files: { 'app.py': flask }, env: { FLASK_RUN_PORT: port } }),
  'Express on a fixed port': port => ({ command: ['node', 'app.js'], files: { 'app.js': express(port) } }),
  'Express on PORT': () => ({ command: ['node', 'app.js'], files: { 'app.js': express('process.env.PORT') } }),
  'http.server': port => ({ command: ['python3', '-m', 'http.server', '-b', '127.0.0.1', port] }),
};

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return String(port);
}

// run starts weir run, and returns a function that waits for a pattern in its output.
function run(t, { command, files, env }) {
  const dir = mkdtempSync(`${tmpdir()}/weir-run-`);
  for (const [name, text] of Object.entries({ 'index.html': home, 'next.html': 'the next page', ...files })) writeFileSync(`${dir}/${name}`, text);
  const weir = spawn(`${bin}/weir-local`, ['run', '--name', 'shop', '--port', '0', '--idle', '1s', '--', ...command], {
    cwd: dir,
    env: { PATH: process.env.PATH, HOME: dir, NODE_PATH: fileURLToPath(new URL('node_modules', import.meta.url)), ...env },
  });
  const closed = once(weir, 'close');
  t.after(async () => {
    weir.kill('SIGINT');
    await closed;
    rmSync(dir, { recursive: true, force: true });
  });
  let output = '';
  for (const stream of [weir.stdout, weir.stderr]) {
    stream.on('data', text => {
      output += text;
      weir.emit('output');
    });
  }
  return async pattern => {
    while (!pattern.test(output)) {
      assert.equal(weir.exitCode, null, output);
      await Promise.race([once(weir, 'output'), closed]);
    }
    return output.match(pattern);
  };
}

for (const [name, server] of Object.entries(servers)) {
  test(`${name} scales to zero and back`, { timeout: 120000 }, async t => {
    const browser = await startBrowser();
    t.after(() => browser.close());
    const printed = run(t, server(await freePort()));
    const [, url, dashboard, file] = await printed(/Browser +(\S+).*Dashboard +(\S+).*password: cat (\S+)\n/s);
    const page = await browser.newPage();
    await page.goto(url);
    await printed(/scaled to zero/);
    await page.getByRole('link', { name: 'home' }).click();
    await page.getByText('the next page').waitFor();
    await printed(/scaled to zero.*starting/s);
    await page.goto(dashboard.replace('//', `//admin:${readFileSync(file, 'utf8')}@`));
    await page.locator('#functions').getByText('shop').first().waitFor();
  });
}
