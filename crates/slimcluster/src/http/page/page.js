const $ = id => document.getElementById(id);
const HOUR = 3_600_000;
/** Five minutes. */
const SAMPLES_MAX = 300;
/** By then, the node has stopped or stands still. */
const SILENT_MS = 5_000;
const COLOURS = 6;
/** The node sends no more. */
const LOCKS_MAX = 100;
const NO_MATCH = 'Nothing matches the filter.';
const BY_NAME = new Intl.Collator('en', { numeric: true }).compare;

const samples = [];
/** The changes of the leader by their time. They outlive a restart of the node that serves this page. */
const leaders = new Map();
const colours = new Map();
let heard = 0;
/** The tasks and locks of the last picture, for the filter. */
let work;

const number = value => value.toLocaleString('en');
const colour = name => {
  if (!colours.has(name)) colours.set(name, colours.size % COLOURS);
  return `var(--c${colours.get(name)})`;
};
const age = seconds => {
  const [unit, size] = [['d', 86_400], ['h', 3_600], ['min', 60]].find(([, size]) => seconds >= size) ?? ['s', 1];
  return `${Math.floor(seconds / size)} ${unit}`;
};
const element = (name, text = '', kind = '') => {
  const made = document.createElement(name);
  made.textContent = text;
  made.className = kind;
  return made;
};

/** Changes nothing that is the same already, so that focus and selection stay. */
function show(where, text, kind) {
  if (where.textContent !== text) where.textContent = text;
  if (kind !== undefined && where.className !== kind) where.className = kind;
}

/** Makes the children of `parent` match `items`, and keeps the elements of those that were there. */
function list(parent, items, key, create, update) {
  const old = new Map([...parent.children].map(child => [child.dataset.key, child]));
  items.forEach((item, at) => {
    const id = String(key(item));
    const child = old.get(id) ?? create(item);
    old.delete(id);
    child.dataset.key = id;
    update(child, item);
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
  });
  old.forEach(child => child.remove());
}

function rows(table, items, key, cells, nothing) {
  const body = $(table).tBodies[0];
  const columns = $(table).tHead.rows[0].cells.length;
  const all = items.length ? items : [null];
  list(body, all, item => (item ? key(item) : ''), () => element('tr'), (row, item) => {
    const texts = (item ? cells(item) : [nothing]).map((text, at) => ({ at, text: [text].flat() }));
    list(row, texts, ({ at }) => at, () => element('td'), (cell, { text: [text, kind = ''] }) => {
      cell.colSpan = item ? 1 : columns;
      show(cell, text, item ? kind : 'none');
    });
  });
}

function render({ now, nodes, events, locks }) {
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
  // A leader of release 4a616ad0 does not say how many voters may fail.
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
      const button = element('button', text);
      button.type = 'button';
      button.setAttribute('aria-label', `${text} ${member.name}`);
      button.onclick = () => act(text, member, path, why);
      row.cells[8].append(button);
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
    show(address.lastChild, [member.http && `HTTP ${member.http}`, member.ops && `operators ${member.ops}`].filter(Boolean).join(', '));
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
  const found = filtered('locks', locks ?? [], cells, locks?.length === LOCKS_MAX ? ', and perhaps more' : '');
  const nothing = locks === null ? 'The locks need the operator token.' : locks.length ? NO_MATCH : 'Nobody holds a lock.';
  rows('locks', found, lock => lock.token + lock.name, cells, nothing);
  showTables(nodes[0].tables ?? []);
}

/** The tables that the application or another crate adds, such as the queues. */
function showTables(tables) {
  const shown = tables.filter(table => table.rows.length);
  const create = ({ name, title, columns }) => {
    const [section, heading, count] = [element('section'), element('h2', `${title} `), element('span')];
    const [box, table] = [element('div'), element('table')];
    [count.id, table.id, box.className, box.tabIndex] = [`table-${name}-count`, `table-${name}`, 'long', 0];
    const words = column => column[0].toUpperCase() + column.slice(1).replaceAll('_', ' ');
    table.createTHead().insertRow().append(...['name', ...columns].map(column => element('th', words(column))));
    table.createTBody();
    section.setAttribute('aria-label', title);
    heading.append(count);
    box.append(table);
    section.append(heading, box);
    return section;
  };
  list($('tables'), shown, table => table.name, create, () => {});
  for (const table of shown) {
    const found = filtered(`table-${table.name}`, table.rows, row => [row.name]);
    rows(`table-${table.name}`, found, row => row.name, row => [row.name, ...row.values.map(value => number(value))], NO_MATCH);
  }
}

