// Tests of what the dashboard and weir status say about each kind of fault: make browser
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { logIn, sample, startBrowser, startWeir } from './programs.js';

const server = (script, annotations) => ({ ...sample('', 5, annotations), fprocess: `${process.execPath} ${script}` });
const shell = (script, annotations) => ({ ...sample('', 5, annotations), fprocess: `sh ${script}` });
const serve = `require('http').createServer((request, response) => request.url === '/hang' || response.end('served')).listen(process.env.PORT, '127.0.0.1');`;
const waitFor = file => `until [ -e ${file} ]; do sleep 0.1; done`;

const files = {
  'serve.js': serve,
  'throws.js': `if (!require('fs').existsSync('database')) throw new Error('DATABASE_URL is not set'); ${serve}`,
  'stdout.sh': `printf '\\033[31mfatal\\033[0m: <b>no</b> postgres://shop:made-up-word@db\\n    indented\\n'; printf 'ä%.0s' $(seq 900); exit 1`,
  'slow.sh': `${waitFor('loaded')}; exec ${process.execPath} serve.js`,
  'loads.sh': `echo loading; ${waitFor('loads.go')}; rm loads.go; [ -e loads.fixed ] && exec ${process.execPath} serve.js; echo out of weights; exit 1`,
  'crashes.js': `${serve} setInterval(() => require('fs').existsSync('crashes.fixed') || process.exit(console.error('lost the lock') ?? 1), 1500);`,
};

const functions = {
  throws: server('throws.js', { 'weir/zero-after': '1s' }),
  stdout: shell('stdout.sh'),
  script: { fprocess: 'sh wrods.sh', environment: { mode: 'serializing' }, annotations: { 'weir/zero': 'true', 'weir/zero-after': '1s' } },
  slow: shell('slow.sh', { 'weir/max': '1' }),
  loads: shell('loads.sh'),
  crashes: server('crashes.js'),
  typo: { ...sample('', 5), fprocess: 'pyhton3 serve.py' },
  left: server('serve.js'),
  letters: { fprocess: 'test -e letters.fixed', environment: { mode: 'serializing' }, annotations: { 'weir/retry-attempts': '1' } },
};

let browser, weir;

before(async () => {
  [browser, weir] = await Promise.all([startBrowser(), startWeir(functions, {}, { files })]);
});

after(() => Promise.all([browser?.close(), weir?.stop()]));

// watch opens the details of a function on a phone. `badges` returns all that its row has had since, with '' for none.
async function watch(t, name) {
  const page = await browser.newPage({ viewport: { width: 390, height: 800 } });
  t.after(() => page.close());
  page.setDefaultTimeout(60000);
  await logIn(page, weir);
  await page.getByRole('link', { name }).click();
  const badge = page.locator(`[data-key="${name}.default"] .badge`);
  await badge.evaluate(element => {
    window.badges = [element.textContent];
    new MutationObserver(() => window.badges.push(element.textContent)).observe(element, { childList: true });
  });
  return {
    page,
    shows: (selector, hasText) => page.locator(selector, { hasText }).first().waitFor(),
    isHealthy: () => page.locator('#details.healthy').waitFor(),
    badges: () => page.evaluate('badges'),
    // refreshes waits until the page has read the state a number of times.
    async refreshes(times) {
      for (let i = 0; i < times; i++) await page.waitForResponse(/overview/);
    },
  };
}

const write = name => writeFileSync(`${weir.dir}/${name}`, '');

