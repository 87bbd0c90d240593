// The list of jobs in the view of a queue. It needs the scope `read`.

const SEARCH_EVERY_MS = 3_000;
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

async function loadJobs(wanted, counts) {
  const { queue, state, key, id, pages, searched } = wanted;
  // A search by key may read the whole queue, so it is repeated only after a change, and less often.
  const changes = [...STATES.keys(), 'finished', 'failed'].map(column => counts[column]).join();
  if (wanted.isLoading || (key && searched && (searched.changes === changes || Date.now() - searched.at < SEARCH_EVERY_MS))) return;
  wanted.isLoading = true;
  const { text, error } = await post(queuePath(queue, id === undefined ? 'jobs' : 'job'), { id, state, key, from: pages.at(-1) }, JOBS_WITHIN_MS);
  Object.assign(wanted, { isLoading: false, searched: { changes: error ? '' : changes, at: Date.now() } });
  if (wanted !== chosen) return;
  if (error) return showJobs(wanted, { jobs: [] }, error);
  const answer = JSON.parse(text);
  showJobs(wanted, id === undefined ? answer : { jobs: answer ? [answer] : [] });
  if (answer?.history) showPast(answer);
}

function showJobs(wanted, { jobs, next }, problem) {
  const none = wanted.key ? `No ${wanted.state} job has this key.` : 'There is no such job.';
  const nothing = next ? 'No such job is on this page.' : `${none}${/^\d+$/.test(wanted.key) ? ` For an id, give #${wanted.key}.` : ''}`;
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
    const question = { title: `${title}?`, text, yes: verb, done: 'Done for 1 job.' };
    actions.append(adminButton(verb, title, () => changeQueue(question, () => post(queuePath(queue, action), { id: job.id }))));
  }
  return row;
}
