// Starts the programs of bin/ and Chromium. CHROMIUM is the path of the browser if it is not in PATH.
import { execFile, execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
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

// launch returns when weir serves, with its log until then.
async function launch(dir, args, env) {
  const weir = spawn(`${bin}/weir-local`, args, {
    cwd: dir,
    stdio: ['ignore', 'ignore', 'pipe'],
    env: {
      PATH: process.env.PATH, HOME: `${dir}/home`, WEIR_PROVIDER: 'local', WEIR_STACK: 'stack.yaml', WEIR_DATA_DIR: 'data', WEIR_BASIC_AUTH_PASSWORD: password,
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
  return { weir, exited, log };
}

// startWeir returns the URLs of the gateway and the dashboard, and functions to call and to stop weir.
// files are written beside the stack file, and args are those of weir, such as up.
export async function startWeir(functions, env = {}, { files = {}, args = [] } = {}) {
  const dir = mkdtempSync(`${tmpdir()}/weir-browser-`);
  for (const [name, text] of Object.entries({ 'stack.yaml': JSON.stringify({ functions }), ...files })) {
    mkdirSync(dirname(`${dir}/${name}`), { recursive: true });
    writeFileSync(`${dir}/${name}`, text);
  }
  let { weir, exited, log } = await launch(dir, args, env);
  const gateway = `http://${log.match(/ listen=(\S+)/)[1]}`;
  return {
    dir,
    gateway,
    dashboard: log.match(/msg=dashboard url=(\S+)/)[1],
    // call returns the body of the response, or the error.
    call: path => fetch(gateway + path).then(response => response.text()).catch(String),
    // command returns the output of a command such as status, and rejects if that fails.
    async command(...args) {
      const options = { env: { HOME: dir, WEIR_URL: gateway, WEIR_PASSWORD: password } };
      const { stdout, stderr } = await promisify(execFile)(`${bin}/weir-local`, args, options);
      return stdout + stderr;
    },
    reload(changed) {
      writeFileSync(`${dir}/stack.yaml`, JSON.stringify({ functions: changed }));
      weir.kill('SIGHUP');
    },
    // restart stops weir, waits for the function meanwhile, and starts weir again with the same gateway.
    async restart(meanwhile) {
      weir.kill();
      await exited;
      await meanwhile();
      ({ weir, exited, log } = await launch(dir, args, { ...env, WEIR_LISTEN: new URL(gateway).host }));
    },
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
