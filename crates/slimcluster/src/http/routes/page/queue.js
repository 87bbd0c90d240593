// The view of one queue, at #queue=NAME&state=STATE. Its numbers come with the picture.

/** The list in sight. Each change replaces this value, so that a late answer for another list is dropped. */
let chosen;

const queuePath = (queue, action) => `slimcluster/queue/${action}?name=${encodeURIComponent(queue)}`;

function followAddress() {
  const asked = new URLSearchParams(location.hash.slice(1));
  const queue = asked.get('queue');
  const isNew = queue !== (chosen?.queue ?? null);
  [$('cluster').hidden, $('queue').hidden] = [queue !== null, queue === null];
  if (isNew) {
    $('find').value = '';
    $('queue-past').hidden = true;
    scrollTo(0, 0);
    $(queue === null ? 'name' : 'queue-name').focus();
  }
  chosen = undefined;
  if (queue !== null) choose({ queue, state: STATES.has(asked.get('state')) ? asked.get('state') : 'ready', pages: [] });
}

function choose({ queue, state, pages }) {
  const text = $('find').value.trim();
  const id = /^#\d{1,15}$/.test(text) ? Number(text.slice(1)) : undefined;
  chosen = { queue, state, pages, id, key: id === undefined && text ? text : undefined };
  $('jobs').tBodies[0].replaceChildren();
  show($('jobs-note'), 'Loading', 'none');
  showQueue();
}

function showQueue() {
  if (!chosen || !work) return;
  const { queue: name, state } = chosen;
  const queue = rowsOf(work.nodes[0], 'queue').get(name);
  show($('queue-name'), name);
  $('queue-paused').hidden = !queue?.paused;
  show($('pause'), queue?.paused ? 'Resume' : 'Pause');
  $('pause').hidden = !queue;
  for (const column of ['finished', 'failed']) {
    show($(`queue-${column}`), queue ? number(perSecond('queue', name, column)) : '-');
    show($(`queue-${column}`).nextElementSibling, queue ? `${number(queue[column])} in all` : '');
  }
  show($('queue-oldest'), queue?.ready ? age(queue.oldest_seconds) : '-', queue?.oldest_seconds > LATE_JOB ? 'warn' : '');
  show($('queue-size'), queue ? size(queue.bytes) : '-');
  list($('states'), [...STATES.keys()], tab => tab, () => element('a'), (tab, other) => {
    Object.assign(tab, { href: queueLink(name, other), ariaCurrent: String(other === state) });
    show(tab, `${number(queue?.[other] ?? 0)} ${other}`, other === 'dead' && queue?.dead ? 'alarm bad' : '');
  });
  showBulkButtons(queue);
  if (queue && may('read')) loadJobs(chosen, queue);
  else showJobs(chosen, { jobs: [] }, queue ? needs('read') : 'This node knows no queue of this name.');
}

function showPast({ history: { samples, every_ms }, workers }) {
  $('queue-past').hidden = false;
  const length = Math.max(0, samples.length - 1) * every_ms;
  const rate = field => samples.slice(1).flatMap((sample, at) => {
    const value = (Math.max(0, sample[field] - samples[at][field]) * 1000) / every_ms;
    return [[at * every_ms, value], [(at + 1) * every_ms, value]];
  });
  const rates = [{ name: 'finished', colour: 'var(--good)', points: rate(0) }, { name: 'failed', colour: 'var(--bad)', points: rate(1) }];
  const highest = ({ name, points }) => `${name} up to ${number(Math.max(0, ...points.map(([, value]) => value)))}`;
  draw($('queue-rates'), rates, 0, length, `Per second: ${rates.map(highest).join(', ')}`);
  const ready = { name: 'ready', colour: 'var(--c1)', points: samples.map((sample, at) => [at * every_ms, sample[2]]) };
  draw($('queue-ready'), [ready], 0, length, highest(ready));
  const cells = ([, { name, slots, running, drained }]) => [name, slots === null ? 'HTTP client' : drained ? ['drained', 'warn'] : 'worker', number(running), slots === null ? '-' : number(slots)];
  workers.sort((a, b) => BY_NAME(a.name, b.name));
  rows('workers', [...workers.entries()], ([at]) => at, cells, 'This queue has no worker, and no HTTP client has a job.');
}

/** The list is read again afterwards. */
async function changeQueue(question, work) {
  await act(question, work);
  if (chosen) chosen = { ...chosen, isLoading: false, searched: undefined };
  showQueue();
}

$('previous-page').onclick = () => choose({ ...chosen, pages: chosen.pages.slice(0, -1) });
$('find').onchange = () => choose({ ...chosen, pages: [] });
$('pause').onclick = () => {
  const [verb, { queue }] = [$('pause').textContent, chosen];
  const text = verb === 'Pause' ? 'No further job starts. Pushes still work, and running jobs go on.' : 'Jobs start again.';
  changeQueue({ title: `${verb} ${queue}?`, text, yes: verb, done: `${queue} is ${verb.toLowerCase()}d.` }, () => post(queuePath(queue, verb.toLowerCase()), {}));
};
