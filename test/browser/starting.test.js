// Tests of the starting page in Chromium, with the real programs: make browser
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { bin, sample, startBrowser, startWeir } from './programs.js';

// open starts weir with the function shop, which runs a script, and opens the function on a phone. The test
// fails if the page violates its Content-Security-Policy, or requests anything but itself and weir's health check.
async function open(t, script, { fragment = '', ...device }) {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const weir = await startWeir({ shop: { ...sample('hello', 5, { 'weir/starting-page': 'true' }), fprocess: 'sh start.sh' } });
  t.after(weir.stop);
  writeFileSync(`${weir.dir}/start.sh`, script(weir.dir));
  const page = await (await browser.newContext({ viewport: { width: 360, height: 640 }, isMobile: true, ...device })).newPage();
  page.setDefaultTimeout(60000);
  const url = `${weir.gateway}/function/shop/cart?item=1`;
  const errors = [];
  page.on('console', message => message.text().includes('Content Security Policy') && errors.push(message.text()));
  const expected = [url, `${weir.gateway}/function/shop/_/health`];
  page.on('request', request => !expected.includes(request.url()) && errors.push(request.url()));
  t.after(() => assert.deepEqual(errors, []));
  assert.equal((await page.goto(url + fragment)).status(), 503);
  return { weir, page, url };
}

const longPage = `require('http').createServer((_, response) => response.setHeader('Content-Type', 'text/html')
  .end('<div style="height:3000px"></div><h2 id=section>The section</h2><div style="height:3000px"></div>')).listen(process.env.PORT, '127.0.0.1')`;

// noIcon keeps browsers from requesting /favicon.ico.
const noIcon = '<link rel=icon href=data:,>';

// loggingApp notes the requests of browsers.
const loggingApp = `require('http').createServer((request, response) => {
  if (request.headers['user-agent']?.includes('Chrome')) require('fs').appendFileSync('requests', request.method + ' ' + request.url + '\\n');
  response.setHeader('Content-Type', 'text/html').end('${noIcon}<h1>The shop</h1>');
}).listen(process.env.PORT, '127.0.0.1')`;

// openSlowApp opens /cart?item=1 of loggingApp. finishStart lets the app start, and returns the requests that it has got.
async function openSlowApp(t, annotations, root = weir => `${weir.gateway}/function/shop`) {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const files = { 'app.js': loggingApp, 'start.sh': `until [ -e go ]; do sleep 0.1; done; exec ${process.execPath} app.js` };
  const weir = await startWeir({ shop: { ...sample('', 5, annotations), fprocess: 'sh start.sh' } }, { WEIR_SHUTDOWN_TIMEOUT: '30s' }, { files });
  t.after(weir.stop);
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  assert.equal((await page.goto(`${root(weir)}/cart?item=1`)).status(), 503);
  async function finishStart() {
    writeFileSync(`${weir.dir}/go`, '');
    await page.getByText('The shop').waitFor();
    return readFileSync(`${weir.dir}/requests`, 'utf8');
  }
  return { weir, page, finishStart };
}

