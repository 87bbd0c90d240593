// The list of nodes, with their actions.

const isAlive = member => member.state === 'alive';
const NODE_ACTIONS = [
  {
    verb: 'Make leader',
    path: ({ name }) => `transfer?to=${encodeURIComponent(name)}`,
    fits: (member, own) => isAlive(member) && own.voter_ids.includes(member.id) && member.name !== own.leader,
    why: 'takes the leadership over. Writes pause for a moment.',
    done: 'leads',
  },
  {
    verb: 'Drain',
    path: ({ name }) => `drain?name=${encodeURIComponent(name)}`,
    fits: isAlive,
    why: 'gets no more requests and tasks, and another node leads. It keeps its data and its vote. A restart ends this.',
    done: 'is drained',
  },
  { verb: 'Snapshot', path: ({ name }) => `snapshot?name=${encodeURIComponent(name)}`, fits: isAlive, why: 'saves its state now.', done: 'has saved its state' },
  {
    verb: 'Remove',
    path: ({ id }) => `remove?name=${id}`,
    fits: member => member.state !== 'left',
    why: 'leaves the cluster permanently. If it runs, it stops. Another node gets its vote, if there is one.',
    done: 'is removed',
  },
];

function actOnNode({ verb, path, why, done }, member) {
  const { name, id } = member;
  const isLastReady = !work.nodes.some(node => node.node.id !== id && !node.drained && !node.waiting);
  const error = isLastReady && ['Drain', 'Remove'].includes(verb) ? `${name} is the last ready node. Without it, a load balancer finds no node for requests.` : '';
  return act({ title: `${verb} ${name}?`, text: `${name} ${why}`, yes: verb, error, done: `${name} ${done}.` }, () => post(path(member)));
}

function showNodes(nodes) {
  const own = nodes[0];
  const commit = Math.max(...nodes.map(node => node.commit));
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
    row.cells[8].append(...NODE_ACTIONS.map(action => adminButton(action.verb, `${action.verb} ${member.name}`, () => actOnNode(action, member))));
    return row;
  };
  const viewOf = member => nodes.find(node => node.node.id === member.id);
  const texts = member => [member.name, member.state, viewOf(member)?.drained && 'drained', viewOf(member)?.role, viewOf(member)?.node.zone, member.build];
  list($('nodes').tBodies[0], filtered('nodes', own.members, texts), member => member.id, create, (row, member) => {
    const view = viewOf(member);
    const [name, state, role, trip, lag, address, build, version, actions] = row.cells;
    show(name.firstChild, member.name);
    const page = member.ops ?? member.http;
    if (page) name.firstChild.href = `http://${page}/cluster/ui`;
    const isThere = member.state === 'alive';
    const kinds = { alive: 'good', suspect: 'warn', dead: 'bad', left: 'none' };
    show(state.firstChild, view?.drained ? 'drained' : member.state, view?.drained ? 'warn' : kinds[member.state]);
    show(state.lastChild, view?.waiting ?? (isThere && !view ? 'does not answer' : ''));
    const votes = own.voters.includes(member.name) ? '' : own.learners.includes(member.name) ? ' without a vote' : '';
    show(role, member.name === own.leader && isThere ? 'leader' : `${view?.role ?? '-'}${view?.role === 'learner' ? '' : votes}`);
    show(trip, view?.round_trip_us ? `${(view.round_trip_us / 1000).toFixed(1)} ms` : '-');
    show(lag, view ? number(commit - view.applied) : '-');
    show(address.firstChild, member.address);
    show(address.lastChild, [view?.node.zone && `zone ${view.node.zone}`, member.http && `HTTP ${member.http}`, member.ops && `operators ${member.ops}`].filter(Boolean).join(', '));
    show(build, member.build ?? '-');
    show(version, view?.version ?? '-');
    [...actions.children].forEach((button, at) => { button.hidden = !NODE_ACTIONS[at].fits(member, own); });
  });
}
