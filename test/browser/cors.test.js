// Tests of what a page of another origin can do in Chromium, with the real programs: make browser
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { password, sample, startBrowser, startWeir } from './programs.js';

// notes runs in a process of its own. It allows no other origin, and /seen lists its other requests.
async function notes() {
  const { createServer } = await import('node:http');
  const seen = [];
  createServer((request, response) => {
    if (request.url === '/seen') return response.end(JSON.stringify(seen));
    if (request.url === '/note' && request.method !== 'OPTIONS') seen.push(`${request.method} ${request.headers.origin}`);
    if (request.url !== '/endless') response.end('private');
  }).listen(process.env.PORT, '127.0.0.1');
}

const site = createServer((_, response) => response.end('another origin'));
let browser, page, origin;

before(async () => {
  await once(site.listen(0, '127.0.0.1'), 'listening');
  origin = `http://localhost:${site.address().port}`;
  browser = await startBrowser();
  page = await browser.newPage();
});

after(async () => {
  await browser?.close();
  site.close();
});

// start starts weir with notes as the functions closed and open, of which the second has weir/cors.
async function start(t, env) {
  const entry = annotations => ({ ...sample('', 20, annotations), fprocess: `${process.execPath} notes.js` });
  const weir = await startWeir({ closed: entry(), open: entry({ 'weir/cors': 'true' }) }, env);
  t.after(weir.stop);
  writeFileSync(`${weir.dir}/notes.js`, `(${notes})()`);
  await page.goto(origin);
  return {
    weir,
    // send sends a request from the page. It returns null if the browser blocks the request or the response.
    send: (path, options) => page.evaluate(([url, options]) => fetch(url, options).then(
      async response => ({ status: response.status, location: response.headers.get('Location'), text: await response.text() }),
      () => null), [weir.gateway + path, options]),
    // submit submits a call without the browser, and returns its path.
    submit: async path => (await fetch(`${weir.gateway}/async-function/${path}`)).headers.get('Location'),
    // until returns the JSON at a path once it meets a condition.
    async until(path, condition) {
      for (const signal = AbortSignal.timeout(60000); ; await setTimeout(50, null, { signal })) {
        const value = JSON.parse(await weir.call(path));
        if (condition(value)) return value;
      }
    },
  };
}

const succeeded = call => call.state === 'succeeded';
const callback = (weir, name) => ({ headers: { 'X-Callback-Url': `${weir.gateway}/function/${name}` } });

async function assertReadsResult({ send, until }, name, options) {
  const accepted = await send(`/async-function/${name}`, { method: 'PUT', ...options });
  assert.equal(accepted?.status, 202);
  await until(accepted.location, succeeded);
  const result = await send(accepted.location, { headers: { 'X-Mine': '1' } });
  assert.equal(atob(JSON.parse(result.text).result.body), 'private');
}

test('with default settings, a page', async t => {
  const fixture = await start(t);
  const { weir, send, submit, until } = fixture;

  await t.test('sends asynchronously only what it can send directly', async () => {
    for (const route of ['function', 'async-function']) {
      for (const options of [
        { method: 'PUT' }, { method: 'DELETE' }, { method: 'POST', headers: { 'Content-Type': 'application/json' } },
        { headers: { 'Idempotency-Key': 'k' } }, callback(weir, 'open'), { method: 'POST', body: 'needs no preflight' },
      ]) assert.equal(await send(`/${route}/closed/note`, options), null, `${route} ${JSON.stringify(options)}`);
    }
    assert.deepEqual(await until('/function/closed/seen', seen => seen.length >= 2), [`POST ${origin}`, `POST ${origin}`]);
  });

  await t.test('cannot read a result, even with its URL', async () => {
    const call = await submit('closed');
    await until(call, succeeded);
    for (const options of [{}, { method: 'HEAD' }, { headers: { 'X-Mine': '1' } }]) assert.equal(await send(call, options), null);
  });

  await t.test('uses a function with weir/cors', () => assertReadsResult(fixture, 'open', callback(weir, 'open')));

  await t.test('does not reach another function by a callback', async () => {
    assert.equal((await send('/async-function/open', callback(weir, 'closed'))).status, 403);
  });

  await t.test('cannot cancel a call, even with the password', async () => {
    const call = await submit('open/endless');
    for (const path of [call, call.replace('async-call', 'async-function')]) {
      assert.equal(await send(path, { method: 'DELETE', headers: { Authorization: `Basic ${btoa(`admin:${password}`)}` } }), null);
    }
    await until(call, ({ state }) => state === 'running');
  });

  await t.test('lists and wakes only functions with weir/cors', async () => {
    for (const path of ['/status-functions', '/status-function/open', '/healthz']) assert.equal((await send(path)).status, 200);
    for (const path of ['/wake-functions', '/wake-function/open']) assert.equal((await send(path, { method: 'POST' })).status, 204);
    assert.doesNotMatch(JSON.stringify(await send('/status-functions')), /closed/);
    assert.equal((await send('/status-function/closed')).status, 404);
    assert.equal((await send('/wake-function/closed', { method: 'POST' })).status, 404);
  });

  await t.test("of weir's own origin uses every function", async () => {
    await page.goto(`${weir.gateway}/healthz`);
    for (const name of ['closed', 'open']) await assertReadsResult(fixture, name, callback(weir, 'closed'));
  });
});

test('WEIR_CORS_ORIGINS=* opens the asynchronous routes of every function', async t => {
  const fixture = await start(t, { WEIR_CORS_ORIGINS: '*' });
  await assertReadsResult(fixture, 'closed', callback(fixture.weir, 'closed'));
});

test('a list in WEIR_CORS_ORIGINS opens them to its origins only', async t => {
  const fixture = await start(t, { WEIR_CORS_ORIGINS: origin });
  await assertReadsResult(fixture, 'closed');
  await page.goto(origin.replace('localhost', '127.0.0.1'));
  for (const path of ['/async-function/closed', '/async-function/open', await fixture.submit('open'), '/status-functions']) {
    assert.equal(await fixture.send(path), null, path);
  }
});
