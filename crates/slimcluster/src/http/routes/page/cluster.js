// The view of the whole cluster.

const HOUR = 3_600_000;
/** Five minutes. */
const SAMPLES_MAX = 300;
const COLOURS = 6;
/** The node sends no more. */
const LOCKS_MAX = 100;
const NO_MATCH = 'Nothing matches the filter.';
const BY_NAME = new Intl.Collator('en', { numeric: true }).compare;

const samples = [];
/** The changes of the leader by their time. They outlive a restart of the node that serves this page. */
const leaders = new Map();
const colours = new Map();
/** The tasks and locks of the last picture, for the filter. */
let work;

const colour = name => {
  if (!colours.has(name)) colours.set(name, colours.size % COLOURS);
  return `var(--c${colours.get(name)})`;
};
function showCluster({ now, nodes, events, locks }) {
  const own = nodes[0];
  const members = own.members;
  const alive = members.filter(member => member.state === 'alive');
  const commit = Math.max(...nodes.map(node => node.commit));
  members.forEach(member => colour(member.name));
  document.title = `${own.cluster_id} · SlimCluster`;
  show($('name'), own.cluster_id);
  show($('seen'), `as ${own.node.name} sees it`);

  const voters = own.voters.length;
  // A node that came back with an empty disk is a learner, but its former self is still a voter.
  const votes = name => alive.some(member => member.name === name && own.voter_ids.includes(member.id));
  const voting = own.voters.filter(votes).length;
  // Until a leader says how many voters may fail, the living ones are counted.
  const spare = own.tolerates ?? voting - Math.floor(voters / 2) - 1;
  const tolerates = spare > 0 ? `tolerates ${spare} failure${spare > 1 ? 's' : ''}` : 'tolerates no failure';
  const problems = showProblems(nodes);
  if (!voters) show($('state'), own.waiting ?? 'working', own.waiting ? 'warn' : 'good');
  else if (spare < 0) show($('state'), 'no majority: nothing can be written', 'bad');
  else if (!own.leader) show($('state'), 'no leader yet', 'bad');
  else if (own.problems.some(problem => problem.stops_writes)) show($('state'), 'writes fail on this node', 'bad');
  else show($('state'), `works, ${tolerates}`, spare && !problems ? 'good' : 'warn');

  show($('leader'), own.leader ?? 'none');
  const since = own.leader_seconds === null ? '' : ` for ${age(own.leader_seconds)}`;
  show($('leads'), own.term ? `term ${number(own.term)}${since}` : '');
  show($('alive'), `${alive.length} of ${members.filter(member => member.state !== 'left').length}`);
  show($('tolerates'), voters ? `${voting} of ${voters} votes` : '');
  const critical = own.critical_zones;
  const zones = critical?.length ? `does not survive the loss of zone ${critical.join(' or ')}` : 'survives the loss of any zone';
  show($('zones'), critical ? zones : '');
  show($('commit'), number(commit));

  const lags = nodes.map(node => ({ name: node.node.name, lag: commit - node.applied }));
  const last = lags.reduce((a, b) => (b.lag > a.lag ? b : a));
  show($('lag'), number(last.lag));
  show($('behind'), last.lag ? `entries, on ${last.name}` : 'all have applied everything');
  samples.push({ now, commit, lags });
  if (samples.length > SAMPLES_MAX) samples.shift();
  showPace(now);
  showLags(now);
  showNodes(own, nodes, commit);
  showLeaders(own, events, now);

  const next = nodes.map(node => node.autopilot.next).find(Boolean);
  show($('next'), next ? `Next: ${next}` : own.autopilot.target ? `The leader keeps ${own.autopilot.target} voters.` : '');
  showMachines(own, nodes);
  work = { nodes, locks };
  showWork(work);

  const ids = new Map();
  const recent = events.map(event => {
    const id = `${event.at} ${event.text}`;
    ids.set(id, (ids.get(id) ?? 0) + 1);
    return { ...event, id: `${id} ${ids.get(id)}` };
  });
  list($('events'), recent.reverse(), event => event.id, event => {
    const item = element('li');
    const at = new Date(event.at);
    const time = element('time', at.toLocaleTimeString('en-GB'));
    time.dateTime = at.toISOString();
    time.title = at.toLocaleString('en-GB');
    item.append(time, element('span', event.text));
    return item;
  }, () => {});
}

