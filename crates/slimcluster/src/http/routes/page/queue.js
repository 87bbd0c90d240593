// The view of one queue, at #queue=NAME&state=STATE. Its numbers come with the picture, and its jobs need the token.

const JOBS_WITHIN_MS = 10_000;
/** The text of each button, its action, and the explanation. */
const RETRY = ['Retry', 'retry', 'It becomes ready, with all its attempts.'];
const RUN_NOW = ['Run now', 'retry', 'It becomes ready, and keeps its attempts.'];
const RELEASE = ['Release', 'release', 'Its worker loses it. It becomes ready, and loses no attempt.'];
const CANCEL = ['Delete', 'cancel', 'It is cancelled and deleted, also if it runs by now.'];
const DELETE = ['Delete', 'delete', 'It is deleted permanently.'];
/** The time that matters in each state, and its actions. */
const STATES = new Map(Object.entries({
  ready: { time: ['Ready', 'ready_at_ms'], actions: [CANCEL] },
  delayed: { time: ['Due', 'ready_at_ms'], actions: [RUN_NOW, CANCEL] },
  running: { time: ['Started', 'started_at_ms'], actions: [RELEASE, CANCEL] },
  dead: { time: ['Last try', 'started_at_ms'], actions: [RETRY, DELETE] },
}));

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
  show($('jobs-done'), '');
  show($('jobs-note'), 'Loading', 'none');
  showQueue();
}

function showQueue() {
  if (!chosen || !work) return;
  const { queue: name, state, id } = chosen;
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
  const hasJobs = queue?.[state] > 0 && id === undefined;
  $('retry-all').hidden = !hasJobs || state !== 'dead';
  $('delete-all').hidden = !hasJobs || state === 'running';
  show($('retry-all'), `Retry ${allChosen()}`);
  show($('delete-all'), `Delete ${allChosen()}`);
  if (queue) loadJobs(chosen);
  else showJobs(chosen, { jobs: [] }, 'This node knows no queue of this name.');
}

/** The jobs of one key are counted only if they fit on one page. */
function allChosen() {
  const count = chosen.key ? chosen.found : rowsOf(work.nodes[0], 'queue').get(chosen.queue)?.[chosen.state];
  return count === undefined ? 'all' : `all ${number(count)}`;
}

async function loadJobs(wanted) {
  const token = sessionStorage.getItem('token');
  // A search may read the whole queue, and each refusal counts in a metric. So neither repeats by itself.
  if (wanted.isLoading || wanted.settledWith === token || (document.hidden && wanted.hasLoaded)) return;
  const { queue, state, key, id, pages } = wanted;
  const path = queuePath(queue, id === undefined ? 'jobs' : 'job');
  wanted.isLoading = true;
  const { text, status, error } = await post(path, { id, state, key, from: pages.at(-1) }, AbortSignal.timeout(JOBS_WITHIN_MS));
  Object.assign(wanted, { isLoading: false, hasLoaded: true });
  if (wanted !== chosen) return;
  if (error ? [400, 401, 403].includes(status) : key || id !== undefined) wanted.settledWith = token;
  if (status === 401) return showJobs(wanted, { jobs: [] }, token ? 'The node refuses this token.' : 'The jobs need the operator token.');
  if (error) return showJobs(wanted, { jobs: [] }, error);
  const answer = JSON.parse(text);
  showJobs(wanted, id === undefined ? answer : { jobs: answer ? [answer] : [] });
  if (answer?.history) showPast(answer);
}

