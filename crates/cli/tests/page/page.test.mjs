// Opens the page about a cluster of three copies of `jobs`, and kills its leader.
import assert from 'node:assert/strict';

import test from 'node:test';
import { PATIENCE, assertUsable, openPage, press, screenshot, sees, startCopies } from './setup.mjs';

test('an operator sees and changes the cluster', { timeout: 180_000 }, async t => {
  const { dev, address, leader } = await startCopies(t, 'jobs', 18_081, { SLIMCLUSTER_BUILD: '1.4.2', SLIMCLUSTER_ZONE: 'west' });
  const own = (leader % 3) + 1;
  const post = (path, body) => fetch(`${address(own)}${path}`, { method: 'POST', body });
  const acquired = await post('/v1/locks/import/acquire', JSON.stringify({ owner: 'worker-7', ttl_ms: 600_000 }));
  assert.equal(acquired.status, 200, await acquired.text());
  // Requests fail while no node leads.
  const load = setInterval(() => post('/mails/ada').catch(() => {}), 20);
  t.after(() => clearInterval(load));

  const { context, page, errors, row } = await openPage(t);
  await page.goto(`${address(own)}/cluster/ui`);
  const state = page.getByRole('status');

  await t.test('it shows nodes, tasks, locks and queues', async () => {
    await sees(state, 'works, tolerates 1 failure');
    await sees(row('nodes', `n${leader}`), 'leader');
    await sees(row('nodes', `n${leader}`), '1.4.2');
    await sees(row('nodes', `n${leader}`), 'zone west');
    await sees(page.locator('#zones'), 'does not survive the loss of zone west');
    await sees(row('tasks', 'mails'), `n${leader}`);
    await sees(row('locks', 'import'), 'worker-7');
    await sees(row('table-queue', 'mails').locator('[data-name=running]'), /^\d+ of 24$/);
    assert.equal(await row('locks', 'slimcluster/').count() + await row('library-locks').locator('visible=true').count(), 0);
    await page.getByText('Locks of the library').click();
    await sees(row('library-locks'), 'slimcluster/');
    await page.getByText('Locks of the library').click();
  });

  await t.test('it shows the death of the leader and the next one', async () => {
    dev.stdin.write(`${leader}k`);
    await sees(row('nodes', `n${leader}`), /suspect|dead/);
    await sees(page.locator('#events li'), new RegExp(`n[^${leader}] leads in term \\d+; n${leader} led before`));
    await sees(row('tasks', 'mails'), new RegExp(`mails\\s*n[^${leader}]`));
    await sees(state, 'works, tolerates no failure');
    await sees(row('problems', `the voter n${leader} does not answer the leader`), 'Start it');
    dev.stdin.write('k');
    await sees(state, 'works, tolerates 1 failure');
    await page.waitForTimeout(process.env.SCREENSHOTS ? 20_000 : 0);
  });

  await t.test('it fits all screens, in light and dark, and suits screen readers', async () => {
    for (const [width, colorScheme] of [[360, 'light'], [768, 'dark'], [1920, 'light']]) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      await assertUsable(page, `${width} pixels, ${colorScheme}`);
      await screenshot(page, width);
    }
    await page.setViewportSize({ width: 1280, height: 900 });
  });

  await t.test('with 600 tasks in a deployment, it has a filter and stays within two screens', async t => {
    const large = await context.newPage();
    t.after(() => large.unrouteAll({ behavior: 'ignoreErrors' }).then(() => large.close()));
    large.setDefaultTimeout(PATIENCE);
    large.on('pageerror', error => errors.push(error.message));
    await large.route('**/cluster/now', async route => route.fulfill({ json: enlarged(await (await route.fetch()).json()) }).catch(() => {}));
    await large.goto(`${address(own)}/cluster/ui`);
    const tasks = large.locator('#tasks tbody tr');
    await sees(large.locator('#tasks-count'), /^600 · 1 failed · 1 late$/);
    assert.match(await tasks.first().textContent(), /^customer-417.*last: <b>no<\/b>$/);
    assert.match(await tasks.nth(1).textContent(), /^customer-300.*runs, late$/);
    assert.match(await large.locator('#schedules tbody tr').first().textContent(), /^customer-300.*2 min late: <i>it hangs<\/i>/);
    await sees(large.locator('#machines tbody tr'), /^<i>flags<\/i>2 on n1, n2 · 1 on n3.*you can still go back/);
    assert.equal(await large.locator('td b, td i').count(), 0, 'the texts of users stay text');
    const height = await large.evaluate(() => document.documentElement.scrollHeight);
    await screenshot(large, '600-tasks');
    assert(height <= 2 * 900, `the page has ${height} pixels`);
    await assertUsable(large, '600 tasks');

    const filter = large.getByRole('searchbox', { name: 'Filter' });
    await filter.fill('CUSTOMER-59 n3');
    await sees(large.locator('#tasks-count'), /^5 of 600/);
    assert.deepEqual(await tasks.locator('td:first-child').allTextContents(), [59, 590, 593, 596, 599].map(at => `customer-${at}`));
    await filter.fill('(');
    await sees(tasks, 'Nothing matches');
    await filter.fill('');
    await large.setViewportSize({ width: 360, height: 900 });
    await assertUsable(large, '600 tasks on a phone');
    assert(await large.locator('#schedules').evaluate(table => table.scrollWidth <= table.parentElement.clientWidth), 'the schedules are cut off');
    assert(await large.locator('#schedules td').first().evaluate(cell => cell.clientWidth > 200), 'a name has too little room');
  });

  await t.test('the filter finds nodes and queues by their state, and tasks by their node', async () => {
    const filter = page.getByRole('searchbox', { name: 'Filter' });
    for (const [words, table, count] of [['leader', 'nodes', '1 of 3'], ['alive follower', 'nodes', '2 of 3'], [`n${own}`, 'nodes', '1 of 3'], ['dead', 'nodes', '0 of 3'], ['paused', 'table-queue', /^0 of/], ['active mails', 'table-queue', /^1 of/]]) {
      await filter.fill(words);
      await sees(page.locator(`#${table}-count`), count);
    }
    await filter.fill('');
  });

  await t.test('with six more tabs open, a button moves the leadership', async () => {
    const tabs = await Promise.all(Array.from({ length: 6 }, () => context.newPage()));
    await Promise.all(tabs.map(tab => tab.goto(`${address(own)}/cluster/ui`).then(() => sees(tab.getByRole('status'), 'works'))));
    await press(page, `Make leader n${leader}`);
    await sees(page.locator('#notice'), `n${leader} leads.`);
    await sees(page.locator('#leader'), `n${leader}`);
    await Promise.all(tabs.map(tab => tab.close()));
  });

  await t.test('the keyboard alone drains another node', async () => {
    const button = page.getByRole('button', { name: `Drain n${leader}` });
    await button.focus();
    // The page changes every second, and the focus stays.
    await page.waitForTimeout(2_500);
    await page.keyboard.press('Enter');
    await page.getByRole('dialog', { name: `Drain n${leader}?` }).waitFor();
    await page.keyboard.press('Escape');
    assert(await button.evaluate(button => button === document.activeElement), 'the focus is back');
    await page.keyboard.press('Enter');
    await page.keyboard.press('Tab');
    await page.keyboard.press('Enter');
    await sees(row('nodes', `n${leader}`), 'drained');
    await sees(page.locator('#state.warn'), `drained: n${leader}`);
  });

  await t.test('it shows a schedule, and runs it now', async () => {
    await sees(row('schedules', 'report'), /(\d{4}-\d\d-\d\d [\d:]+ \+00:00){2}/);
    await page.getByRole('button', { name: 'Run now: report' }).click();
    const answered = page.waitForResponse(/admin\/run\?name=report/);
    await page.getByRole('dialog').getByRole('button', { name: 'Run' }).click();
    assert.equal((await answered).status(), 200);
  });

  await t.test('it warns before and after the drain of the last ready node', async () => {
    await press(page, `Drain n${6 - own - leader}`);
    await sees(page.locator('#nodes'), /drained.*drained/);
    await page.getByRole('button', { name: `Drain n${own}` }).click();
    await sees(page.getByRole('alert'), `n${own} is the last ready node`);
    await page.locator('#ask-yes').click();
    await sees(page.locator('#state.bad'), 'all nodes are drained');
  });

  assert.deepEqual(errors, []);
  await t.test('it says when its own node has gone, and goes on afterwards', async () => {
    dev.stdin.write(`${own}k`);
    await sees(state, 'does not answer');
    await sees(page.locator('#old'), /The data below is old: it is from \d\d:\d\d:\d\d, \d+ s ago/);
    assert.equal(await page.getByRole('button', { name: 'Drain' }).count(), 0);
    dev.stdin.write('k');
    await sees(state, 'works, tolerates');
    assert.equal(await page.locator('#old').textContent(), '');
  });
});

