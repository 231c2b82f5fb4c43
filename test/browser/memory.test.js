// Tests of the memory of functions on the dashboard: make browser
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { logIn, sample, startBrowser, startWeir } from './programs.js';

test('the dashboard shows memory, who slept for whom, and why one waits', async t => {
  const browser = await startBrowser();
  t.after(() => browser.close());
  const member = sample('slow', 2, { 'weir/group': 'gpu', 'weir/max': '1' });
  const weir = await startWeir({ chat: member, draw: member, unused: member });
  t.after(weir.stop);
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  /** @type {(selector: string, hasText: string | RegExp) => Promise<void>} */
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  await logIn(page, weir);
  assert.doesNotMatch(await page.locator('body').innerText(), /memory/i, 'without data, as in Kubernetes');

  await page.getByRole('link', { name: 'chat' }).click();
  await weir.call('/function/chat?ms=1');
  await shows('[data-key=Memory] dd', /^[1-9]\d* MiB in use; a replica needs [1-9]\d* MiB$/);
  await shows('#changes', '0 → 1');

  weir.call('/function/draw?ms=100000');
  await shows('#summary', 'slept early to make room for draw.default');
  await shows('#changes', /1 → 0slept early/);
  await shows('#facts', /Memory0 MiB in use.*Slept early1 time /s);
  await shows('[data-key="draw.default"] .memory', /^[1-9]\d* MiB$/);
  await shows('[data-key="unused.default"] .memory', '–');
  await shows('#totals', /memory: [1-9]\d* MiB/);

  weir.call('/function/chat?ms=1');
  await shows('#summary', /^waiting to start, because .*draw\.default/);

  await page.getByRole('link', { name: 'Close' }).click();
  for (const width of [390, 320]) {
    await page.setViewportSize({ width, height: 700 });
    await shows('[data-key="draw.default"] .memory', 'MiB');
    assert.equal(await page.locator('html').evaluate(html => html.scrollWidth), width);
  }
});
