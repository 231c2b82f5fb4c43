// Tests of failed builds and rejected stack files on the dashboard, with weir up: make browser
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { logIn, startBrowser, startWeir } from './programs.js';

test('a failed build and a rejected stack file show until they are repaired, but owners see no details', async t => {
  const key = 'weir_of_the_shop';
  const functions = {
    shop: { fprocess: 'cat', annotations: { 'weir/owner-keys': `sha256:${createHash('sha256').update(key).digest('hex')}` } },
    shout: { lang: 'node', handler: './shout' },
  };
  const files = { 'shout/handler.js': 'module.exports = () => "shouted";', 'shout/package.json': '{' };
  const [browser, weir] = await Promise.all([startBrowser(), startWeir(functions, {}, { files, args: ['up', '--verbose'] })]);
  t.after(() => Promise.all([browser.close(), weir.stop()]));
  const [page, ownersPage] = await Promise.all([browser.newPage(), browser.newPage()]);
  for (const each of [page, ownersPage]) each.setDefaultTimeout(60000);
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  await Promise.all([logIn(page, weir), logIn(ownersPage, weir, key)]);

  await shows('[data-key="shout.default"] .badge', 'Build failed');
  await page.getByRole('link', { name: 'shout' }).click();
  await shows('#output pre', 'package.json');
  assert.match(await weir.command('status'), /^shout .*\[Build failed\]/m);
  await assert.rejects(weir.command('status', 'shout'), { stderr: /Build:\n {2}package\.json/ });

  writeFileSync(`${weir.dir}/stack.yaml`, JSON.stringify({ functions: { ...functions, Payroll: { fprocess: 'cat' } } }));
  await shows('#warning', /stack file was rejected.*Payroll/s);
  assert.match(await weir.command('status'), /stack file was rejected.*Payroll/s);
  await ownersPage.getByText('stack file was rejected').waitFor();
  assert.doesNotMatch(await ownersPage.locator('body').textContent(), /Payroll|shout/);

  writeFileSync(`${weir.dir}/stack.yaml`, JSON.stringify({ functions }));
  writeFileSync(`${weir.dir}/shout/package.json`, '{}');
  await page.locator('#details.healthy:not(.unknown)').waitFor();
  await page.locator('#warning').waitFor({ state: 'hidden' });
});

test('the owner of a function that has never been built sees why, and the page asks for nothing else', async t => {
  const key = 'weir_of_the_team';
  const annotations = { 'weir/owner-keys': `sha256:${createHash('sha256').update(key).digest('hex')}` };
  const functions = { mine: { lang: 'node', handler: './broken', annotations }, theirs: { lang: 'node', handler: './broken' }, fine: { fprocess: 'cat' } };
  const files = { 'broken/handler.js': 'module.exports = () => "";', 'broken/package.json': '{' };
  const [browser, weir] = await Promise.all([startBrowser(), startWeir(functions, {}, { files, args: ['up', '--verbose'] })]);
  t.after(() => Promise.all([browser.close(), weir.stop()]));
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  await logIn(page, weir, key);
  const failed = [];
  page.on('response', response => response.ok() || failed.push(response.url()));
  await page.getByRole('link', { name: 'mine' }).click();
  await page.locator('#output pre', { hasText: 'package.json' }).waitFor();
  await page.waitForResponse(/overview/);
  assert.deepEqual(failed, []);
  assert.equal(await page.locator('#load').isVisible(), false);
  assert.doesNotMatch(await page.locator('body').textContent(), /theirs|fine/);

  const call = name => fetch(`${weir.gateway}/function/${name}`, { headers: { Authorization: `Bearer ${key}`, Via: 'proxy' } }).then(r => r.text());
  assert.match(await call('mine'), /does not build/);
  assert.doesNotMatch(await call('theirs'), /build/);

  await page.route(/overview/, route => route.fulfill({ status: 401, body: 'curl -u' }));
  await page.locator('#warning', { hasText: /^Your password or key is no longer valid. Reload this page to log in again.$/ }).waitFor();
});
