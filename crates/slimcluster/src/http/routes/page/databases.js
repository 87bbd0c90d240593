// The rows of the table of databases. A picture has the numbers of at most 100, so the others come from a list.

const DATABASE_HEAD = ['Name', 'Size', 'Commits/s', 'Failed commits', 'Last migration', 'Writing node', 'Waiting writers', 'Oldest transaction'];
const MEASURED_MAX = 100;
const LIST_EVERY_MS = 10_000;
/** In seconds. */
const LONG_TRANSACTION = 10;

/** The names and sizes of all databases. */
const listing = { databases: [], askedAt: 0, error: undefined };

/** Returns the rows, and a note if some are missing. */
function allDatabases(nodes) {
  const tables = nodes.map(node => [node.node.name, rowsOf(node, 'database')]);
  const measured = tables[0][1];
  const withCopies = database => {
    const copies = tables.filter(([, rows]) => rows.has(database.name)).map(([node, rows]) => ({ ...rows.get(database.name), node }));
    const oldest = copies.reduce((a, b) => (b.oldest_transaction_seconds > a.seconds ? { seconds: b.oldest_transaction_seconds, node: b.node } : a), { seconds: 0 });
    return { ...database, copies, oldest, writer: copies.find(copy => copy.writing)?.node };
  };
  // A removal frees a place among the measured ones, and the list may still have more.
  const mayLackSome = measured.size >= MEASURED_MAX || listing.databases.length > measured.size;
  if (mayLackSome && may('read')) refreshListing();
  const others = mayLackSome ? listing.databases.filter(database => !measured.has(database.name)) : [];
  const problem = may('read') ? listing.error : needs('read');
  return [[...measured.values(), ...others].map(withCopies), mayLackSome && problem ? `, and perhaps more. ${problem}` : ''];
}

async function refreshListing() {
  if (Date.now() - listing.askedAt < LIST_EVERY_MS) return;
  listing.askedAt = Date.now();
  const { text, error } = await post('slimcluster/database/list?name=', undefined, LIST_EVERY_MS);
  Object.assign(listing, { error }, text && { databases: JSON.parse(text) });
}

function databaseCells({ name, bytes, last_migration, copies, oldest, writer }) {
  const sum = column => (copies.length ? number(copies.reduce((sum, copy) => sum + copy[column], 0)) : '-');
  return [
    [name, 'badge'],
    size(bytes),
    copies.length ? number(perSecond('database', name, 'commits')) : '-',
    sum('failed_commits'),
    String(last_migration || '-'),
    [writer ?? '-', 'name'],
    sum('waiting_writers'),
    [oldest.seconds ? `${age(oldest.seconds)} on ${oldest.node}` : '-', oldest.seconds >= LONG_TRANSACTION ? 'name warn' : 'name'],
  ];
}
