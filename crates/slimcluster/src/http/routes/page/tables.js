// The tables of queues, databases and backups, and those that the application adds.

/** The rates are averages over this many pictures. */
const RATE_SAMPLES = 5;
/** These ages, in seconds, get a colour. The first two are those of the alert rules. */
const LATE_JOB = 900;
const LATE_BACKUP = 7_200;
const LONG_TRANSACTION = 10;

/** The last pictures, each with the rows of all nodes. */
const recent = [];

/** The rows of a table by their names, each with a field for each column. */
function rowsOf(node, name) {
  const table = node.tables?.find(table => table.name === name);
  const fields = row => Object.fromEntries(table.columns.map((column, at) => [column, row.values[at]]));
  return new Map(table?.rows.map(row => [row.name, { ...fields(row), name: row.name, values: row.values }]));
}

function noteRates({ now, nodes }) {
  recent.push({ now, nodes: new Map(nodes.map(node => [node.node.id, { queue: rowsOf(node, 'queue'), database: rowsOf(node, 'database') }])) });
  if (recent.length > RATE_SAMPLES) recent.shift();
}

/** How fast a counter grows, on all nodes that send the table. A restart of a node sets its counters back. */
function perSecond(table, name, column) {
  const [first, last] = [recent[0], recent.at(-1)];
  const count = (picture, id) => picture.nodes.get(id)?.[table].get(name)?.[column];
  const growth = [...last.nodes.keys()].reduce((sum, id) => sum + Math.max(0, count(last, id) - count(first, id) || 0), 0);
  return Math.round((growth * 10_000) / Math.max(1, last.now - first.now)) / 10;
}

const queueLink = (queue, state) => `#${new URLSearchParams(state ? { queue, state } : { queue })}`;
/** Trouble comes first, because only the first rows are in sight. */
const urgency = queue => 2 * Boolean(queue.dead) + queue.paused;

/** The headings and the cells of the tables that this page knows. */
const KNOWN_TABLES = new Map(Object.entries({
  queue: {
    head: ['Name', 'State', 'Ready', 'Oldest', 'Delayed', 'Running', 'Dead', 'Finished/s', 'Failed/s', 'Size'],
    order: (a, b) => urgency(b) - urgency(a),
    cells: queue => [
      [queue.name, 'badge', queueLink(queue.name)],
      queue.paused ? ['paused', 'alarm warn'] : 'active',
      number(queue.ready),
      [queue.ready ? age(queue.oldest_seconds) : '-', queue.oldest_seconds > LATE_JOB ? 'warn' : ''],
      number(queue.delayed),
      number(queue.running) + (queue.slots ? ` of ${number(queue.slots)}` : ''),
      [number(queue.dead), queue.dead ? 'alarm bad' : 'plain', queueLink(queue.name, 'dead')],
      number(perSecond('queue', queue.name, 'finished')),
      number(perSecond('queue', queue.name, 'failed')),
      size(queue.bytes),
    ],
  },
  database: {
    head: ['Name', 'Size', 'Commits/s', 'Failed commits', 'Last migration', 'Writing node', 'Waiting writers', 'Oldest transaction'],
    cells: (database, nodes) => {
      const copies = nodes.map(node => ({ ...rowsOf(node, 'database').get(database.name), node: node.node.name }));
      const sum = column => number(copies.reduce((sum, copy) => sum + (copy[column] ?? 0), 0));
      const oldest = copies.reduce((a, b) => (b.oldest_transaction_seconds > a.oldest_transaction_seconds ? b : a));
      const seconds = oldest.oldest_transaction_seconds;
      return [
        [database.name, 'badge'],
        size(database.bytes),
        number(perSecond('database', database.name, 'commits')),
        sum('failed_commits'),
        String(database.last_migration || '-'),
        [copies.find(copy => copy.writing)?.node ?? '-', 'name'],
        sum('waiting_writers'),
        [seconds ? `${age(seconds)} on ${oldest.node}` : '-', seconds >= LONG_TRANSACTION ? 'name warn' : 'name'],
      ];
    },
  },
  backup: {
    head: ['Target', 'Last good one', 'Due for', 'Kept', 'Size', 'Sent'],
    cells: backup => [
      backup.name,
      backup.kept ? [`${age(backup.age_seconds)} ago`, 'badge'] : ['none yet', 'alarm warn'],
      [backup.due_seconds ? age(backup.due_seconds) : '-', backup.due_seconds > LATE_BACKUP ? 'alarm bad' : ''],
      number(backup.kept),
      size(backup.bytes),
      size(backup.sent_bytes),
    ],
  },
}));

function layoutOf({ name, columns }) {
  // An application may have a table of the same name.
  const isKnown = ['paused', 'last_migration', 'due_seconds'].some(column => columns.includes(column));
  const words = column => column[0].toUpperCase() + column.slice(1).replaceAll('_', ' ');
  const plain = { head: ['name', ...columns].map(words), cells: row => [row.name, ...row.values.map(value => number(value))] };
  return (isKnown && KNOWN_TABLES.get(name)) || plain;
}

function showTables(nodes) {
  const rank = table => ['backup_log', 'backup', 'queue', 'database'].indexOf(table.name);
  const shown = (nodes[0].tables ?? []).filter(table => table.rows.length).sort((a, b) => rank(b) - rank(a));
  list($('tables'), shown, table => table.name, createTable, () => {});
  for (const table of shown) {
    const { cells, order } = layoutOf(table);
    const found = filtered(`table-${table.name}`, [...rowsOf(nodes[0], table.name).values()], row => [row.name]);
    rows(`table-${table.name}`, order ? found.sort(order) : found, row => row.name, row => cells(row, nodes), NO_MATCH);
  }
  showAlarms([...rowsOf(nodes[0], 'queue').values()]);
}

function createTable(given) {
  const section = Object.assign(element('section'), { ariaLabel: given.title });
  const heading = section.appendChild(element('h2', `${given.title} `));
  heading.appendChild(element('span')).id = `table-${given.name}-count`;
  const box = section.appendChild(Object.assign(element('div', '', 'long'), { tabIndex: 0 }));
  const table = box.appendChild(Object.assign(element('table', '', 'figures'), { id: `table-${given.name}` }));
  table.createTHead().insertRow().append(...layoutOf(given).head.map(text => element('th', text)));
  table.createTBody();
  return section;
}

/** Dead jobs and pauses stand beside the state of the cluster, each with a link to the first such queue. */
function showAlarms(queues) {
  for (const [column, noun, state] of [['dead', 'dead job', 'dead'], ['paused', 'paused queue']]) {
    const some = queues.filter(queue => queue[column]);
    const count = some.reduce((sum, queue) => sum + queue[column], 0);
    Object.assign($(`all-${column}`), { hidden: !count, href: queueLink(some[0]?.name, state) });
    show($(`all-${column}`), `${number(count)} ${noun}${count > 1 ? 's' : ''}`);
  }
}
