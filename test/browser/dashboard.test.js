// Tests of the dashboard in Chromium, with the real programs: make browser
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { logIn, sample, startBrowser, startWeir } from './programs.js';

// open starts weir, and shows its dashboard. The test fails if the page has an error, violates its
// Content-Security-Policy, or sends a request elsewhere.
async function open(t, functions, { env, key, ...device } = {}) {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const weir = await startWeir(functions, env);
  t.after(weir.stop);
  const page = await (await browser.newContext(device)).newPage();
  page.setDefaultTimeout(60000);
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  page.on('console', message => message.text().includes('Content Security Policy') && errors.push(message.text()));
  page.on('request', request => new URL(request.url()).origin !== weir.dashboard && errors.push(request.url()));
  page.on('dialog', dialog => dialog.accept());
  t.after(() => assert.deepEqual(errors, []));
  await logIn(page, weir, key);
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  return { weir, page, shows };
}

// serve starts a server for functions with a URL.
async function serve(t, handler) {
  const server = createServer(handler).listen(0, '127.0.0.1', 4096);
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

test('a function scales from zero, and its requests run, wait or are rejected', async t => {
  const { weir, page, shows } = await open(t, { slow: sample('slow', 2, { 'weir/max': '2' }) }, { env: { WEIR_HOLD_REQUESTS: 5 } });
  await shows('#functions', 'scaled to zero');
  await page.getByRole('link', { name: 'slow' }).click();
  weir.call('/function/slow?ms=60000');
  await shows('#changes li', /0 → 1.*scaled from zero/);
  for (let i = 0; i < 3; i++) weir.call('/function/slow?ms=60000');
  await shows('#changes li', '1 → 2');
  await shows('[data-label=Running]', /^4$/);
  for (let i = 0; i < 8; i++) weir.call('/function/slow?ms=60000');
  await shows('[data-label=Waiting]', /^5$/);
  await shows('[data-label=Rejected]', /^3$/);
  await shows('#pods li:nth-child(2)', 'started');
  assert.ok((await page.locator('#load .running').boundingBox()).height > 0);

  await weir.stop();
  await shows('#warning', 'out of date');
});

test('failed requests show, and come first among the problems', async t => {
  const url = await serve(t, (request, response) => response.writeHead(request.url === '/bad' ? 500 : 200).end());
  const { weir, page, shows } = await open(t, { good: { url }, shaky: { url }, unused: { url } });
  for (const path of ['good', 'shaky', 'shaky/bad', 'shaky/bad', 'shaky/bad']) await weir.call(`/function/${path}`);
  await shows('.problem[data-label=Failed]', '75%');
  await shows('#totals', 'with failures: 1');
  await page.locator('#order').selectOption('problems');
  assert.deepEqual(await page.locator('[data-label=Failed]').allTextContents(), ['75%', '0%', '–']);
  await page.getByRole('link', { name: 'shaky' }).click();
  await shows('[data-key=Failed] .problem', '75% (3 of 4)');
});

test('functions in trouble stand out, and one click puts them first', async t => {
  const url = await serve(t, (request, response) => response.writeHead(request.url === '/bad' ? 500 : 200).end());
  const unstartable = { fprocess: 'sh -c "exit 3"', environment: { mode: 'http' } };
  const { weir, page, shows } = await open(t, { asleep: sample('hello', 2), good: { url }, shaky: { url }, unstartable });
  for (const path of ['good', 'shaky/bad']) await weir.call(`/function/${path}`);
  await shows('[data-key="shaky.default"] .badge', 'Failing');
  await shows('[data-key="unstartable.default"] .badge', 'Cannot start');
  await page.getByRole('button', { name: '2 in trouble' }).click();
  assert.deepEqual(await page.locator('#functions a').allTextContents(), ['unstartable.default', 'shaky.default', 'asleep.default', 'good.default']);
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    const tinted = await page.locator('#functions tr').evaluateAll(rows => rows.map(row => getComputedStyle(row).backgroundColor !== 'rgba(0, 0, 0, 0)'));
    assert.deepEqual(tinted, [true, true, false, false]);
  }

  await page.route('**/overview*', route => route.fulfill({ json: { version: 'dev', functions: [{ name: 'shaky.default', replicas: 1, ready: 1 }] } }));
  await page.locator('#troubled').waitFor({ state: 'hidden' });
  assert.equal(await page.locator('tr.trouble, .badge:not(:empty)').count(), 0);
});

