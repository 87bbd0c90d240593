// The tables of queues, databases and backups, and those that the application adds.

/** The rates are averages over this many pictures. */
const RATE_SAMPLES = 5;
/** These ages, in seconds, get a colour. They are those of the alert rules. */
const LATE_JOB = 900;
const LATE_BACKUP = 7_200;
/** Thousands of rows would slow the page down. */
const ROWS_MAX = 200;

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

/** The tables that this page knows: their headings, their cells, and the further words by which the filter finds a row. */
const KNOWN_TABLES = new Map(Object.entries({
  queue: {
    head: ['Name', 'State', 'Ready', 'Oldest', 'Delayed', 'Running', 'Dead', 'Finished/s', 'Failed/s', 'Size'],
    order: (a, b) => urgency(b) - urgency(a),
    words: queue => [queue.paused ? 'paused' : 'active', ...[...STATES.keys()].filter(state => queue[state])],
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
  database: { head: DATABASE_HEAD, all: allDatabases, cells: databaseCells, words: database => [database.writer, database.oldest.node] },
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
    const { cells, order, all, words } = layoutOf(table);
    const id = `table-${table.name}`;
    const [items, note] = all?.(nodes) ?? [[...rowsOf(nodes[0], table.name).values()]];
    const found = filtered(id, items, row => [row.name, ...(words?.(row) ?? [])], note);
    rows(id, (order ? found.toSorted(order) : found).slice(0, ROWS_MAX), row => row.name, cells, NO_MATCH);
    show($(id).closest('section').lastChild, found.length > ROWS_MAX ? `These are the first ${ROWS_MAX}. The filter finds the others.` : '');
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
  section.append(element('small'));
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