function showTasks(nodes) {
  const all = nodes.flatMap(({ node, tasks }) => tasks.map(task => ({ ...task, node: task.state === 'waits' ? 'none' : node.name })));
  // A node that waits for its turn is of interest only if no other node runs the task.
  const shown = new Set(all.filter(task => task.state !== 'waits').map(task => task.name));
  const tasks = all.filter(task => task.state !== 'waits' || (!shown.has(task.name) && shown.add(task.name)));
  // Trouble comes first, because only the first rows are in sight.
  const kinds = { failed: 'bad', waits: 'warn', runs: 'good', done: 'none' };
  const rank = task => Object.keys(kinds).indexOf(task.state);
  tasks.sort((a, b) => rank(a) - rank(b) || BY_NAME(a.name, b.name));
  const trouble = [['failed', 'failed'], ['waits', 'waiting']].map(([state, word]) => {
    const count = tasks.filter(task => task.state === state).length;
    return count ? ` · ${number(count)} ${word}` : '';
  });
  const state = task => (task.failures ? `${task.state}, ${task.failures} failures, last: ${task.last_error}` : task.state);
  const found = filtered('tasks', tasks, task => [task.name, task.node, state(task)], trouble.join(''));
  const cells = task => [task.name, task.node, [state(task), kinds[task.state]]];
  rows('tasks', found, task => `${task.name} ${task.node}`, cells, tasks.length ? NO_MATCH : 'This service has no tasks.');
  showSchedules(filtered('schedules', tasks.filter(task => task.schedule), task => [task.name, task.node, state(task)]));
}