/** Shows each problem once, with the nodes that report it. Returns their number. */
function showProblems(nodes) {
  const problems = new Map();
  for (const { node, problems: own = [] } of nodes) {
    for (const problem of own) problems.set(problem.text, { ...problem, names: [...(problems.get(problem.text)?.names ?? []), node.name] });
  }
  $('problems').parentElement.hidden = !problems.size;
  const cells = ({ names, text, remedy, stops_writes }) => [names.join(', '), [text, stops_writes ? 'bad' : 'warn'], remedy];
  rows('problems', [...problems.values()], problem => problem.text, cells, '');
  return problems.size;
}

function showNodes(own, nodes, commit) {
  const names = ['', '', '', 'round trip', 'lag', '', 'build', 'library', ''];
  const create = member => {
    const row = element('tr');
    names.forEach(name => {
      const cell = row.insertCell();
      cell.setAttribute('role', 'cell');
      if (name) cell.dataset.name = name;
    });
    row.setAttribute('role', 'row');
    const [name, state] = row.cells;
    name.append(element('a', '', 'badge'));
    state.append(element('span'), element('small'));
    row.cells[5].append(element('span'), element('small'));
    for (const [text, path, why] of ACTIONS) {
      row.cells[8].append(button(text, `${text} ${member.name}`, () => actOn(text, member, path, why)));
    }
    return row;
  };
  list($('nodes').tBodies[0], own.members, member => member.id, create, (row, member) => {
    const view = nodes.find(node => node.node.id === member.id);
    const [name, state, role, trip, lag, address, build, version, actions] = row.cells;
    show(name.firstChild, member.name);
    const page = member.ops ?? member.http;
    if (page) name.firstChild.href = `http://${page}/cluster/ui`;
    const isThere = member.state === 'alive';
    const kinds = { alive: 'good', suspect: 'warn', dead: 'bad', left: 'none' };
    show(state.firstChild, view?.drained ? 'drained' : member.state, view?.drained ? 'warn' : kinds[member.state]);
    show(state.lastChild, view?.waiting ?? (isThere && !view ? 'does not tell more over HTTP' : ''));
    const votes = own.voters.includes(member.name) ? '' : own.learners.includes(member.name) ? ' without a vote' : '';
    show(role, member.name === own.leader && isThere ? 'leader' : `${view?.role ?? '-'}${view?.role === 'learner' ? '' : votes}`);
    show(trip, view?.round_trip_us ? `${(view.round_trip_us / 1000).toFixed(1)} ms` : '-');
    show(lag, view ? number(commit - view.applied) : '-');
    show(address.firstChild, member.address);
    show(address.lastChild, [view?.node.zone && `zone ${view.node.zone}`, member.http && `HTTP ${member.http}`, member.ops && `operators ${member.ops}`].filter(Boolean).join(', '));
    show(build, member.build ?? '-');
    show(version, view?.version ?? '-');
    [...actions.children].forEach((button, at) => { button.hidden = !isThere && !ACTIONS[at][3]; });
  });
}

function showMachines(own, nodes) {
  const all = nodes.flatMap(node => node.machines ?? []);
  // Only a node itself knows that it has saved a state of the new version.
  const stricter = (known, other) => (other.name === known.name && other.lowest_usable > known.lowest_usable ? other : known);
  const machines = own.machines.map(machine => all.reduce(stricter, machine));
  $('machines').closest('section').hidden = !machines.length;
  const cells = ({ name, nodes, text, can_go_back }) => {
    const builds = new Map();
    for (const { name, version } of nodes) builds.set(version, [...(builds.get(version) ?? []), name]);
    const versions = [...builds].map(([version, names]) => `${version ?? 'missing'} on ${names.join(', ')}`);
    return [name, versions.join(' · '), [text, builds.size === 1 ? '' : can_go_back ? 'warn' : 'bad']];
  };
  rows('machines', machines, machine => machine.name, cells, '');
}

