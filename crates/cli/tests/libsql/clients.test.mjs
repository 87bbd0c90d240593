// The clients must get the same answers from the agents as from a local file.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { createClient } from '@libsql/client';
import { eq, sum } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/libsql';
import { migrate } from 'drizzle-orm/libsql/migrator';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { startAgents } from './agents.mjs';

const here = name => fileURLToPath(new URL(name, import.meta.url));
const run = async (program, ...words) => (await promisify(execFile)(program, words, { cwd: here('.') })).stdout;

/** A result without the fields that the protocol leaves undefined for its kind of statement. */
const plain = ({ columns, columnTypes, rows, rowsAffected }) =>
  (columns.length ? { columns, columnTypes, rows: rows.map(row => Array.from(row)) } : { rowsAffected });

async function answersOfTheClient(db) {
  const answers = [];
  const note = async work => answers.push(await work.then(it => (Array.isArray(it) ? it.map(plain) : it && plain(it)), error => error.code));
  await note(db.executeMultiple('CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE, v BLOB); CREATE TABLE c (t INT REFERENCES t);'));
  const values = [null, 0n, -(2n ** 63n), 2n ** 63n - 1n, 0.1 + 0.2, 5e-324, 1.7976931348623157e308, 2.2250738585072014e-308, '', '\'"\\\n\u{1F600}', new Uint8Array([]), new Uint8Array([0, 255]), true, new Date(0)];
  for (const [place, v] of values.entries()) answers.push((await db.execute('INSERT INTO t (name, v) VALUES (:name, @v)', { name: `n${place}`, v })).lastInsertRowid);
  for (const statement of [
    'SELECT floor(1.5) = 1 AS is_one, sqrt(2)', 'SELECT "missing" FROM t',
    'SELECT *, typeof(v) FROM t', 'SELECT 1 AS a, 2 AS a WHERE 0', 'SELECT 9e999, -9e999; -- beyond JSON', { sql: 'SELECT ?2, ?1', args: ['a', 'b'] },
    'UPDATE t SET v = 1 WHERE id < 4', 'DELETE FROM t WHERE id = 99', 'INSERT INTO t (name) VALUES (\'r\') RETURNING id, name',
    'INSERT INTO t (name) VALUES (\'r\')', 'INSERT INTO c VALUES (99)', 'INSERT INTO t (id) VALUES (\'x\')', 'SELEC 1', 'SELECT * FROM nothing', 'PRAGMA table_info(t)', 'COMMIT',
  ]) await note(db.execute(statement));
  await note(db.batch(['DELETE FROM t WHERE id = 1', 'INSERT INTO t (name) VALUES (\'r\')'], 'write'));
  await note(db.batch([['INSERT INTO c VALUES (?)', [1]], ['INSERT INTO c VALUES (?)', [2]], 'SELECT count(*) FROM c']));
  await note(db.executeMultiple('INSERT INTO c VALUES (3); INSERT INTO c VALUES (99); INSERT INTO c VALUES (4)'));
  for (const end of ['rollback', 'commit']) {
    const transaction = await db.transaction('write');
    await note(transaction.execute('INSERT INTO c VALUES (5)'));
    await note(transaction.execute('INSERT INTO c VALUES (99)'));
    await note(transaction.execute('SELECT count(*) FROM c'));
    await note(db.execute('SELECT count(*) FROM c'));
    await note(transaction[end]());
  }
  await note(db.execute('SELECT * FROM c'));
  return answers;
}

async function answersOfDrizzle(client) {
  const customers = sqliteTable('customers', { id: integer().primaryKey(), name: text().notNull() });
  const orders = sqliteTable('orders', { id: integer().primaryKey(), customer: integer().notNull(), cents: integer().notNull() });
  const db = drizzle(client);
  for (let round = 0; round < 2; round++) await migrate(db, { migrationsFolder: here('migrations') });
  const [{ id }] = await db.insert(customers).values({ name: 'second' }).returning();
  await db.transaction(async inner => {
    await inner.insert(orders).values([{ customer: id, cents: 5 }, { customer: id, cents: 6 }]);
    await assert.rejects(inner.transaction(async nested => { await nested.delete(orders); nested.rollback(); }));
  });
  const totals = db.select({ name: customers.name, cents: sum(orders.cents) }).from(orders).innerJoin(customers, eq(customers.id, orders.customer));
  return (await db.batch([db.update(orders).set({ cents: 7 }).where(eq(orders.cents, 6)), totals.groupBy(customers.name)]))[1];
}

