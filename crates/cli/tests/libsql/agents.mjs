// Starts three agents with a cluster key and the database `shop`, behind a load balancer that takes them in turn.
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

const PROGRAM = fileURLToPath(new URL('../../../../target/debug/slimcluster', import.meta.url));
/** Generous: only a hang exceeds it. */
const PATIENCE = 60_000;
/** The system gives no port of this range to outgoing connections. */
const FIRST_PORT = 18_700;

export async function until(what, look) {
  for (const began = Date.now(); Date.now() - began < PATIENCE; await sleep(50)) {
    const seen = await look().catch(() => false);
    if (seen) return seen;
  }
  throw new Error(`there is no ${what}`);
}

export async function startAgents(t) {
  const folder = mkdtempSync(join(tmpdir(), 'slimcluster-libsql-'));
  const env = { ...process.env, SLIMCLUSTER_KEY: randomBytes(32).toString('hex'), RUST_LOG: 'error' };
  const agents = [0, 1, 2].map(number => ({ name: `n${number}`, port: FIRST_PORT + number, http: FIRST_PORT + 10 + number }));
  const cli = (...words) => execFileSync(PROGRAM, words, { env: { ...env, SLIMCLUSTER_URL: `http://127.0.0.1:${agents[0].http}` } }).toString().trim();
  const authToken = cli('token');
  const view = async agent => (await fetch(`http://127.0.0.1:${agent.http}/cluster`, { headers: { authorization: `Bearer ${authToken}` } })).json();
  const ready = () => until('ready cluster', async () => (await Promise.all(agents.map(agent => fetch(`http://127.0.0.1:${agent.http}/readyz`)))).every(answer => answer.ok));
  const start = agent => {
    const options = { name: agent.name, cluster: 'shop', nodes: 3, bind: '127.0.0.1', port: agent.port, http: `127.0.0.1:${agent.http}`, data: join(folder, agent.name), seeds: agents.map(seed => `127.0.0.1:${seed.port}`) };
    agent.process = spawn(PROGRAM, ['agent', ...Object.entries(options).map(([name, value]) => `--${name}=${value}`)], { env, stdio: ['ignore', 'ignore', 'inherit'] });
    agent.ended = once(agent.process, 'exit');
  };
  const kill = async (agent, signal = 'SIGKILL') => { agent.process.kill(signal); await agent.ended; };
  const balancer = await startBalancer(agents);
  t.after(async () => {
    balancer.close().closeAllConnections();
    await Promise.all(agents.map(agent => kill(agent)));
    rmSync(folder, { recursive: true });
  });
  agents.forEach(start);
  await ready();
  cli('databases', 'create', 'shop');
  const leader = () => until('leader', async () => { const { leader } = await view(agents[0]); return agents.find(agent => agent.name === leader); });
  return { url: `http://127.0.0.1:${balancer.address().port}/sql/shop/`, authToken, folder, cli, leader, kill, start, ready };
}

/** It knows nothing of streams. Like nginx, it tries the next agent only if one refuses the connection. */
async function startBalancer(agents) {
  let turn = 0;
  const balancer = createServer(async (incoming, outgoing) => {
    const body = Buffer.concat(await incoming.toArray());
    const pass = () => {
      const target = { host: '127.0.0.1', port: agents[turn++ % agents.length].http, agent: false };
      const passed = request({ ...target, method: incoming.method, path: incoming.url, headers: incoming.headers });
      passed.on('response', answer => answer.on('error', () => outgoing.destroy()).pipe(outgoing.writeHead(answer.statusCode, answer.headers)));
      passed.on('error', error => (error.code === 'ECONNREFUSED' && balancer.listening ? pass() : outgoing.destroy()));
      passed.end(body);
    };
    pass();
  });
  await once(balancer.listen(0, '127.0.0.1'), 'listening');
  return balancer;
}
