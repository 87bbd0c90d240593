// Retries or deletes all jobs of a list. The question counts their ids, and the node changes only those.

/** The node takes this many ids in one request. */
const IDS_AT_ONCE = 10_000;

function showBulkButtons(queue) {
  const { state, key, id, found } = chosen;
  // The jobs of one key are counted only if they fit on one page.
  const count = key ? found : queue?.[state];
  const hasJobs = queue?.[state] > 0 && id === undefined && count !== 0;
  $('retry-all').hidden = !hasJobs || state !== 'dead';
  $('delete-all').hidden = !hasJobs || state === 'running';
  const all = count === undefined ? 'all' : `all ${number(count)}`;
  show($('retry-all'), `Retry ${all}`);
  show($('delete-all'), `Delete ${all}`);
}

/** Returns nothing after an error, which it shows. */
async function idsOf({ queue, state, key }) {
  const all = [];
  for (let from; from !== null; ) {
    notify(`Counting the jobs: ${number(all.length)}`, 'none');
    const { text, error } = await post(queuePath(queue, 'ids'), { state, key, from });
    if (error) return notify(error, 'bad');
    const { ids, next } = JSON.parse(text);
    all.push(...ids);
    from = next;
  }
  notify('');
  return all;
}

const jobsText = (count, state = '') => `${number(count)} ${state}${state && ' '}job${count === 1 ? '' : 's'}`;

async function changeAll(verb, action, effect) {
  const { queue, state, key } = chosen;
  $('retry-all').disabled = $('delete-all').disabled = true;
  const ids = await idsOf(chosen);
  $('retry-all').disabled = $('delete-all').disabled = false;
  if (!ids) return;
  // The newest job is deleted first, so that no ordered job starts because the one in front of it is gone.
  if (action === 'clear') ids.reverse();
  const text = `This concerns ${jobsText(ids.length, state)} of ${queue}${key ? ` with the key ${key}` : ''}, not only this page. Jobs that come later stay. ${effect}`;
  let changed = 0;
  await changeQueue({ title: `${verb} ${jobsText(ids.length, state)}?`, text, yes: verb }, async () => {
    for (; ids.length; ids.splice(0, IDS_AT_ONCE)) {
      const { text, error } = await post(queuePath(queue, action), { state, ids: ids.slice(0, IDS_AT_ONCE) });
      if (error) return { error: `${error} Done for ${jobsText(changed)} so far.` };
      changed += JSON.parse(text).changed;
    }
    return { done: `Done for ${jobsText(changed)}.` };
  });
}

$('retry-all').onclick = () => changeAll('Retry', 'retry-dead', 'They become ready, with all their attempts.');
$('delete-all').onclick = () => changeAll('Delete', 'clear', 'They are deleted permanently.');