/** The first block of this language in the manual, with the address and the token of the test. */
function example(language, { url, authToken }) {
  const manual = readFileSync(here('../../../../docs/sql/other-languages.md'), 'utf8');
  process.env.SQL_TOKEN = authToken;
  return manual.split(`\`\`\`${language}\n`)[1].split('```')[0].replace('http://127.0.0.1:8081/sql/shop/', url);
}

test('the clients of libSQL', async t => {
  const { url, authToken, folder, cli } = await startAgents(t);
  const create = name => {
    cli('databases', 'create', name);
    return { url: url.replace('shop', name), authToken: cli('databases', 'token', name) };
  };
  const local = name => ({ url: `file:${join(folder, name)}.db` });

  await t.test('@libsql/client gets the answers of a local file', async () => {
    const [ours, theirs] = [create('plain'), local('plain')].map(place => createClient({ ...place, intMode: 'bigint' }));
    assert.deepEqual(await answersOfTheClient(ours), await answersOfTheClient(theirs));
  });

  await t.test('Drizzle migrates and queries', async () => {
    for (const place of [create('drizzle'), local('drizzle')]) {
      assert.deepEqual(await answersOfDrizzle(createClient(place)), [{ name: 'first', cents: '100' }, { name: 'second', cents: '12' }]);
    }
  });

  await t.test('libsql for Python gets the answers of a local file', async () => {
    const ours = create('python');
    const answers = await run('python3', here('answers.py'), ours.url, ours.authToken);
    assert.equal(answers, await run('python3', here('answers.py'), join(folder, 'python.db'), ''));
    assert.match(answers, /end\n$/);
  });

  await t.test('the examples of the manual run', async () => {
    assert.match(await run('node', '--input-type=module', '-e', example('js', { url, authToken })), /name: 'tea'/);
    assert.match(await run('python3', '-c', example('python', { url, authToken })), /'tea'.*'milk'/);
  });

  await t.test('a refusal names its cause', async () => {
    const fails = (place, sql, code, message) => assert.rejects(createClient(place).execute(sql), { code, message });
    await fails({ url: url.slice(0, -1), authToken }, 'SELECT 1', 'PROTOCOL_ERROR', /lacks its last slash/);
    await fails({ url }, 'SELECT 1', 'UNAUTHORIZED', /Authorization: Bearer/);
    await fails({ url, authToken: cli('token', '--scope', 'monitor') }, 'SELECT 1', 'UNAUTHORIZED', /needs read/);
    await fails({ url: url.replace('shop', 'shpo'), authToken }, 'SELECT 1', 'DATABASE_NOT_FOUND', /shpo/);
    await fails({ url, authToken }, { sql: 'SELECT ?, ?', args: [1] }, 'ARGS_INVALID', /parameter 2/);
    for (const reads of [cli('token', '--scope', 'read'), cli('databases', 'token', 'shop', '--read-only')]) {
      await fails({ url, authToken: reads }, 'CREATE TABLE x (a)', 'SQLITE_READONLY', /readonly/);
    }
    await assert.rejects(createClient({ url, authToken }).batch(['CREATE TABLE x (a)'], 'read'), { code: 'SQLITE_READONLY' });
    const keys = await fetch(new URL('/v1/kv', url), { headers: { authorization: `Bearer ${cli('databases', 'token', 'shop')}` } });
    assert.deepEqual([keys.status, await keys.text()], [403, 'this token opens only the database shop, at /sql/shop/\n']);
  });
});
