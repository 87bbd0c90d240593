// Starts three copies of a program, and a browser. SCREENSHOTS=FOLDER saves the pictures for the documentation.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

/** Generous: only a hang exceeds it. */
export const PATIENCE = 40_000;
/** They keep the browser from connecting to anything else. */
const QUIET = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];

export const built = name => fileURLToPath(new URL(`../../../../target/debug/${name}`, import.meta.url));
export const sees = (where, text) => where.filter({ hasText: text }).first().waitFor();

/** The copies run under `slimcluster dev`, whose standard input takes the keys. */
export async function startCopies(t, program, firstPort, variables) {
  const dev = spawn(built('slimcluster'), ['dev', '--http-port', String(firstPort), '--', built(program)], { stdio: ['pipe', 'ignore', 'inherit'], env: { ...process.env, ...variables } });
  const ended = new Promise(done => dev.on('exit', done));
  t.after(async () => { dev.stdin.write('q'); await ended; });
  const address = copy => `http://127.0.0.1:${firstPort + copy - 1}`;
  const leader = await until('a leader', async () => {
    const views = await Promise.all([1, 2, 3].map(copy => fetch(`${address(copy)}/cluster`).then(answer => answer.json())));
    return views.every(view => view.leader && view.members.length === 3) && Number(views[0].leader.slice(1));
  });
  return { dev, address, leader };
}

/** One node, whose HTTP server has this port. */
export async function startNode(t, port, variables, [program, ...options] = ['slimcluster', 'agent']) {
  const data = mkdtempSync(`${tmpdir()}/slimcluster-page-`);
  const settings = { NAME: 'a1', CLUSTER: 'shop', NODES: '1', DATA: data, HTTP: `127.0.0.1:${port}`, PORT: String(port + 1), ...variables };
  const env = { RUST_LOG: 'error', ...Object.fromEntries(Object.entries(settings).map(([name, value]) => [`SLIMCLUSTER_${name}`, value])) };
  const node = spawn(built(program), options, { stdio: 'inherit', env });
  const ended = new Promise(done => node.on('exit', done));
  t.after(async () => { node.kill('SIGKILL'); await ended; rmSync(data, { recursive: true }); });
  const address = `http://127.0.0.1:${port}`;
  await until('ready node', async () => (await fetch(`${address}/readyz`)).ok);
  return { address, token: scope => execFileSync(built('slimcluster'), ['token', '--scope', scope], { env }).toString().trim() };
}

/** The dialog must be open. */
export async function enterToken(page, token) {
  await page.getByRole('dialog').getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
}

/** Presses a button, confirms its question, and waits for the result. */
export async function press(page, name, where = page) {
  await where.getByRole('button', { name }).first().click();
  await page.locator('#ask-yes').click();
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
}

/** `errors` collects the exceptions of the page. */
export async function openPage(t) {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const browser = await chromium.launch({ executablePath, args: QUIET });
  t.after(() => browser.close());
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 } });
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE);
  const errors = [];
  page.on('pageerror', error => errors.push(error.message));
  page.on('console', message => message.type() === 'error' && errors.push(message.text()));
  return { context, page, errors, row: (table, text) => page.locator(`#${table} tbody tr`, { hasText: text }) };
}

export async function screenshot(page, name) {
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/dashboard-${name}.png`, fullPage: true });
}

export async function assertUsable(page, what) {
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${what}: the page is too wide`);
  const hidden = await page.evaluate(() => [...document.querySelectorAll('.figures td, #jobs td, #nodes td, #schedules td, #tasks td')]
    .filter(cell => cell.getBoundingClientRect().right > cell.closest('section').getBoundingClientRect().right + 1).map(cell => cell.outerHTML));
  assert.deepEqual(hidden, [], `${what}: cells are out of sight`);
  await page.evaluate(readFileSync(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8'));
  const found = await page.evaluate(() => axe.run());
  assert.deepEqual(found.violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), [], what);
}

export async function until(what, look) {
  for (const began = Date.now(); Date.now() - began < PATIENCE; await new Promise(done => setTimeout(done, 100))) {
    const seen = await look().catch(() => false);
    if (seen) return seen;
  }
  throw new Error(`there is no ${what}`);
}