test('a function hibernates, and the button wakes it', { skip: process.platform !== 'linux' }, async t => {
  const hello = sample('hello', 2, { 'weir/zero-after': '1s' });
  hello.environment.handler_sleep = 'hibernate';
  const { weir, page, shows } = await open(t, { hello });
  await page.getByRole('link', { name: 'hello' }).click();
  await weir.call('/function/hello');
  await shows('#functions small', /^hibernating until the next request$/);
  await shows('[data-key="Memory freed"] dd', /^[\d.]+ of [\d.]+ MiB$/);
  await shows('#pods li', /started · hibernating/);
  await page.locator('#wake').click();
  await shows('[data-key=Wake-ups] dd', /^\d+ from hibernation; the last took \d+ ms$/);
});

test('a decision is explained in a sentence, with the details below it', async t => {
  const { weir, page, shows } = await open(t, { slow: sample('slow', 10, { 'weir/max': '3', 'weir/target-proportion': '90%' }) });
  await shows('#functions small', /^scaled to zero until the next request$/);
  await page.getByRole('link', { name: 'slow' }).click();
  for (let i = 0; i < 23; i++) weir.call('/function/slow?ms=120000');
  const sentence = /^3 replicas for 23 requests at once$/;
  await shows('#summary', sentence);
  await shows('#functions small', sentence);
  await shows('[data-key=Load] dd', /^23 requests running$/);
  await shows('[data-key=Target] dd', /^9 per replica$/);
  await shows('[data-key=Replicas] dd', /^3 of 3 ready$/);
  assert.ok(await page.locator('#why').isHidden());
  await page.getByText('Details of the decision').click();
  await shows('#why', /60s average/);
  const top = async selector => (await page.locator(selector).boundingBox()).y;
  assert.ok((await top('#summary')) < (await top('#facts')));
  await shows('#changes li[title*="60s average"]', /→ 3.*replicas/);
  for (let i = 0; i < 12; i++) weir.call('/function/slow?ms=120000');
  await shows('#summary', /^needs 4 replicas, but the maximum is 3$/);
});

test('wake and scale with the keyboard', async t => {
  const { page, shows } = await open(t, { hello: sample('hello', 5) });
  const press = async (...keys) => { for (const key of keys) await page.keyboard.press(key); };
  await press('Tab', 'Tab', 'Tab', 'Enter');
  await shows('#name:focus', 'hello');
  await press('Tab', 'Tab', 'Tab', 'Tab', 'Enter');
  await shows('[data-label=Ready]', '1/1');
  await press('Shift+Tab', 'Shift+Tab', '3', 'Enter');
  await shows('#changes', '→ 3');
  await press('Escape');
  await shows('a:focus', 'hello');
});

test('a phone in dark mode shows why a replica does not start', async t => {
  const broken = { fprocess: 'sh -c "exit 3"', environment: { mode: 'http' } };
  const { page, shows } = await open(t, { ['broken'.padEnd(60, 'x')]: broken }, { viewport: { width: 320, height: 640 }, hasTouch: true, colorScheme: 'dark' });
  const width = () => page.evaluate(() => document.documentElement.scrollWidth);
  assert.equal(await width(), 320);
  await page.getByRole('link', { name: 'broken' }).tap();
  await shows('#pods .problem', /last exit: .*3/);
  assert.equal(await width(), 320);
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).backgroundColor), 'rgb(15, 20, 26)');
});