describe('the starting page', { concurrency: 4 }, () => {
  for (const [name, fragment, javaScriptEnabled] of [['without scripts', '', false], ['at a URL with a fragment', '#top', true]]) {
    test(`the page turns into the application, ${name}`, async t => {
      const script = dir => `until [ -e ${dir}/go ]; do sleep 0.1; done; exec ${bin}/functions/hello`;
      const { weir, page, url } = await open(t, script, { fragment, javaScriptEnabled });
      await page.getByRole('heading', { name: 'shop is starting' }).waitFor();
      await page.getByText('not ready yet').waitFor();
      assert.equal(await page.locator('link[rel=icon]').getAttribute('href'), 'data:,');
      await page.waitForResponse(response => response.status() === 503);
      writeFileSync(`${weir.dir}/go`, '');
      await page.getByText(/hello/i).waitFor();
      assert.equal(page.url(), url + fragment);
    });
  }

  for (const [name, annotations, root] of [
    ["weir's page", { 'weir/starting-page': 'true' }],
    ["a function's own page at its host", { 'weir/page': `${noIcon}<h1>shop is starting</h1>` }, weir => weir.gateway.replace('127.0.0.1', 'shop.localhost')],
  ]) {
    test(`${name} outlasts a restart of weir, and the application gets one request`, async t => {
      const { weir, page, finishStart } = await openSlowApp(t, annotations, root);
      await weir.restart(async () => {
        for (let i = 0; i < 3; i++) {
          assert.ok(!(await page.waitForEvent('requestfailed')).isNavigationRequest(), 'the browser shows its error page');
        }
        await page.getByRole('heading', { name: 'shop is starting' }).waitFor();
      });
      assert.equal(await finishStart(), 'GET /cart?item=1\n');
    });
  }

  for (const policy of ["script-src 'none'", "connect-src 'none'"]) {
    test(`a function's own page with ${policy} turns into the application`, async t => {
      const { finishStart } = await openSlowApp(t, { 'weir/page': `${noIcon}<meta http-equiv="Content-Security-Policy" content="${policy}">` });
      assert.equal(await finishStart(), 'GET /cart?item=1\n');
    });
  }

  test('a paused function has a page too', async t => {
    const weir = await startWeir({ shop: sample('hello', 5, { 'weir/starting-page': 'true', 'weir/stopped': 'true' }) });
    t.after(weir.stop);
    const browser = await startBrowser();
    t.after(() => browser.close());
    const page = await browser.newPage();
    assert.equal((await page.goto(`${weir.gateway}/function/shop`)).status(), 503);
    await page.getByRole('heading', { name: 'shop is paused' }).waitFor();
  });

  test('the page says that a function cannot start, and fits a phone in the dark', async t => {
    const { page } = await open(t, () => 'exit 3', { colorScheme: 'dark' });
    await page.getByRole('heading', { name: 'shop cannot start' }).waitFor();
    await page.getByText('keeps crashing').waitFor();
    assert.doesNotMatch(await page.locator('body').innerText(), /BackOff|exit status/);
    const look = await page.locator('body').evaluate(body => ({ width: body.scrollWidth, color: body.computedStyleMap().get('color').toString() }));
    assert.deepEqual(look, { width: 360, color: 'rgb(255, 255, 255)' });
  });

  for (const fragment of ['', '#top']) {
    test(`a function's own page turns into the application at /cart?item=1${fragment}`, async t => {
      const browser = await startBrowser();
      t.after(() => browser.close());
      const html = '<style>h1{color:green}</style><h1>Gleich geöffnet</h1><script>document.title="ours"</script>';
      const weir = await startWeir({ shop: { ...sample('hello', 5, { 'weir/page': html }), fprocess: 'sh start.sh' } });
      t.after(weir.stop);
      writeFileSync(`${weir.dir}/start.sh`, `until [ -e go ]; do sleep 0.1; done; exec ${bin}/functions/hello`);
      const page = await browser.newPage();
      page.setDefaultTimeout(60000);
      const url = `${weir.gateway}/function/shop/cart?item=1`;
      const response = await page.goto(url + fragment);
      assert.equal(response.status(), 503);
      await page.getByRole('heading', { name: 'Gleich geöffnet' }).waitFor();
      await page.waitForFunction('document.title === "ours"');
      await page.waitForResponse(next => next.url() === url && next.status() === 503);
      writeFileSync(`${weir.dir}/go`, '');
      await page.getByText(/hello/i).waitFor();
      assert.equal(page.url(), url + fragment);
    });
  }

  for (const [annotations, path] of [[{ 'weir/starting-page': 'true' }, '/docs#section'], [{ 'weir/page': '<h1>Soon</h1>' }, '/docs?a=1#section']]) {
    test(`a link to ${path} lands at its section after ${Object.keys(annotations)}`, async t => {
      const browser = await startBrowser();
      t.after(() => browser.close());
      const files = { 'app.js': longPage, 'start.sh': `until [ -e go ]; do sleep 0.1; done; exec ${process.execPath} app.js` };
      const weir = await startWeir({ shop: { ...sample('', 5, annotations), fprocess: 'sh start.sh' } }, {}, { files });
      t.after(weir.stop);
      const page = await browser.newPage();
      page.setDefaultTimeout(60000);
      const url = `${weir.gateway}/function/shop${path}`;
      assert.equal((await page.goto(url)).status(), 503);
      await page.waitForResponse(response => response.status() === 503);
      writeFileSync(`${weir.dir}/go`, '');
      await page.getByText('The section').waitFor();
      await page.waitForFunction('scrollY > 2900', null, { timeout: 10000 });
      assert.equal(page.url(), url);
      assert.equal(await page.evaluate('history.length'), 2, 'the wait has added entries to the history');
    });
  }
});
