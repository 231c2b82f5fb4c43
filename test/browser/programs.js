// Starts the programs of bin/ and Chromium. CHROMIUM is the path of the browser if it is not in PATH.
import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

export const bin = fileURLToPath(new URL('../../bin', import.meta.url));
export const password = 'test-password';

// sample returns the entry of a sample function in a stack file. It starts at zero.
export function sample(name, maxInflight, annotations = {}) {
  return {
    fprocess: `${bin}/functions/${name}`,
    environment: { mode: 'http', max_inflight: maxInflight, exec_timeout: '2m', write_timeout: '2m' },
    annotations: { 'weir/zero': 'true', 'weir/type': 'capacity', 'weir/max': '20', ...annotations },
  };
}

// startWeir returns the URLs of the gateway and the dashboard, and functions to call and to stop weir.
export async function startWeir(functions, env = {}) {
  const dir = mkdtempSync(`${tmpdir()}/weir-browser-`);
  writeFileSync(`${dir}/stack.yaml`, JSON.stringify({ functions }));
  const weir = spawn(`${bin}/weir-local`, {
    cwd: dir,
    stdio: ['ignore', 'ignore', 'pipe'],
    env: {
      PATH: process.env.PATH, WEIR_PROVIDER: 'local', WEIR_STACK: 'stack.yaml', WEIR_DATA_DIR: 'data', WEIR_BASIC_AUTH_PASSWORD: password,
      WEIR_LISTEN: '127.0.0.1:0', WEIR_METRICS_LISTEN: '127.0.0.1:0', WEIR_DASHBOARD_LISTEN: '127.0.0.1:0', WEIR_SHUTDOWN_TIMEOUT: '1s', ...env,
    },
  });
  const exited = once(weir, 'exit');
  let log = '';
  for await (const line of createInterface(weir.stderr)) {
    log += `${line}\n`;
    if (line.includes('weir serves')) break;
  }
  if (!log.includes('weir serves')) throw new Error(`weir did not start:\n${log}`);
  weir.stderr.resume();
  const gateway = `http://${log.match(/ listen=(\S+)/)[1]}`;
  return {
    dir,
    gateway,
    dashboard: log.match(/msg=dashboard url=(\S+)/)[1],
    // call returns the body of the response, or the error.
    call: path => fetch(gateway + path).then(response => response.text()).catch(String),
    async stop() {
      weir.kill();
      await exited;
      rmSync(dir, { recursive: true, force: true });
    },
  };
}

export function startBrowser() {
  const executablePath = process.env.CHROMIUM ?? execSync('command -v chromium || true').toString().trim();
  if (!executablePath) throw new Error('chromium is not in PATH: install it, or set CHROMIUM to its path');
  return chromium.launch({ executablePath, args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE *.localhost'] });
}

// logIn opens the dashboard. The browser then remembers the password, as if the user had typed it.
export async function logIn(page, weir, secret = password) {
  await page.goto(weir.dashboard.replace('//', `//admin:${secret}@`));
  await page.locator('#functions small:not(:empty)').first().waitFor();
}
