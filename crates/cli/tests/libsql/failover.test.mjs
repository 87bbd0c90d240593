import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@libsql/client';
import { startAgents, until } from './agents.mjs';

const ACCOUNTS = 5;
/** After these errors, a transfer has certainly not happened. */
const REFUSALS = ['SQLITE_BUSY', 'SQLITE_ABORT', 'STREAM_EXPIRED'];

/** Half of the transfers are one request, and the others read and write over several. */
async function transfer(db, id) {
  const [from, to] = [id % ACCOUNTS, (id * 3 + 1) % ACCOUNTS];
  const record = { sql: 'INSERT INTO transfers VALUES (?, ?, ?)', args: [id, from, to] };
  const changes = [[from, -1], [to, 1]];
  if (id % 2) return db.batch([...changes.map(([account, by]) => ['UPDATE accounts SET cents = cents + ? WHERE id = ?', [by, account]]), record], 'write');
  const transaction = await db.transaction('write');
  try {
    for (const [account, by] of changes) {
      const { rows } = await transaction.execute({ sql: 'SELECT cents FROM accounts WHERE id = ?', args: [account] });
      await transaction.execute({ sql: 'UPDATE accounts SET cents = ? WHERE id = ?', args: [rows[0].cents + by, account] });
    }
    await transaction.execute(record);
    await transaction.commit();
  } finally {
    transaction.close();
  }
}

test('transfers keep their total while the leader is killed', async t => {
  const { url, authToken, leader, kill, start, ready } = await startAgents(t);
  const db = createClient({ url, authToken });
  await db.executeMultiple(`CREATE TABLE accounts (id INTEGER PRIMARY KEY, cents INTEGER); CREATE TABLE transfers (id INTEGER PRIMARY KEY, source, target);
    INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0)`);
  const [done, refused, totals] = [[], [], new Set()];
  let [next, isOver] = [0, false];
  const repeat = async work => { while (!isOver) await work(); };
  const writers = Array.from({ length: 4 }, () => repeat(async () => {
    const id = next++;
    await transfer(db, id).then(() => done.push(id), error => REFUSALS.includes(error.code) && refused.push(id));
  }));
  const reader = repeat(() => db.execute('SELECT sum(cents) FROM accounts').then(({ rows }) => totals.add(rows[0][0]), () => {}));
  const progress = () => { const goal = done.length + 30; return until('progress', async () => done.length >= goal); };
  try {
    for (const signal of ['SIGKILL', 'SIGKILL', 'SIGTERM']) {
      await progress();
      const victim = await leader();
      await kill(victim, signal);
      await progress();
      start(victim);
      await ready();
    }
  } finally {
    isOver = true;
    await Promise.all([...writers, reader]);
  }

  assert.deepEqual([...totals], [0]);
  const stored = new Set((await db.execute('SELECT id FROM transfers')).rows.map(row => row.id));
  assert.deepEqual(done.filter(id => !stored.has(id)), [], 'acknowledged transfers are lost');
  assert.deepEqual(refused.filter(id => stored.has(id)), [], 'refused transfers have happened');
  const wrong = 'SELECT id FROM accounts a WHERE cents != (SELECT total((target = a.id) - (source = a.id)) FROM transfers)';
  assert.deepEqual((await db.execute(wrong)).rows, []);
  t.diagnostic(`${done.length} transfers are done, ${refused.length} refused, and ${next - done.length - refused.length} unknown`);
});
