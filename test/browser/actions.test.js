// Tests of the dashboard's buttons, addresses and banner: make browser
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { logIn, sample, startBrowser, startWeir } from './programs.js';

const job = { fprocess: 'sh job.sh', environment: { mode: 'serializing' }, annotations: { 'weir/retry-attempts': '1' } };
const files = { 'job.sh': '[ -e "fixed$Http_Query" ] || { seq 20 >&2; exit 1; }' };

let browser, weir;

before(async () => {
  const functions = { clicks: job, ids: job, pages: job, phone: job, hello: sample('hello', 5) };
  [browser, weir] = await Promise.all([startBrowser(), startWeir(functions, {}, { files })]);
});

after(() => Promise.all([browser?.close(), weir?.stop()]));

// open gives a function a number of dead letters, and shows its details.
async function open(t, name, deadLetters, device) {
  for (let i = 0; i < deadLetters; i++) await weir.call(`/async-function/${name}?${name}`);
  const page = await browser.newPage(device);
  t.after(() => page.close());
  page.setDefaultTimeout(60000);
  page.on('dialog', dialog => dialog.accept());
  const changes = [];
  page.on('request', request => request.method() !== 'GET' && changes.push(request.postData() ?? request.url()));
  await logIn(page, weir);
  await page.getByRole('link', { name }).click();
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  if (deadLetters) await shows('[data-key="Async calls"] dd', `${deadLetters} dead`);
  return { page, shows, changes };
}

// clickTwice clicks a button, and again as soon as the page has shown the result. That is the worst moment for a double click.
function clickTwice(page, selector) {
  return page.evaluate(async selector => {
    const click = () => document.querySelector(selector).click();
    const shown = new Promise(resolve => new MutationObserver(resolve).observe(document.querySelector('#message'), { childList: true }));
    click();
    click();
    await shown;
    await fetch(`${location.origin}/static/icon.svg`); // the lists are read meanwhile
    click();
  }, selector);
}

test('a double click retries one dead letter, and scales once', async t => {
  const { page, shows, changes } = await open(t, 'clicks', 3);
  await page.locator('#dead-letters li').nth(2).waitFor();
  writeFileSync(`${weir.dir}/fixedclicks`, '');
  await clickTwice(page, '#dead-letters li button');
  await shows('[data-key="Async calls"] dd', /[0-2] dead/);
  assert.equal(changes.length, 1);
  assert.equal(await page.locator('#message').textContent(), 'The call was queued again.');
  await page.getByRole('button', { name: 'Retry' }).first().click();
  await shows('[data-key="Async calls"] dd', '1 dead');

  await page.locator('#replicas').fill('2');
  await clickTwice(page, '#scale button');
  assert.deepEqual(changes.slice(2), ['{"replicas":2}']);
});

test('both IDs of a dead letter work in the commands, and its long output is folded', async t => {
  const { page, shows } = await open(t, 'ids', 2);
  await shows('#dead-letters li:nth-child(2) b', /^no attempt is left: /);
  const [[, first, firstCallID], [, second, secondCallID]] = (await page.locator('#dead-letters small').allTextContents())
    .map(text => text.match(/^ID (\S+) · X-Call-Id (\S+)/));
  assert.ok((await weir.command('calls', 'ids', '--failed')).includes(first));
  for (const args of [['show', first], ['show', firstCallID], [firstCallID]]) assert.ok((await weir.command('calls', ...args)).includes(first));

  assert.ok(await page.locator('#dead-letters pre').first().isHidden());
  await page.getByText('Standard error, 20 lines').first().click();
  await shows('#dead-letters pre', '20');

  assert.match(await weir.command('calls', 'retry', firstCallID), RegExp(`^${first} queued again`));
  assert.equal(await weir.command('calls', 'delete', secondCallID), `${second} deleted\n`);
});

test('a page of dead letters that becomes empty gives way to the one before', async t => {
  const { page } = await open(t, 'pages', 11);
  const letters = page.locator('#dead-letters li');
  await page.getByRole('button', { name: 'Next page' }).click();
  await letters.nth(1).waitFor({ state: 'detached' });
  await page.getByRole('button', { name: 'Delete' }).click();
  await letters.nth(9).waitFor();
  assert.equal(await page.getByRole('button', { name: /page$/ }).count(), 0);
});

test('an address without a namespace shows the function, and an unknown one only says so', async t => {
  const { page, shows } = await open(t, 'pages', 0);
  await page.evaluate(() => (location.hash = 'hello'));
  await shows('#summary', 'scaled to zero');
  assert.ok(page.url().endsWith('#hello.default'));
  await page.evaluate(() => (location.hash = 'nothing'));
  await shows('#problems', 'no such function');
  assert.ok(await page.getByText('Scaling decisions').isHidden());
});

test('an owner with a wrong key is told about the key', async () => {
  const response = await fetch(weir.dashboard, { headers: { Authorization: `Basic ${btoa('me:weir_wrong')}` } });
  assert.match(await response.text(), /^this key is not valid/);
});

test('on a phone, the filter has room, and the last state stays below a banner while weir is away', async t => {
  const { page, shows } = await open(t, 'phone', 1, { viewport: { width: 390, height: 500 } });
  await shows('#pods li', 'started');
  await page.getByRole('link', { name: 'Close' }).click();
  await page.locator('#troubled').waitFor();
  assert.ok((await page.locator('#filter').boundingBox()).width > 150);

  await page.getByRole('link', { name: 'phone' }).click();
  await shows('#pods li', 'started');
  await page.locator('#dead-letters').scrollIntoViewIfNeeded();
  await page.route('**/*', route => route.abort());
  await page.waitForEvent('requestfailed', request => request.url().includes('system/function'));
  await shows('#warning', 'out of date');
  assert.ok((await page.locator('#warning').boundingBox()).y >= 0);
  assert.equal(await page.locator('#pods li').count(), 1);
});
