// Tests of a web app as a function in Chromium, with the real programs: make browser
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { logIn, password, sample, startBrowser, startWeir } from './programs.js';

// shop runs in a process of its own. Like most apps, it ignores X-Forwarded-Prefix.
async function shop() {
  const { createHash } = await import('node:crypto');
  const { existsSync } = await import('node:fs');
  const { createServer } = await import('node:http');
  const { text } = await import('node:stream/consumers');
  while (existsSync('wait')) await new Promise(resolve => setTimeout(resolve, 50));
  const home = `<link rel="stylesheet" href="relative.css"><link rel="stylesheet" href="/absolute.css">
    <h1>Shop</h1><a href="/old">Offers</a>
    <form method="post" action="/login"><input name="user" aria-label="User"><button>Log in</button></form>
    <output></output>
    <script>new WebSocket('socket').onmessage = event => document.querySelector('output').append(event.data)</script>`;
  createServer(async (request, response) => {
    const send = (type, body) => response.writeHead(200, { 'Content-Type': `text/${type}` }).end(body);
    switch (request.url) {
      case '/': return send('html', home);
      case '/relative.css': return send('css', 'h1 { color: teal }');
      case '/absolute.css': return send('css', 'h1 { font-style: italic }');
      case '/old': return response.writeHead(302, { Location: `http://${request.headers.host}/offers` }).end();
      case '/login': return response.writeHead(303, { Location: '/account', 'Set-Cookie': `${await text(request)}; Path=/` }).end();
      default: return send('html', `<h1>${request.url} ${request.headers.cookie ?? ''}</h1>`);
    }
  }).on('upgrade', (request, socket) => {
    const accept = createHash('sha1').update(`${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
    socket.on('error', () => {}).on('data', () => socket.destroy());
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
    socket.write(Buffer.from([0x81, request.url.length, ...Buffer.from(request.url)])); // one text frame
  }).listen(process.env.PORT, '127.0.0.1');
}

// start starts weir with shop in the namespaces default and test, and returns an empty page.
async function start(t) {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const entry = { ...sample('', 20, { 'weir/starting-page': 'true' }), fprocess: `${process.execPath} shop.js` };
  const weir = await startWeir({ shop: entry, outlet: { ...entry, namespace: 'test' } });
  t.after(weir.stop);
  writeFileSync(`${weir.dir}/shop.js`, `(${shop})()`);
  const page = await (await browser.newContext()).newPage();
  page.setDefaultTimeout(60000);
  return { weir, page, at: host => weir.gateway.replace('127.0.0.1', host) };
}

const heading = (page, name) => page.getByRole('heading', { name, exact: true }).waitFor();

test('links, redirects, forms, cookies and WebSockets work at each URL of a function', async t => {
  const { weir, page, at } = await start(t);
  for (const url of [at('shop.localhost'), at('outlet.test.localhost'), `${weir.gateway}/function/shop`]) {
    await t.test(url, async () => {
      await page.goto(url);
      await heading(page, 'Shop');
      await page.locator('output', { hasText: /^\/socket$/ }).waitFor();
      const style = await page.locator('h1').evaluate(h1 => [getComputedStyle(h1).color, getComputedStyle(h1).fontStyle]);
      assert.deepEqual(style, ['rgb(0, 128, 128)', 'italic']);

      await page.getByRole('link').click();
      await heading(page, '/offers'); // without the cookie of another host
      assert.equal(page.url(), `${url}/offers`);

      await page.goto(url);
      await page.getByLabel('User').fill('ann');
      await page.getByRole('button').click();
      await heading(page, '/account user=ann');
      assert.equal(page.url(), `${url}/account`);
    });
  }
});

test('the starting page turns into the app, which has all paths of its host', async t => {
  const { weir, page, at } = await start(t);
  writeFileSync(`${weir.dir}/wait`, '');
  await page.goto(`${at('shop.localhost')}/healthz`);
  await heading(page, 'shop is starting');
  rmSync(`${weir.dir}/wait`);
  await heading(page, '/healthz');
  for (const path of ['/system/functions', '/function/outlet.test', '/metrics']) {
    await page.goto(at('shop.localhost') + path);
    await heading(page, path);
  }
});

test('a page of the app cannot use the logins that the browser has for weir', async t => {
  const { weir, page, at } = await start(t);
  const origins = [weir.gateway, at('localhost'), weir.dashboard, weir.dashboard.replace('127.0.0.1', 'shop.localhost')];
  for (const origin of origins.slice(0, 2)) {
    assert.equal((await page.goto(`${origin.replace('//', `//admin:${password}@`)}/system/info`)).status(), 200);
  }
  for (const dashboard of origins.slice(2)) await logIn(page, { dashboard });
  await page.goto(`${at('shop.localhost')}/page`);
  await heading(page, '/page');
  const scale = origin => page.evaluate(
    url => fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', body: '{"replicas":1}' }).then(response => response.status, () => 0),
    `${origin}/system/scale-function/outlet.test`);
  for (const origin of origins) {
    const read = await page.evaluate(url => fetch(url, { credentials: 'include' }).then(() => 'read', () => 'blocked'), `${origin}/system/function/shop`);
    assert.equal(read, 'blocked', origin);
    await scale(origin);
  }
  assert.equal(JSON.parse(await weir.call('/status-function/outlet.test')).NumberRequested, 0);

  // The browser does have the login.
  await page.goto(`${weir.gateway}/healthz`);
  assert.equal(await scale(weir.gateway), 202);
});