// layoutFaults runs in the page. It lists the visible elements that leave the window, or that are smaller than their text.
function layoutFaults() {
  const outside = box => box.left < 0 || box.right > document.documentElement.clientWidth;
  const cut = e => e.clientWidth > 0 && (e.scrollWidth > e.clientWidth + 1 || e.scrollHeight > e.clientHeight + 1);
  return [...document.querySelectorAll('body :not(svg *, option)')]
    .filter(e => e.checkVisibility() && (outside(e.getBoundingClientRect()) || cut(e)))
    .map(e => `<${e.localName}> ${e.textContent.slice(0, 60)}`);
}

test('long names and reasons fit the window in full, and processes are called replicas', async t => {
  const name = 'broken'.padEnd(63, 'x');
  const broken = { fprocess: `sh -c "echo /${'long_path'.repeat(12)} is missing >&2; exit 3"`, environment: { mode: 'http' } };
  const { page, shows } = await open(t, { [name]: broken, hello: sample('hello', 5) });
  await shows('#functions small', /can start/);
  const check = async (view, width) => {
    await page.setViewportSize({ width, height: 800 });
    assert.deepEqual(await page.evaluate(layoutFaults), [], `${view} at ${width} px: text is cut, or outside of the window`);
    const boxes = await page.locator('section:visible').evaluateAll(all => all.map(section => section.getBoundingClientRect().toJSON()));
    const used = view === 'list' ? boxes[0].width : Math.max(...boxes.map(box => box.right)) - boxes[0].left;
    assert.ok(used > width - 50, `${view} at ${width} px uses only ${used} px`);
    assert.doesNotMatch(await page.locator('body').innerText(), /\bpods?\b/i);
  };
  for (const width of [400, 1100, 2000]) await check('list', width);
  await page.getByRole('link', { name }).click();
  await shows('#output pre', /long_path is missing/);
  for (const width of [400, 1100, 2000]) await check('details', width);

  // The reasons of Kubernetes can be much longer than those of a process.
  const summary = `${'no node has enough memory, '.repeat(20)}${'x'.repeat(200)}`;
  await page.route('**/overview*', route => route.fulfill({ json: { version: 'dev', functions: [{ name: `${name}.default`, replicas: 1, ready: 0, summary }] } }));
  await shows('#summary', summary);
  for (const width of [400, 1100]) await check('details', width);
  await page.keyboard.press('Escape');
  await page.locator('#details').waitFor({ state: 'hidden' });
  for (const width of [400, 1100]) await check('list', width);
});

test('what keeps a function awake is shown as text', async t => {
  const { weir, page, shows } = await open(t, { hello: sample('hello', 5) });
  await weir.call('/function/hello');
  await page.getByRole('link', { name: 'hello' }).click();
  await shows('[data-key="Kept awake"] dd', 'through weir');
  assert.ok(await page.locator('#clients').isHidden());
  // Only Kubernetes has sidecars.
  const markup = '<img/src=x/onerror=alert(1)>';
  const activePeers = [{ peer: '192.0.2.1', peerPod: markup, port: 6379, pod: 'hello-1', at: new Date(), state: 'waiting' }];
  await page.route('**/system/function/*', route => route.fulfill({ json: { autoscaling: { keptAwake: markup, activePeers } } }));
  await shows('[data-key="Kept awake"] dd', markup);
  await shows('#peers li', /192.0.2.1 · <img.*waiting.*port 6379 of hello-1/);
  assert.equal(await page.locator('main img').count(), 0);
});

