// Opens the page with each kind of token, on each kind of port, and through a proxy.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import test from 'node:test';
import { assertUsable, enterToken, openPage, press, sees, startNode } from './setup.mjs';

const KEY = '0123456789abcdef'.repeat(4);
const LONG = 'w'.repeat(60);

test('a node with a key', { timeout: 240_000 }, async t => {
  const { address, token } = await startNode(t, 18_111, { KEY, OPS: '127.0.0.1:18113', NAME: LONG, CLUSTER: LONG });
  const post = (path, body) => fetch(address + path, { method: 'POST', headers: { authorization: `Bearer ${token('admin')}` }, body });
  assert((await post('/v1/queues/mail/jobs', '"hello"')).ok);
  const { page, errors, row } = await openPage(t);
  const [state, alert] = [page.getByRole('status'), page.getByRole('alert')];
  const signIn = async scope => {
    await enterToken(page, token(scope));
    await sees(page.locator('#signed-in'), `signed in: ${scope}`);
  };
  const signOut = async () => {
    await page.getByRole('button', { name: 'Sign out' }).click();
    await sees(state, 'this page needs a token');
    assert.equal(await row('nodes').count(), 0);
  };
  await page.goto(`${address}/cluster/ui`);

  await t.test('a token gets its verdict at once, and only a right one is kept', async () => {
    for (const [wrong, verdict] of [['wrong', 'The node refuses this token.'], ['tökén', 'This is no token']]) {
      await enterToken(page, wrong);
      await sees(alert, verdict);
      assert.equal(await page.evaluate(() => sessionStorage.length), 0);
    }
    await signIn('monitor');
    await sees(state, 'works');
    await signOut();
  });

  await t.test('each scope is offered what it allows', async () => {
    for (const [scope, seesJobs, acts] of [['monitor', false, false], ['read', true, false], ['admin', true, true]]) {
      await signIn(scope);
      assert.equal(await page.getByRole('button', { name: 'Snapshot' }).count(), Number(acts), scope);
      await page.getByRole('link', { name: 'mail' }).click();
      await sees(page.locator('#queue'), seesJobs ? '"hello"' : 'Sign in with a token of the scope read');
      assert.equal(await page.getByRole('button', { name: /Pause|Delete/ }).count(), acts ? 3 : 0, scope);
      await page.goBack();
      await signOut();
    }
  });

  await t.test('the filter finds each of thousands of databases, and a phone shows long names', async () => {
    const admin = { method: 'POST', headers: { authorization: `Bearer ${token('admin')}` } };
    for (let number = 0; number < 120; number++) assert((await fetch(`${address}/admin/slimcluster/database/create?name=real-${number}`, admin)).ok);
    const more = Array.from({ length: 5_000 }, (_, number) => ({ name: `tenant-${number}`, bytes: 4_096 }));
    await page.route('**/database/list*', async route => route.fulfill({ json: [...await (await route.fetch()).json(), ...more] }));
    await signIn('monitor');
    await sees(page.locator('#table-database-count'), '100, and perhaps more. Sign in');
    await signOut();
    await signIn('admin');
    await sees(page.locator('#table-database-count'), /^5,120$/);
    assert.equal(await row('table-database').count(), 200);
    for (const name of ['real-119', 'tenant-4999']) {
      await page.getByRole('searchbox', { name: 'Filter' }).fill(name);
      assert.deepEqual(await row('table-database').locator('td:first-child').allTextContents(), [name]);
    }
    await page.getByRole('searchbox', { name: 'Filter' }).fill('w');
    await page.setViewportSize({ width: 360, height: 700 });
    await assertUsable(page, 'long names on a phone');
    await page.unrouteAll({ behavior: 'ignoreErrors' });
  });

  await t.test('the ops port shows the state to all, judges a token, and says that it has no actions', async () => {
    await page.goto('http://127.0.0.1:18113/cluster/ui');
    await sees(state, 'works');
    await page.getByRole('button', { name: 'Sign in' }).click();
    await enterToken(page, 'wrong');
    await sees(alert, 'The node refuses this token.');
    await signIn('admin');
    await page.getByRole('button', { name: 'Snapshot' }).click();
    await page.locator('#ask-yes').click();
    await sees(alert, 'must serve cluster.admin_router() here');
  });

  await t.test('behind a proxy with a prefix, an action shows its progress, and a result or a timeout', async t => {
    const proxy = await startProxy(t, address);
    await page.goto(`${proxy.address}/shop/cluster/ui`);
    await signIn('admin');
    await press(page, 'Snapshot');
    await sees(page.locator('#notice'), 'has saved its state');
    proxy.answerActions = response => response.writeHead(502).end('<html>Bad Gateway</html>');
    await page.getByRole('button', { name: 'Snapshot' }).click();
    await page.locator('#ask-yes').click();
    await sees(alert, 'the status 502, so the outcome is unknown');
    proxy.answerActions = () => {};
    await page.locator('#ask-yes').click();
    await sees(page.locator('#ask-progress'), /Waiting for the node: [1-9] s/);
    await sees(alert, 'has not answered in 30 s, so the outcome is unknown');
  });
  assert.deepEqual(errors.filter(error => !error.includes('Failed to load resource')), []);
});

test('a node without a key', { timeout: 120_000 }, async t => {
  const { page } = await openPage(t);
  const open = await startNode(t, 18_115, {});
  await page.goto(`${open.address}/cluster/ui`);
  await press(page, 'Snapshot');
  await sees(page.locator('#notice'), 'a1 has saved its state');
  const closed = await startNode(t, 18_117, {}, ['jobs']);
  await page.goto(`${closed.address}/cluster/ui`);
  await sees(page.getByRole('status'), 'set SLIMCLUSTER_KEY');
  assert.equal(await page.getByRole('button').count(), 0);
});

/** Serves the node under /shop. `answerActions` replaces the node for each POST. */
async function startProxy(t, node) {
  const proxy = {};
  const server = createServer((incoming, response) => {
    if (incoming.method === 'POST' && proxy.answerActions) return proxy.answerActions(response);
    const passed = request(node + incoming.url.replace(/^\/shop/, ''), { method: incoming.method, headers: { ...incoming.headers, 'x-forwarded-for': '192.0.2.1' } });
    incoming.pipe(passed.on('response', answer => answer.pipe(response.writeHead(answer.statusCode, answer.headers))).on('error', () => response.destroy()));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return Object.assign(proxy, { address: `http://127.0.0.1:${server.address().port}` });
}
