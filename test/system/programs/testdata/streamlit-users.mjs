// Two users open streamlit_app.py at the URL in the second argument. The first stays connected while the second works.
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { chromium } from 'playwright-core';

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? execSync('command -v chromium').toString().trim(),
  args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE *.localhost'],
});
for (const name of ['Ada', 'Grace']) {
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  page.on('response', response => assert.ok(response.status() < 400, `${response.status()} for ${response.url()}`));
  await page.goto(process.argv[3]);
  await page.getByRole('textbox').fill(name);
  await page.keyboard.press('Enter');
  await page.getByText(`Hello, ${name}`).waitFor();
  // An upload is a PUT, which needs the slot.
  await page.locator('input[type=file]').setInputFiles({ name: 'name.txt', mimeType: 'text/plain', buffer: Buffer.from(name) });
  await page.getByText(`Received ${name.length} bytes`).waitFor();
}
await browser.close();
