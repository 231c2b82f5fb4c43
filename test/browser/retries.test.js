// Tests of the retries of async calls on the dashboard: make browser
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { logIn, startBrowser, startWeir } from './programs.js';

test('the dashboard shows the calls that wait for the end of an outage', async t => {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const annotations = { 'weir/retry-min-wait': '500ms', 'weir/retry-jitter': 'none' };
  const weir = await startWeir({ store: { fprocess: 'test ! -e down', environment: { mode: 'serializing' }, annotations } });
  t.after(weir.stop);
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  /** @type {(selector: string, hasText: string | RegExp) => Promise<void>} */
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  await logIn(page, weir);
  await page.getByRole('link', { name: 'store' }).click();
  const call = (await fetch(`${weir.gateway}/async-function/store`)).headers.get('Location');
  while (!(await weir.call(call)).includes('"succeeded"')) t.signal.throwIfAborted();
  assert.doesNotMatch(await page.locator('body').innerText(), /for a retry/);

  writeFileSync(`${weir.dir}/down`, '');
  for (let i = 0; i < 20; i++) await weir.call('/async-function/store');
  await shows('#functions small.problem', /; \d+ calls wait for a retry \(outage\)$/);
  await shows('[data-key=Retries] dd', /^\d+ calls wait for a retry; [\d.]+ start per second$/);
  await shows('[data-key="Retries slowed"] dd', 'all calls fail, the last with status 500');
  await shows('[data-key="Stops waiting"] dd', /^in \d+m\d+s; then failing calls become dead letters$/);
  await shows('[data-key="What to do"] dd', 'raise weir/retry-max-wait');

  rmSync(`${weir.dir}/down`);
  await page.locator('[data-key=Retries]').waitFor({ state: 'detached' });
  assert.doesNotMatch(await page.locator('body').innerText(), /for a retry/);
});

test('the dashboard shows how far the async calls are', async t => {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const annotations = { 'weir/async-concurrency': '1', 'weir/retry-attempts': '1' };
  const weir = await startWeir({ slow: { fprocess: "sh -c 'sleep 1; test -e up'", environment: { mode: 'serializing' }, annotations } });
  t.after(weir.stop);
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  /** @type {(key: string, hasText: RegExp) => Promise<void>} */
  const shows = (key, hasText) => page.locator(`[data-key="${key}"] dd`, { hasText }).waitFor();
  await logIn(page, weir);
  await page.getByRole('link', { name: 'slow' }).click();
  for (let i = 0; i < 100; i++) await weir.call('/async-function/slow');
  await shows('Async calls', /^\d\d queued, 1 running, 0 retrying, [1-9]\d* dead; see weir calls /);
  await shows('Held back', /^to 1 at once by weir\/async-concurrency$/);
  await shows('Rate', /^[\d.]+ calls end per second$/);
  await shows('Time left', /^about \d+m\d+s$/);
});
