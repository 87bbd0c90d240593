// Opens the page about a cluster of three copies of `jobs`, and kills its leader.
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import test from 'node:test';
import { PATIENCE, assertUsable, openPage, screenshot, sees, startCopies } from './setup.mjs';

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
    t.after(() => large.close());
    large.setDefaultTimeout(PATIENCE);
    large.on('pageerror', error => errors.push(error.message));
    await large.goto(`${await serveEnlarged(t, address(own))}/cluster/ui`);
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
  });

  await t.test('it shows a schedule, and runs it now', async () => {
    await sees(row('schedules', 'report'), /(\d{4}-\d\d-\d\d [\d:]+ \+00:00){2}/);
    await page.getByRole('button', { name: 'Run now: report' }).click();
    const answered = page.waitForResponse(/admin\/run\?name=report/);
    await page.getByRole('dialog').getByRole('button', { name: 'Run' }).click();
    assert.equal((await answered).status(), 200);
  });

  await t.test('Enter in the field keeps the token, and Cancel does not', async () => {
    const field = page.getByRole('dialog').getByLabel('Token');
    const cancel = page.getByRole('button', { name: 'Cancel' });
    for (const [token, end] of [['kept', () => field.press('Enter')], ['dropped', () => cancel.click()]]) {
      await page.getByRole('button', { name: 'Operator token' }).click();
      await page.evaluate(() => {
        window.answered = new Promise(done => document.querySelector('dialog').addEventListener('close', () => done()));
      });
      await field.fill(token);
      await end();
      assert.equal(await page.evaluate(() => window.answered.then(() => sessionStorage.getItem('token'))), 'kept');
    }
    await sees(state, 'works, tolerates');
  });

  assert.deepEqual(errors, []);
  await t.test('it says when its own node has gone, and goes on afterwards', async () => {
    dev.stdin.write(`${own}k`);
    await sees(state, 'does not answer');
    dev.stdin.write('k');
    await sees(state, 'works, tolerates');
  });
});

/** Serves the page and the pictures of a node, with 600 tasks, 100 locks and a state machine added. Returns its URL. */
async function serveEnlarged(t, node) {
  const enlarge = picture => {
    const late = { seconds: 120, reason: '<i>it hangs</i>' };
    const task = at => ({
      name: `customer-${at}`,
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
  };
  const ended = new AbortController();
  const server = createServer(async (request, response) => {
    try {
      const answer = await fetch(node + request.url, { signal: ended.signal });
      response.setHeader('content-type', answer.headers.get('content-type') ?? 'text/plain');
      if (request.url !== '/cluster/live') return response.end(await answer.text());
      let text = '';
      for await (const part of answer.body.pipeThrough(new TextDecoderStream())) {
        const messages = (text + part).split('\n\n');
        text = messages.pop();
        for (const message of messages) response.write(`data: ${JSON.stringify(enlarge(JSON.parse(message.slice('data:'.length))))}\n\n`);
      }
    } catch {
      response.destroy();
    }
  });
  await new Promise(done => server.listen(0, '127.0.0.1', done));
  t.after(() => { ended.abort(); server.close(); server.closeAllConnections(); });
  return `http://127.0.0.1:${server.address().port}`;
}
