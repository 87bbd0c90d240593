// The filter, which applies to all lists of the cluster's view.

const NO_MATCH = 'Nothing matches the filter.';

/** The items whose texts have all words of the filter. The heading of `table` gets their number, and `more`. */
function filtered(table, items, texts, more = '') {
  const words = $('filter').value.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = item => {
    const text = texts(item).filter(Boolean).join(' ').toLowerCase();
    return words.every(word => text.includes(word));
  };
  const found = words.length ? items.filter(matches) : items;
  const count = words.length ? `${number(found.length)} of ${number(items.length)}` : number(items.length);
  show($(`${table}-count`), items.length ? count + more : '');
  return found;
}

$('filter').oninput = () => work && showWork(work);