/** The items whose texts have all words of the filter. The heading of `table` gets their number, and `more`. */
function filtered(table, items, texts, more = '') {
  const words = $('filter').value.toLowerCase().split(/\s+/).filter(Boolean);
  const found = items.filter(item => {
    const text = texts(item).join(' ').toLowerCase();
    return words.every(word => text.includes(word));
  });
  const count = words.length ? `${number(found.length)} of ${number(items.length)}` : number(items.length);
  show($(`${table}-count`), items.length ? count + more : '');
  return found;
}

function showWork({ nodes, locks }) {
  showTasks(nodes);
  const cells = lock => [lock.name, lock.owner, String(lock.token)];
  for (const table of ['locks', 'library-locks']) {
    const some = (locks ?? []).filter(lock => lock.name.startsWith('slimcluster/') === (table !== 'locks'));
    const found = filtered(table, some, cells, some.length === LOCKS_MAX ? ', and perhaps more' : '');
    const nothing = locks === null ? 'The locks need the operator token.' : some.length ? NO_MATCH : 'The service holds no lock.';
    rows(table, found, lock => lock.token + lock.name, cells, nothing);
    if (table !== 'locks') $(table).closest('details').hidden = !some.length;
  }
  showTables(nodes);
}

function showTasks(nodes) {
  const all = nodes.flatMap(({ node, tasks }) => tasks.map(task => ({ ...task, node: task.state === 'waits' ? 'none' : node.name })));
  // A node that waits for its turn is of interest only if no other node runs the task.
  const shown = new Set(all.filter(task => task.state !== 'waits').map(task => task.name));
  const tasks = all.filter(task => task.state !== 'waits' || (!shown.has(task.name) && shown.add(task.name)));
  // Trouble comes first, because only the first rows are in sight.
  const kinds = { failed: 'bad', waits: 'warn', runs: 'good', done: 'none' };
  const kind = task => (task.schedule?.late && task.state !== 'failed' ? 'warn' : kinds[task.state]);
  const rank = task => Object.values(kinds).indexOf(kind(task));
  tasks.sort((a, b) => rank(a) - rank(b) || BY_NAME(a.name, b.name));
  const trouble = [['failed', task => task.state === 'failed'], ['waiting', task => task.state === 'waits'], ['late', task => task.schedule?.late]].map(([word, is]) => {
    const count = tasks.filter(is).length;
    return count ? ` · ${number(count)} ${word}` : '';
  });
  const state = task => [task.state, task.schedule?.late && 'late', task.failures && `${task.failures} failures, last: ${task.last_error}`].filter(Boolean).join(', ');
  const found = filtered('tasks', tasks, task => [task.name, task.node, state(task)], trouble.join(''));
  const cells = task => [task.name, task.node, [state(task), kind(task)]];
  rows('tasks', found, task => `${task.name} ${task.node}`, cells, tasks.length ? NO_MATCH : 'This service has no tasks.');
  showSchedules(filtered('schedules', tasks.filter(task => task.schedule), task => [task.name, task.node, state(task)]));
}