function showSchedules(tasks) {
  $('schedules').closest('section').hidden = !tasks.length;
  const create = ({ name }) => {
    const [row, button] = [element('tr'), element('button', 'Run now')];
    button.type = 'button';
    button.setAttribute('aria-label', `Run now: ${name}`);
    button.onclick = () => act('Run', { name }, 'run', 'runs once on the leader, beside its due times.');
    [0, 1, 2, 3].forEach(() => row.insertCell());
    row.insertCell().append(button);
    return row;
  };
  const date = text => text?.replace('T', ' ').replace(/([+-]\d\d:\d\d)$/, ' $1') ?? '-';
  list($('schedules').tBodies[0], tasks, task => `${task.name} ${task.node}`, create, (row, { name, schedule }) => {
    const setBack = schedule.set_back_seconds ? ` (the date went back by ${age(schedule.set_back_seconds)})` : '';
    [name, schedule.cron, date(schedule.last_run)].forEach((text, at) => show(row.cells[at], text));
    show(row.cells[3], date(schedule.next_run) + setBack, setBack ? 'warn' : '');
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
  draw($('pace'), [{ name: 'committed', points: pace, colour: 'var(--c0)' }], now, `${number(latest)} entries per second now`);
}

function showLags(now) {
  const names = [...new Set(samples.flatMap(({ lags }) => lags.map(({ name }) => name)))].sort();
  const lines = names.map(name => ({
    name,
    colour: colour(name),
    points: samples.flatMap(({ now, lags }) => lags.filter(lag => lag.name === name).map(({ lag }) => [now, lag])),
  }));
  const told = samples.at(-1).lags.map(({ name, lag }) => `${name} ${number(lag)}`);
  draw($('lags'), lines, now, `Not applied yet: ${told.join(', ')}`);
}

function draw(where, lines, now, label) {
  if (!where.firstChild) {
    where.innerHTML = '<p class="legend"></p><svg viewBox="0 0 1000 100" preserveAspectRatio="none"></svg>';
  }
  const [legend, svg] = where.children;
  const from = samples[0].now;
  const top = Math.max(1, ...lines.flatMap(({ points }) => points.map(([, value]) => value)));
  const place = ([at, value]) => `${(((at - from) / Math.max(1, now - from)) * 1000).toFixed(1)},${(98 - (value / top) * 96).toFixed(1)}`;
  list(legend, [{ name: `up to ${number(Math.round(top))}` }, ...lines.filter(() => lines.length > 1)], line => line.name, ({ name, colour }) => {
    const entry = element('span', name);
    if (colour) {
      const mark = element('i');
      mark.style.background = colour;
      entry.prepend(mark);
    }
    return entry;
  }, () => {});
  while (svg.children.length < lines.length) svg.append(document.createElementNS('http://www.w3.org/2000/svg', 'path'));
  [...svg.children].forEach((path, at) => {
    path.setAttribute('d', lines[at]?.points.length ? `M${lines[at].points.map(place).join('L')}` : '');
    path.style.stroke = lines[at]?.colour;
  });
  where.setAttribute('aria-label', label);
  axis(where, now - from);
}

function axis(where, length) {
  if (!where.nextElementSibling) {
    const made = element('div', '', 'axis');
    made.append(element('span'), element('span', 'now'));
    where.after(made);
  }
  show(where.nextElementSibling.firstChild, `${age(length / 1000)} ago`);
}

/** The text of the button, its route, the explanation, and whether it is about lost nodes, too. */
const ACTIONS = [
  ['Drain', 'drain', 'gets no more requests and tasks, and another node leads. It keeps its data and its vote. A restart ends this.'],
  ['Snapshot', 'snapshot', 'saves its state now.'],
  ['Remove', 'remove', 'leaves the cluster permanently. If it runs, it stops. Another node gets its vote, if there is one.', true],
];

const headers = () => {
  const token = sessionStorage.getItem('token');
  return token ? { authorization: `Bearer ${token}` } : {};
};

function ask({ title, text, yes, field = false, error = '' }) {
  show($('ask-title'), title);
  show($('ask-text'), text);
  show($('ask-error'), error);
  show($('ask-yes'), yes);
  $('ask-field').hidden = !field;
  const input = $('ask-field').lastElementChild;
  input.value = '';
  $('ask').returnValue = '';
  $('ask').showModal();
  return new Promise(done => {
    $('ask').onclose = () => done($('ask').returnValue && (field ? input.value.trim() : 'yes'));
  });
}

async function askToken(error) {
  const text = 'The command "slimcluster token" prints it. This tab keeps it until you close it.';
  const token = await ask({ title: 'Operator token', text, yes: 'Use it', field: true, error });
  if (token) sessionStorage.setItem('token', token);
  return token;
}

async function act(text, { name, id }, path, why) {
  let agreed = await ask({ title: `${text} ${name}?`, text: `${name} ${why}`, yes: text });
  while (agreed) {
    const target = encodeURIComponent(path === 'remove' ? id : name);
    const answer = await fetch(`../admin/${path}?name=${target}`, { method: 'POST', headers: headers() }).catch(error => error);
    if (answer.ok) return;
    const told = answer.status ? (await answer.text()).trim() : 'the node does not answer';
    const missing = 'the service does not offer this: merge cluster.admin_router() into its router';
    if (answer.status === 401) {
      agreed = await askToken(sessionStorage.getItem('token') ? 'The node refuses this token.' : '');
    } else {
      const error = answer.status === 404 && !told ? missing : told;
      agreed = await ask({ title: `${text} ${name}?`, text: `${name} ${why}`, yes: 'Try again', error });
    }
  }
}

/** `EventSource` cannot send the token. */
async function watch() {
  const stopped = new AbortController();
  const silence = setInterval(() => Date.now() - heard > SILENT_MS && stopped.abort(), 1000);
  heard = Date.now();
  let problem = 'this node does not answer';
  try {
    const answer = await fetch('live', { headers: headers(), signal: stopped.signal });
    if (answer.status === 503) problem = 'this node takes no more viewers';
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    watching = stopped;
    for (let text = '', part; !(part = await reader.read()).done; ) {
      const messages = (text + part.value).split('\n\n');
      text = messages.pop();
      const data = messages.at(-1)?.match(/^data: ?(.*)$/m);
      if (data) render(JSON.parse(data[1]));
      heard = Date.now();
    }
  } catch (error) {
    if (error instanceof TypeError || error.name === 'AbortError') console.info(error.message);
    else console.error(error);
  }
  clearInterval(silence);
  show($('state'), `${problem}: trying again`, 'bad');
  setTimeout(watch, 1000);
}

let watching;
// Cancel is no submit button, because Enter in the field presses the first one.
$('ask-no').onclick = () => $('ask').close();
$('filter').oninput = () => work && showWork(work);
$('token').onclick = async () => {
  if (await askToken()) watching?.abort();
};
watch();