function showJobs(wanted, { jobs, next }, problem) {
  const nothing = next ? 'No such job is on this page.' : `There is no such job.${/^\d+$/.test(wanted.key) ? ` For an id, give #${wanted.key}.` : ''}`;
  show($('jobs-note'), problem ?? (jobs.length ? '' : nothing), problem ? 'warn' : 'none');
  $('jobs').hidden = !jobs.length;
  wanted.found = problem || next || wanted.pages.length ? undefined : jobs.length;
  [$('previous-page').hidden, $('next-page').hidden] = [!wanted.pages.length, !next];
  $('next-page').onclick = () => choose({ ...wanted, pages: [...wanted.pages, next] });
  list($('jobs').tBodies[0], jobs, job => `${job.id} ${job.state}`, job => createJob(wanted.queue, job), (row, job) => {
    const [id, key, time, attempts, content] = row.cells;
    const [word, field] = STATES.get(job.state).time;
    const seconds = (job[field] - recent.at(-1).now) / 1000;
    show(id.lastChild, [job.state, job.owner && `on ${job.owner}`, job.cancelled && 'and cancelled'].filter(Boolean).join(' '));
    show(key, job.key ?? '-');
    show(time.firstChild, job[field] ? `${word} ${seconds >= 1 ? `in ${age(seconds)}` : `${age(Math.max(0, -seconds))} ago`}` : '-');
    show(time.lastChild, job[field] ? new Date(job[field]).toLocaleString('sv') : '');
    show(attempts, number(job.attempt));
    showError(content.lastChild, job.error ?? '');
  });
}

/** Python names the cause in the last line of a traceback, and most other languages in the first. */
function showError(details, error) {
  const lines = error.trim().split('\n');
  const cause = lines.at(lines[0].startsWith('Traceback') ? -1 : 0);
  details.hidden = !error;
  show(details.firstChild, cause.length > 200 ? `${cause.slice(0, 200)}…` : cause);
  show(details.lastChild, error);
}

const payloadOf = ({ payload }) => (typeof payload === 'string' ? payload || '(empty)' : `base64: ${payload.base64}`);

function createJob(queue, job) {
  const row = element('tr');
  const [id, key, time, attempts, content, actions] = Array.from({ length: 6 }, () => row.insertCell());
  [key.dataset.name, attempts.dataset.name] = ['key', 'attempts'];
  id.append(element('span', `#${job.id}`, 'badge'), element('small'));
  time.append(element('span'), element('small'));
  const details = element('details');
  const whole = Object.assign(element('pre'), { tabIndex: 0 });
  details.append(element('summary', payloadOf(job).slice(0, 201)), whole);
  details.ontoggle = async () => {
    if (!details.open) return;
    const { text, error } = await post(queuePath(queue, 'job'), { id: job.id });
    const found = text && JSON.parse(text);
    show(whole, found ? payloadOf(found) : (error ?? 'The job has ended.'));
  };
  const error = element('details', '', 'bad');
  error.append(element('summary'), Object.assign(element('pre'), { tabIndex: 0 }));
  content.append(details, error);
  for (const [verb, action, text] of STATES.get(job.state).actions) {
    const title = `${verb}: job ${job.id}`;
    actions.append(button(verb, title, () => changeQueue({ title: `${title}?`, text, yes: verb }, action, { id: job.id })));
  }
  return row;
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

async function changeQueue(question, action, body) {
  const answer = await act(question, queuePath(chosen.queue, action), body);
  if (!answer || !chosen) return;
  const { changed } = JSON.parse(answer);
  show($('jobs-done'), changed === undefined ? '' : `Done for ${number(changed)} job${changed === 1 ? '' : 's'}.`);
  chosen = { ...chosen, isLoading: false, settledWith: undefined };
  showQueue();
}

function changeAll(verb, action, effect) {
  const { queue, state, key } = chosen;
  const text = `This concerns ${allChosen()} ${state} jobs of ${queue}${key ? ` with the key ${key}` : ''}, not only this page. ${effect}`;
  changeQueue({ title: `${verb} ${allChosen()} ${state} jobs?`, text, yes: `${verb} all` }, action, { state, key });
}

$('retry-all').onclick = () => changeAll('Retry', 'retry-dead', 'They become ready, with all their attempts.');
$('delete-all').onclick = () => changeAll('Delete', 'clear', 'They are deleted permanently.');
$('previous-page').onclick = () => choose({ ...chosen, pages: chosen.pages.slice(0, -1) });
$('find').onchange = () => choose({ ...chosen, pages: [] });
$('pause').onclick = () => {
  const verb = $('pause').textContent;
  const text = verb === 'Pause' ? 'No further job starts. Pushes still work, and running jobs go on.' : 'Jobs start again.';
  changeQueue({ title: `${verb} ${chosen.queue}?`, text, yes: verb }, verb.toLowerCase(), {});
};
