// The view of the whole cluster: its state, its problems and its versions.

/** The nodes, tasks and locks of the last picture, for the filter. */
let work;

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
  const drained = nodes.filter(node => node.drained).map(node => node.node.name);
  if (!voters) show($('state'), own.waiting ?? 'working', own.waiting ? 'warn' : 'good');
  else if (spare < 0) show($('state'), 'no majority: nothing can be written', 'bad');
  else if (!own.leader) show($('state'), 'no leader yet', 'bad');
  else if (own.problems.some(problem => problem.stops_writes)) show($('state'), 'writes fail on this node', 'bad');
  else if (drained.length === alive.length) show($('state'), 'all nodes are drained: restart one', 'bad');
  else if (drained.length) show($('state'), `works, ${tolerates}; drained: ${drained.join(', ')}`, 'warn');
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
  showSample({ now, commit, lags });
  showLeaders(own, events, now);

  const next = nodes.map(node => node.autopilot.next).find(Boolean);
  show($('next'), next ? `Next: ${next}` : own.autopilot.target ? `The leader keeps ${own.autopilot.target} voters.` : '');
  showMachines(own, nodes);
  work = { nodes, locks };
  showWork(work);
  showEvents(events);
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

/** The lists that the filter applies to. */
function showWork({ nodes, locks }) {
  showNodes(nodes);
  showTasks(nodes);
  showLocks(locks);
  showTables(nodes);
}