function showSchedules(tasks) {
  $('schedules').closest('section').hidden = !tasks.length;
  const create = ({ name }) => {
    const row = element('tr');
    const run = () => actOn('Run', { name }, 'run', 'runs once beside its due times, as soon as a leader has this job and no earlier run of it is under way.');
    [0, 1, 2, 3].forEach(() => row.insertCell());
    row.insertCell().append(button('Run now', `Run now: ${name}`, run));
    return row;
  };
  const date = text => text?.replace('T', ' ').replace(/([+-]\d\d:\d\d)$/, ' $1') ?? '-';
  list($('schedules').tBodies[0], tasks, task => `${task.name} ${task.node}`, create, (row, { name, schedule }) => {
    const setBack = schedule.set_back_seconds ? ` (the date went back by ${age(schedule.set_back_seconds)})` : '';
    [name, schedule.cron, date(schedule.last_run)].forEach((text, at) => show(row.cells[at], text));
    const next = schedule.late ? `${age(schedule.late.seconds)} late: ${schedule.late.reason}` : date(schedule.next_run);
    show(row.cells[3], next + setBack, setBack || schedule.late ? 'warn' : '');
  });
}

function showLeaders(own, events, now) {
  for (const { at, leader, term } of events) if (leader !== undefined) leaders.set(at, { leader, term });
  if (!leaders.size && own.leader) leaders.set(now - own.leader_seconds * 1000, { leader: own.leader, term: own.term });
  const changes = [...leaders].sort(([a], [b]) => a - b).map(([at, change]) => ({ at, ...change }));
  const from = Math.max(changes[0]?.at ?? now, now - HOUR);
  changes.forEach(({ at }, number) => changes[number + 1]?.at < from && leaders.delete(at));
  const spans = changes
    .map((change, at) => ({ ...change, from: Math.max(change.at, from), to: changes[at + 1]?.at ?? now }))
    .filter(span => span.to > span.from);
  list($('leaders'), spans, span => span.at, () => element('span'), (span, { leader, term, from, to }) => {
    const text = leader ? `${leader} · term ${term}` : '';
    show(span, text, leader ? '' : 'gap');
    span.title = `${text || 'no leader'}, ${age((to - from) / 1000)}`;
    span.style.flex = `${to - from} 0 0`;
    span.style.background = leader ? colour(leader) : '';
  });
  const told = spans.map(({ leader, term }) => (leader ? `${leader} in term ${term}` : 'no leader'));
  $('leaders').setAttribute('aria-label', `In the last ${age((now - from) / 1000)}: ${told.join(', ')}`);
  axis($('leaders'), now - from);
}

function showPace(now) {
  const pairs = samples.slice(1).map((sample, at) => [samples[at], sample]);
  const pace = pairs.map(([a, b]) => [b.now, Math.max(0, ((b.commit - a.commit) * 1000) / (b.now - a.now))]);
  const latest = Math.round(pace.at(-1)?.[1] ?? 0);
  show($('rate'), `${number(latest)} per second`);
  draw($('pace'), [{ name: 'committed', points: pace, colour: 'var(--c0)' }], samples[0].now, now, `${number(latest)} entries per second now`);
}

function showLags(now) {
  const names = [...new Set(samples.flatMap(({ lags }) => lags.map(({ name }) => name)))].sort();
  const lines = names.map(name => ({
    name,
    colour: colour(name),
    points: samples.flatMap(({ now, lags }) => lags.filter(lag => lag.name === name).map(({ lag }) => [now, lag])),
  }));
  const told = samples.at(-1).lags.map(({ name, lag }) => `${name} ${number(lag)}`);
  draw($('lags'), lines, samples[0].now, now, `Not applied yet: ${told.join(', ')}`);
}

/** The text of the button, its route, the explanation, and whether it is about lost nodes, too. */
const ACTIONS = [
  ['Drain', 'drain', 'gets no more requests and tasks, and another node leads. It keeps its data and its vote. A restart ends this.'],
  ['Snapshot', 'snapshot', 'saves its state now.'],
  ['Remove', 'remove', 'leaves the cluster permanently. If it runs, it stops. Another node gets its vote, if there is one.', true],
];

function actOn(verb, { name, id }, path, why) {
  const target = encodeURIComponent(path === 'remove' ? id : name);
  return act({ title: `${verb} ${name}?`, text: `${name} ${why}`, yes: verb }, `${path}?name=${target}`);
}
