// The past of the cluster: its leaders, its pace, the lags of its nodes, and its events.

const HOUR = 3_600_000;
/** Five minutes. */
const SAMPLES_MAX = 300;
const COLOURS = 6;

const samples = [];
/** The changes of the leader by their time. They outlive a restart of the node that serves this page. */
const leaders = new Map();
const colours = new Map();

const colour = name => {
  if (!colours.has(name)) colours.set(name, colours.size % COLOURS);
  return `var(--c${colours.get(name)})`;
};

function showSample(sample) {
  samples.push(sample);
  if (samples.length > SAMPLES_MAX) samples.shift();
  showPace(sample.now);
  showLags(sample.now);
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

function showEvents(events) {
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
