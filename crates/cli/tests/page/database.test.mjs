// Watches a database and its backups.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import test from 'node:test';
import { assertUsable, built, openPage, screenshot, sees, startCopies, until } from './setup.mjs';

test('an operator sees the numbers of all copies of a database, and the last backup', { timeout: 180_000 }, async t => {
  const place = mkdtempSync(`${tmpdir()}/${'backups'.repeat(12)}`);
  const { address } = await startCopies(t, 'sql', 18_101, { SLIMCLUSTER_BACKUP: place, SLIMCLUSTER_BACKUP_KEY: '0123456789abcdef'.repeat(4) });
  t.after(() => rmSync(place, { recursive: true }));
  const { page, errors } = await openPage(t);
  const cell = (table, name) => page.locator(`#table-${table} [data-name="${name}"]`);
  const execute = sql => fetch(`${address(2)}/sql/execute`, { method: 'POST', body: JSON.stringify({ statements: [{ sql }] }) });
  await page.goto(`${address(1)}/cluster/ui`);

  await until('database on all nodes', async () => (await execute('CREATE TABLE IF NOT EXISTS items AS SELECT 1 id')).ok);
  execFileSync(built('slimcluster'), ['sql', 'main', '--write', '--url', address(2), 'PRAGMA user_version = 12']);
  const endless = 'WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM items, n';
  const reader = spawn(built('slimcluster'), ['sql', 'main', '--url', address(3), endless]);
  await sees(cell('database', 'oldest transaction'), /^\d+ s on n3$/).finally(() => reader.kill());
  const load = setInterval(() => execute('INSERT INTO items VALUES (2)'), 100);
  const underLoad = [sees(cell('database', 'commits/s'), /^[1-9]/), sees(cell('database', 'writing node'), 'n2')];
  await Promise.all(underLoad).finally(() => clearInterval(load));
  await sees(cell('database', 'last migration'), /^12$/);
  await sees(cell('database', 'size'), 'KiB');
  await sees(cell('backup', 'last good one'), / ago$/);
  const top = async id => (await page.locator(id).boundingBox()).y;
  const tops = await Promise.all(['#table-database', '#table-backup', '#nodes', '#leaders'].map(top));
  assert.deepEqual(tops, tops.toSorted((a, b) => a - b), 'the things of the user come first');
  for (const width of [360, 768, 1280]) {
    await page.setViewportSize({ width, height: 900 });
    await screenshot(page, `database-${width}`);
    await assertUsable(page, `${width} pixels`);
  }
  assert.deepEqual(errors, []);
});