/** The picture with 600 tasks, 100 locks and a state machine added. */
function enlarged(picture) {
  const late = { seconds: 120, reason: '<i>it hangs</i>' };
  const task = at => ({
    name: at === 0 ? 'W'.repeat(120) : `customer-${at}`,
    ...(at === 417 ? { state: 'failed', failures: 3, last_error: '<b>no</b>' } : { state: 'runs', failures: 0 }),
    schedule: at % 10 ? undefined : { cron: '0 3 * * *', last_run: null, next_run: '2030-01-01T03:00:00+00:00', late: at === 300 ? late : null },
  });
  const text = 'version 1 is in force: you can still go back, until version 2 also runs on n3';
  const nodes = [2, 2, 1].map((version, at) => ({ name: `n${at + 1}`, version }));
  for (const view of picture.nodes) {
    view.tasks = Array.from({ length: 600 }, (_, at) => (view.node.name === `n${(at % 3) + 1}` ? task(at) : { ...task(at), state: 'waits', failures: 0 }));
    view.machines = [{ name: '<i>flags</i>', in_force: 1, lowest_usable: 1, can_go_back: true, text, nodes }];
  }
  return { ...picture, locks: Array.from({ length: 100 }, (_, at) => ({ name: `import-${at}`, owner: 'worker-7', token: at })) };
}
