// Tests of a web app with weir/keys in Chromium, with the real programs: make browser
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { sample, startBrowser, startWeir } from './programs.js';

// app runs in a process of its own. It serves a page with a script, and /seen lists the requests for /note.
async function app() {
  const { createHash } = await import('node:crypto');
  const { createServer } = await import('node:http');
  const seen = [];
  createServer(({ url }, response) => {
    if (url.startsWith('/note')) seen.push(url);
    if (url === '/seen') return response.end(JSON.stringify(seen));
    if (url === '/worker.js') return response.setHeader('Content-Type', 'text/javascript').end('onfetch = e => e.respondWith(fetch(e.request))');
    if (url === '/app.js') return response.setHeader('Content-Type', 'text/javascript').end('document.body.append("the script ran")');
    response.setHeader('Content-Type', 'text/html').end('<link rel=icon href=data:,><body><script src=app.js></script>');
  }).on('upgrade', ({ url, headers }, socket) => {
    seen.push(url);
    const accept = createHash('sha1').update(`${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
    socket.end(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
  }).listen(process.env.PORT, '127.0.0.1');
}

// The senders run in a page. The browser adds the password that it knows to their requests.
const senders = [
  url => fetch(`${url}note?post`, { method: 'POST', mode: 'no-cors', credentials: 'include' }).then(String, String),
  url => new Promise(resolve => { Object.assign(new Image(), { onerror: resolve, src: `${url}note?image` }); }),
  url => new Promise(resolve => { new WebSocket(`${url.replace('http', 'ws')}note?socket`).onclose = resolve; }),
];

// answerPrompts returns a list of passwords. Each prompt takes one, or is canceled if there is none.
async function answerPrompts(page) {
  const passwords = [];
  const session = await page.context().newCDPSession(page);
  session.on('Fetch.requestPaused', ({ requestId }) => session.send('Fetch.continueRequest', { requestId }).catch(String));
  session.on('Fetch.authRequired', ({ requestId }) => {
    const password = passwords.shift();
    const authChallengeResponse = password ? { response: 'ProvideCredentials', username: 'anybody', password } : { response: 'CancelAuth' };
    session.send('Fetch.continueWithAuth', { requestId, authChallengeResponse }).catch(String);
  });
  await session.send('Fetch.enable', { handleAuthRequests: true });
  return passwords;
}

const key = 'weir_right';
const site = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end('another origin'));
let browser;

before(async () => {
  await once(site.listen(0, '127.0.0.1'), 'listening');
  browser = await startBrowser();
});

after(async () => {
  await browser?.close();
  site.close();
});

for (const [host, path] of [['127.0.0.1', '/function/app/'], ['app.localhost', '/']]) {
  test(`a web app with a key at ${host}${path}`, { timeout: 180000 }, async t => {
    const keys = { 'weir/keys': `sha256:${createHash('sha256').update(key).digest('hex')}` };
    const weir = await startWeir({ app: { ...sample('', 20, keys), fprocess: `${process.execPath} app.js` } });
    t.after(weir.stop);
    writeFileSync(`${weir.dir}/app.js`, `(${app})()`);
    const url = weir.gateway.replace('127.0.0.1', host) + path;
    const read = async path => (await fetch(weir.gateway + path, { headers: { 'X-Api-Key': key } })).json();
    const otherOrigin = `http://${host}:${site.address().port}`;
    const notes = ['/note?post', '/note?image', '/note?socket'];
    const page = await browser.newPage();
    const passwords = await answerPrompts(page);

    await t.test('stays asleep after a wrong password', async () => {
      passwords.push('weir_wrong');
      assert.equal((await page.goto(url)).status(), 401);
      assert.deepEqual(passwords, []);
      assert.equal((await read('/status-function/app')).NumberRequested, 0);
    });

    await t.test('works after one prompt', async () => {
      passwords.push(key);
      await page.goto(url);
      await page.getByText('the script ran').waitFor();
      for (const send of senders) await page.evaluate(send, url);
      assert.deepEqual(await read('/function/app/seen'), notes);
    });

    await t.test('opens by a link from another origin', async () => {
      await page.goto(otherOrigin);
      await page.setContent(`<a href="${url}">app</a>`);
      await page.getByRole('link').click();
      await page.getByText('the script ran').waitFor();
    });

    await t.test('refuses the other requests of that origin', async () => {
      for (const send of senders) {
        passwords[0] = key; // a browser may forget a password that was refused
        assert.equal((await page.goto(url)).status(), 200);
        await page.goto(otherOrigin);
        await page.evaluate(send, url);
      }
      assert.deepEqual(await read('/function/app/seen'), notes);
    });

    await t.test('with a service worker, opens by a link but refuses a form', async () => {
      passwords[0] = key;
      await page.goto(url);
      await page.evaluate(() => navigator.serviceWorker.register('worker.js').then(() => navigator.serviceWorker.ready).then(String));
      for (const [role, status] of [['link', 200], ['button', 401]]) {
        await page.goto(otherOrigin);
        await page.setContent(`<a href="${url}">app</a><form method=post action="${url}"><button>send</button></form>`);
        const [response] = await Promise.all([page.waitForResponse(url), page.getByRole(role).click()]);
        assert.deepEqual([response.fromServiceWorker(), response.status()], [true, status]);
      }
    });
  });
}