test('cancel async calls, retry and delete dead letters', async t => {
  const failing = attempts => ({
    fprocess: 'rm repaired', environment: { mode: 'serializing' },
    annotations: { 'weir/retry-attempts': attempts, 'weir/retry-min-wait': '1h', 'weir/retry-max-wait': '1h', 'weir/retry-jitter': 'none' },
  });
  const { weir, page, shows } = await open(t, { once: failing('1'), often: failing('5') });
  const markup = '<img/src=x/onerror=alert(1)>';
  const submit = name => fetch(`${weir.gateway}/async-function/${name}`, { headers: { 'X-Call-Id': markup } });
  const call = (await submit('often')).headers.get('Location');
  await page.getByRole('link', { name: 'often' }).click();
  await shows('#calls li', /retrying.*attempts: 1 of 5 · next/);
  await page.getByRole('button', { name: 'Cancel' }).click();
  await shows('#message', 'canceled');
  assert.match(await weir.call(call), /"state":"failed"/);

  await page.getByRole('link', { name: 'Close' }).click();
  await submit('once');
  await shows('#dead-letters li', /once.default: no attempt is left/);
  assert.equal(await page.locator('main img').count(), 0);
  await page.getByRole('button', { name: 'Delete' }).click();
  await shows('#dead-letters ul:empty');
  await submit('once');
  await shows('#dead-letters li');
  writeFileSync(`${weir.dir}/repaired`, '');
  await page.getByRole('button', { name: 'Retry' }).click();
  await shows('#dead-letters ul:empty');
  for (let i = 0; existsSync(`${weir.dir}/repaired`); i++, await sleep(50)) assert.ok(i < 1200, 'the call did not run again');
});

test("an owner's key shows and changes only its own functions", async t => {
  const key = 'weir_of_the_shop';
  const owned = { 'weir/owner-keys': `sha256:${createHash('sha256').update(key).digest('hex')}` };
  const failing = annotations => ({ fprocess: 'rm repaired', environment: { mode: 'serializing' }, annotations: { 'weir/retry-attempts': '1', ...annotations } });
  const { weir, page, shows } = await open(t, { orders: failing(owned), hello: sample('hello', 2, owned), payroll: failing() }, { key });
  for (const name of ['payroll', 'orders']) {
    const call = (await fetch(`${weir.gateway}/async-function/${name}`)).headers.get('Location');
    for (let i = 0; !(await weir.call(call)).includes('"state":"dead"'); i++, await sleep(50)) assert.ok(i < 1200, 'the call did not fail');
  }
  await shows('#dead-letters li', /orders.default: no attempt is left/);
  await shows('#totals', 'Functions: 2');
  assert.doesNotMatch(await page.locator('body').textContent(), /payroll/);

  writeFileSync(`${weir.dir}/repaired`, '');
  await page.getByRole('button', { name: 'Retry' }).click();
  await shows('#dead-letters ul:empty');
  for (let i = 0; existsSync(`${weir.dir}/repaired`); i++, await sleep(50)) assert.ok(i < 1200, 'the call did not run again');

  await page.getByRole('link', { name: 'hello' }).click();
  await page.getByRole('button', { name: 'Wake' }).click();
  await shows('#pods li', 'started');
  assert.equal(await page.getByRole('button', { name: 'Scale' }).or(page.getByRole('spinbutton')).count(), 0);

  await page.evaluate(() => (location.hash = 'payroll.default'));
  await shows('#problems', 'no such function');
  assert.equal(await page.locator('#side li').count(), 0);
});

