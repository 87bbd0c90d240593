// Works with the jobs of a queue, in a cluster with a key.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import test from 'node:test';
import { assertUsable, built, enterToken, openPage, press as pressIn, screenshot, sees, startCopies, until } from './setup.mjs';

const KEY = { SLIMCLUSTER_KEY: '0123456789abcdef'.repeat(4) };
const LONG = `<b>&#?${'W'.repeat(94)}`;
const TRACEBACK = `Traceback (most recent call last):\n${'  File "tax.py", line 7\n    rate(land)\n'.repeat(90)}KeyError: 'land'\n`;

test('an operator works with a queue', { timeout: 240_000 }, async t => {
  const { address } = await startCopies(t, 'jobs', 18_091, KEY);
  const token = execFileSync(built('slimcluster'), ['token'], { env: KEY }).toString().trim();
  const post = async (queue, path, body) => {
    const answer = await fetch(`${address(1)}/v1/queues/${encodeURIComponent(queue)}/${path}`, { method: 'POST', body: JSON.stringify(body) });
    assert(answer.ok, await answer.clone().text());
    return answer.json().catch(() => true);
  };
  const claim = (queue, max) => post(queue, 'claim', { owner: 'worker-7', ttl_ms: 600_000, max });
  const addDead = async (queue, key, payload, error) => {
    await post(queue, `jobs?key=${encodeURIComponent(key)}`, payload);
    const [{ id, token }] = await claim(queue, 1);
    await post(queue, `jobs/${id}/fail`, { token, error, give_up: true });
  };
  await until('queue on all nodes', () => post('invoices', 'jobs?delay_ms=5400000', { order: 1 }));
  for (const key of ['anna', 'anna', 'bert', 'carl']) await addDead('invoices', key, { customer: key, cents: 1_999 }, key === 'carl' ? TRACEBACK : 'the tax service answers 503');
  await addDead(LONG, LONG, `<b>${'x'.repeat(900)}end`, LONG.repeat(5));
  for (let order = 2; order < 33; order++) await post('invoices', 'jobs', { order });
  await claim('invoices', 1);

  const { page, errors, row } = await openPage(t);
  const tabs = page.locator('#states');
  const open = state => tabs.getByText(state).click();
  const press = (where, name) => pressIn(page, name, where);
  const find = text => page.locator('#find').fill(text).then(() => page.keyboard.press('Enter'));
  const fitsAllScreens = async what => {
    for (const [width, colorScheme] of [[360, 'light'], [768, 'dark'], [1280, 'light']]) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      await screenshot(page, `${what}-${width}`);
      await assertUsable(page, `${what}, ${width} pixels`);
    }
    assert.equal(await page.locator('main b').count(), 0, 'the texts of users stay text');
  };
  await page.goto(`${address(2)}/cluster/ui`);

  await t.test('dead jobs catch the eye, and a long name hides no number', async () => {
    await sees(page.locator('header .alarm'), '5 dead jobs');
    await fitsAllScreens('long-name');
  });

  await t.test('payloads and actions need the token', async () => {
    await row('table-queue', LONG).locator('.alarm').click();
    await sees(page.locator('#jobs-note'), 'Sign in with a token of the scope read');
    assert.equal(await row('jobs').count() + await page.getByRole('button', { name: 'Pause' }).count(), 0);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await enterToken(page, token);
    await press(page, 'Pause');
    await sees(page.locator('header .alarm'), '1 paused queue');
    await row('jobs', LONG).locator('summary').first().click();
    await sees(row('jobs').locator('pre').first(), /^"<b>x{900}end"$/);
    await fitsAllScreens('long-job');
    await press(page, 'Resume');
    await press(row('jobs'), 'Delete');
    await sees(tabs, '0 dead');
    await page.locator('#all-paused').waitFor({ state: 'hidden' });
  });

  await t.test('it shows rates and workers', async t => {
    const load = setInterval(() => fetch(`${address(1)}/mails/ada`, { method: 'POST' }), 100);
    t.after(() => clearInterval(load));
    await page.goBack();
    await page.getByRole('link', { name: 'mails' }).click();
    await sees(row('workers', 'n3'), /8$/);
    await sees(page.locator('#queue-finished'), /[1-9]/);
    await page.getByRole('img', { name: /finished up to [0.]*[1-9]/ }).waitFor();
    await page.locator('#all-dead').click();
    await sees(row('workers', 'worker-7'), 'HTTP client');
  });

  await t.test('the newest dead job is first, with its traceback folded', async () => {
    const error = row('jobs').first().locator('details.bad');
    await sees(error.locator('summary'), /^KeyError: 'land'$/);
    assert(await error.locator('pre').isHidden());
    await error.locator('summary').click();
    assert.match(await error.locator('pre').innerText(), /^Traceback.*\n {2}File[^]*\n\[\.\.\.\]\n[^]*\nKeyError/);
    await error.locator('summary').click();
    await sees(page.locator('#retry-all'), 'Retry all 4');
  });

  await t.test('a phone is enough for each action', async () => {
    await press(page, 'Pause');
    await page.locator('#queue-paused').waitFor();
    await sees(row('jobs', 'bert'), /"cents":1999.*the tax service answers 503/);
    await screenshot(page, 'queue');
    await page.setViewportSize({ width: 360, height: 700 });
    await press(row('jobs', 'bert'), 'Retry');
    await find('anna');
    await press(page, 'Retry all 2');
    await sees(tabs, '33 ready1 delayed1 running1 dead');
    await find('');
    await open('delayed');
    await press(row('jobs', 'Due in 1 h'), 'Run now');
    await open('running');
    await press(row('jobs', 'on worker-7'), 'Release');
    await sees(tabs, '35 ready0 delayed0 running1 dead');
    await open('ready');
    await page.getByRole('button', { name: 'Next page' }).click();
    await until('second page', async () => (await row('jobs').count()) === 10);
    await find('#1');
    await press(row('jobs', '{"order":1}'), 'Delete');
    await sees(tabs, '34 ready');
    await find('');
    await press(page, 'Delete all');
    await sees(tabs, /^0 ready0 delayed0 running1 dead/);
  });

  await t.test('"Delete all" deletes only the jobs that it has counted', async () => {
    // This job is older than the counted ones, and dies after the question.
    await post('late', 'jobs?key=anna', 'old');
    const [old] = await claim('late', 1);
    const addTwo = async () => { for (const payload of [1, 2]) await addDead('late', 'anna', payload, 'no'); };
    await addTwo();
    await page.goto(`${address(2)}/cluster/ui#queue=late&state=dead`);
    await find('anna');
    await sees(page.locator('#delete-all'), 'Delete all 2');
    await addTwo();
    await page.getByRole('button', { name: 'Delete all 4' }).click();
    await page.getByRole('dialog', { name: 'Delete 4 dead jobs?' }).waitFor();
    await post('late', `jobs/${old.id}/fail`, { token: old.token, error: 'no', give_up: true });
    await addTwo();
    await page.locator('#ask-yes').click();
    await sees(page.locator('#notice'), 'Done for 4 jobs.');
    await sees(tabs, '3 dead');
    await sees(row('jobs'), '"old"');
  });

  assert.deepEqual(errors.filter(error => !error.includes('status of 401')), []);
});