describe('health', { concurrency: 4 }, () => {
  test('the error of a server shows, also at zero, until it is repaired', async t => {
    const { page, shows, isHealthy } = await watch(t, 'throws');
    await weir.call('/function/throws');
    await shows('#summary', 'the last start has failed: scaled to zero');
    await shows('#trouble', 'Cannot start');
    await shows('#output pre', 'Error: DATABASE_URL is not set');
    assert.doesNotMatch(await page.locator('#output').innerText(), /handler|Forking|stderr:/);
    assert.match(await weir.command('status', 'throws'), /^throws: \[Cannot start\] .*^ {2}Error: DATABASE_URL is not set$/ms);
    assert.match(await weir.command('status'), /^throws .*\[Cannot start\]/m);

    write('database');
    assert.equal(await weir.call('/function/throws'), 'served');
    await isHealthy();
    assert.doesNotMatch(await weir.command('status', 'throws'), /^throws: \[|DATABASE_URL/m);
  });

  test('standard output shows as plain text without secrets, and visitors get none of it', async t => {
    const { page, shows } = await watch(t, 'stdout');
    assert.doesNotMatch(await weir.call('/function/stdout'), /fatal|shop/);
    await shows('#output summary', 'Standard output, 3 lines');
    assert.match(await page.locator('#output pre').textContent(), /^fatal: <b>no<\/b> postgres:\/\/shop:…@db\n {4}indented\nä+\[\.\.\.\]$/);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 390);
    assert.doesNotMatch(await weir.command('status', 'stdout', '-o', 'json'), /made-up-word/);
    await page.locator('#output summary').click();
    await page.locator('#output pre').waitFor({ state: 'hidden' });
  });

  test('a failing script shows its error, until a change repairs it in its sleep', async t => {
    const { shows, isHealthy } = await watch(t, 'script');
    await weir.call('/function/script');
    await shows('#trouble', 'Failing');
    await shows('#summary', /^many of its requests fail; .*scaled to zero/);
    await shows('#output pre', 'wrods.sh');
    assert.match(await weir.command('status', 'script'), /\[Failing\].*Standard error:\n.*wrods\.sh/s);
    weir.reload({ ...functions, script: { ...functions.script, fprocess: 'cat' } });
    await isHealthy();
  });

  test('the headline names a program that does not exist', async t => {
    const { shows } = await watch(t, 'typo');
    assert.doesNotMatch(await weir.call('/function/typo'), /pyhton3/);
    await shows('#summary', 'without starting "pyhton3"');
  });

  test('a slow start is never red', async t => {
    const { page, shows, badges, refreshes } = await watch(t, 'slow');
    const responses = Promise.all([1, 2, 3].map(() => weir.call('/function/slow')));
    await shows('#pods li', 'NotListening');
    await refreshes(2);
    const colors = await page.locator('#details *').evaluateAll(all => all.filter(e => e.checkVisibility() && e.textContent).map(e => getComputedStyle(e).color));
    assert.ok(!colors.includes('rgb(179, 38, 30)'), 'a text is red');
    write('loaded');
    assert.deepEqual(await responses, ['served', 'served', 'served']);
    await refreshes(3);
    assert.deepEqual(await badges(), ['']);
  });

  test('a server that crashes while it loads stays red during the next attempt', async t => {
    const { shows, isHealthy, badges, refreshes } = await watch(t, 'loads');
    await weir.call('/wake-function/loads');
    write('loads.go');
    await shows('#output pre', 'out of weights');
    await shows('#pods li', /starting · last exit/);
    await refreshes(2);
    assert.deepEqual(await badges(), ['', 'Cannot start']);
    await shows('#summary', /^loads-1 at .*exit status 1/);
    write('loads.fixed');
    write('loads.go');
    await isHealthy();
  });

  test('a server that gets ready and crashes again and again stays red while it is ready', async t => {
    const { shows, isHealthy, badges } = await watch(t, 'crashes');
    await weir.call('/wake-function/crashes');
    await shows('#trouble', 'Keeps crashing');
    await shows('#output pre', 'lost the lock');
    write('crashes.fixed');
    await shows('[data-key=Replicas] dd', '1 of 1 ready');
    assert.equal((await badges()).at(-1), 'Keeps crashing');
    await isHealthy();
  });

  test('a client that leaves is no failure', async t => {
    const { shows, badges } = await watch(t, 'left');
    await weir.call('/function/left');
    const client = new AbortController();
    const request = fetch(`${weir.gateway}/function/left/hang`, client).catch(String);
    await shows('[data-key=Load] dd', /^1 request running/);
    client.abort();
    await request;
    await shows('[data-key=Failed] dd', ' of 2)');
    await shows('[data-key=Failed] dd', /^0%/);
    assert.deepEqual(await badges(), ['']);
  });

  test('dead letters show in the overview after later calls have succeeded', async t => {
    const { shows } = await watch(t, 'letters');
    for (let i = 0; i < 3; i++) await weir.call('/async-function/letters');
    await shows('#dead-letters h2', 'Dead letters (3)');
    write('letters.fixed');
    for (let i = 0; i < 3; i++) await weir.call('/function/letters');
    await shows('[data-key=Failed] dd', '3 of 6)'); // before any call is counted, the badge has the dead letters too
    await shows('#trouble', '3 dead letters');
    assert.match(await weir.command('status'), /^letters .*\[3 dead letters\]/m);
  });
});

test('the dead letters of a removed function are counted, and Retry keeps the focus in their section', async t => {
  const failing = { fprocess: 'false', environment: { mode: 'serializing' }, annotations: { 'weir/retry-attempts': '1' } };
  const own = await startWeir({ kept: failing, removed: failing });
  t.after(own.stop);
  const page = await browser.newPage();
  t.after(() => page.close());
  page.setDefaultTimeout(60000);
  await logIn(page, own);
  for (const name of ['kept', 'removed']) await own.call(`/async-function/${name}`);
  await page.getByText('Dead letters (2)').waitFor();
  own.reload({ kept: { ...failing, fprocess: 'true' } });
  await page.locator('#functions [data-key="removed.default"]').waitFor({ state: 'detached' });
  assert.equal(await page.locator('#dead-total').textContent(), '(2)');
  await page.locator('#dead-letters li', { hasText: 'kept' }).getByText('Retry').press('Enter');
  await page.locator('#dead-letters h2:focus').waitFor();
});
