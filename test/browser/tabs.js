// Opens a page in several tabs of Chromium, and prints the <output> and the broken requests of each. The tabs stay open.
// make test-containers runs it: node tabs.js URL COUNT
import { startBrowser } from './programs.js';

const [url, count] = process.argv.slice(2);
const browser = await startBrowser();
const visitor = await browser.newContext();
try {
  for (let i = 0; i < Number(count); i++) {
    const tab = await visitor.newPage();
    tab.setDefaultTimeout(120_000);
    tab.on('requestfailed', request => console.log(request.url(), request.failure().errorText));
    const response = await tab.goto(url);
    console.log(response.ok() ? await tab.locator('output').textContent() : `status ${response.status()}`);
  }
} finally {
  for (const tab of visitor.pages()) tab.removeAllListeners('requestfailed'); // closing breaks the streams
  await browser.close();
}
