// The lists of tasks, schedules and locks.

/** The node sends no more. */
const LOCKS_MAX = 100;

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
    const text = `${name} runs once beside its due times, as soon as a leader has this job and no earlier run of it is under way.`;
    const run = () => act({ title: `Run ${name}?`, text, yes: 'Run', done: `The run of ${name} is requested.` }, () => post(`run?name=${encodeURIComponent(name)}`));
    row.insertCell();
    for (const heading of ['times', 'last run', 'next run']) row.insertCell().dataset.name = heading;
    row.insertCell().append(adminButton('Run now', `Run now: ${name}`, run));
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

function showLocks(locks) {
  const cells = lock => [lock.name, lock.owner, String(lock.token)];
  for (const table of ['locks', 'library-locks']) {
    const some = (locks ?? []).filter(lock => lock.name.startsWith('slimcluster/') === (table !== 'locks'));
    const found = filtered(table, some, cells, some.length === LOCKS_MAX ? ', and perhaps more' : '');
    const nothing = locks === null ? needs('read') : some.length ? NO_MATCH : 'The service holds no lock.';
    rows(table, found, lock => lock.token + lock.name, cells, nothing);
    if (table !== 'locks') $(table).closest('details').hidden = !some.length;
  }
}