test('the page of a function cannot use the login of the dashboard', async t => {
  const url = await serve(t, (_, response) => response.setHeader('Content-Type', 'text/html').end('<body>attack'));
  const { weir, page } = await open(t, { attacker: { url }, hello: sample('hello', 5) });
  const attacker = await page.context().newPage();
  await attacker.goto(`${weir.gateway}/function/attacker`);
  const succeeded = await attacker.evaluate(async ({ dashboard, gateway }) => {
    const succeeded = [];
    const requests = [`GET ${dashboard}/overview`, `GET ${dashboard}/wake-function/hello`, `POST ${dashboard}/wake-function/hello`,
      `POST ${dashboard}/system/scale-function/hello`, `GET ${gateway}/system/functions`];
    for (const [method, url] of requests.map(request => request.split(' '))) {
      for (const options of [{}, { mode: 'no-cors' }, { headers: { 'X-Weir-Dashboard': '1' } }]) {
        const body = method === 'POST' ? '{"replicas":1}' : undefined;
        // The browser may ask for the password of the gateway, which nobody types.
        const response = await fetch(url, { method, body, credentials: 'include', signal: AbortSignal.timeout(1000), ...options }).catch(() => {});
        if (response?.ok) succeeded.push(`${method} ${url}`);
      }
    }
    const add = (tag, properties) => document.body.appendChild(Object.assign(document.createElement(tag), properties));
    if (await new Promise(done => add('img', { src: `${dashboard}/static/icon.svg`, onload: () => done(true), onerror: () => done(false) }))) succeeded.push('image');
    await new Promise(onload => add('iframe', { src: dashboard, onload }));
    add('form', { method: 'post', action: `${dashboard}/wake-function/hello`, innerHTML: '<button>send' });
    return succeeded;
  }, { dashboard: weir.dashboard, gateway: weir.gateway });
  assert.deepEqual(succeeded, []);
  assert.equal(await attacker.frameLocator('iframe').locator('#functions').count(), 0);
  // The response is not 401: the browser has sent the password with the form.
  await attacker.getByRole('button').click();
  await attacker.getByText('a page of another origin').waitFor();
  assert.match(await weir.call('/status-function/hello'), /"numberRequested":0/);
});

// The limits for time and memory apply only with SOAK=1, because they need ten minutes and an idle machine.
test('1,000 functions with 100 changes per second', async t => {
  const seconds = process.env.SOAK ? 600 : 5;
  const url = await serve(t, (request, response) => setTimeout(() => response.end(), request.url === '/work' ? 1500 * Math.random() : 0));
  const { weir, page, shows } = await open(t, Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`f${i}`, { url }])));
  await page.evaluate(() => {
    Object.assign(window, { longestTask: 0, changes: 0 });
    new PerformanceObserver(tasks => { longestTask = Math.max(longestTask, ...tasks.getEntries().map(task => task.duration)); })
      .observe({ type: 'longtask', buffered: true });
    new MutationObserver(records => { changes += records.length; }).observe(document.body, { childList: true, subtree: true });
  });
  await page.getByRole('button', { name: 'Next', exact: true }).click();
  await shows('#range', '51 to 100 of 1000');
  await page.getByLabel('Filter').fill('f999');
  await page.getByRole('link', { name: 'f999' }).click();
  await page.getByLabel('Filter').fill('');
  await page.getByLabel('Order').selectOption('load'); // nearly all rows are replaced every second

  const devtools = await page.context().newCDPSession(page);
  const heaps = [];
  let sent = 0;
  for (const start = Date.now(); heaps.length < 10; await sleep(20)) {
    for (; sent < (Date.now() - start) / 10; sent++) weir.call(`/function/f${(sent * 7) % 1000}/work`);
    if (sent >= (heaps.length + 1) * seconds * 10) {
      await devtools.send('HeapProfiler.collectGarbage');
      heaps.push((await devtools.send('Runtime.getHeapUsage')).usedSize / 2 ** 20);
    }
  }
  const measured = await page.evaluate(() => ({ longestTask, changes }));
  const { nodes } = await devtools.send('Memory.getDOMCounters');
  t.diagnostic(`${sent} requests in ${seconds} s; ${measured.changes} changes of the page; ${nodes} DOM nodes; ` +
    `longest task ${measured.longestTask || 'under 50'} ms; heap in MiB: ${heaps.map(size => size.toFixed(1)).join(' ')}`);
  if (process.env.SOAK) {
    assert.ok(measured.changes > 100 * seconds);
    assert.ok(measured.longestTask <= 200);
    assert.ok(heaps[9] < 1.2 * heaps[2]);
  }
});
