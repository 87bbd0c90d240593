// Texts, lists and charts. All text from a node enters the page as text, never as HTML.

const $ = id => document.getElementById(id);
const number = value => value.toLocaleString('en');
const size = bytes => {
  const power = [4, 3, 2, 1].find(power => bytes >= 1024 ** power);
  return power ? `${(bytes / 1024 ** power).toFixed(1)} ${'KMGT'[power - 1]}iB` : `${bytes} B`;
};
const age = seconds => {
  const [unit, size] = [['d', 86_400], ['h', 3_600], ['min', 60]].find(([, size]) => seconds >= size) ?? ['s', 1];
  return `${Math.floor(seconds / size)} ${unit}`;
};
const BY_NAME = new Intl.Collator('en', { numeric: true }).compare;
const element = (name, text = '', kind = '') => {
  const made = document.createElement(name);
  made.textContent = text;
  made.className = kind;
  return made;
};

/** Changes nothing that is the same already, so that focus and selection stay. */
function show(where, text, kind) {
  if (where.textContent !== text) where.textContent = text;
  if (kind !== undefined && where.className !== kind) where.className = kind;
}

/** Makes the children of `parent` match `items`, and keeps the elements of those that were there. */
function list(parent, items, key, create, update) {
  const old = new Map([...parent.children].map(child => [child.dataset.key, child]));
  items.forEach((item, at) => {
    const id = String(key(item));
    const child = old.get(id) ?? create(item);
    old.delete(id);
    child.dataset.key = id;
    update(child, item);
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
  });
  old.forEach(child => child.remove());
}

/** A cell is a text, or a text with its class and its link. */
function rows(table, items, key, cells, nothing) {
  const body = $(table).tBodies[0];
  const columns = $(table).tHead.rows[0].cells.length;
  const all = items.length ? items : [null];
  list(body, all, item => (item ? key(item) : ''), () => element('tr'), (row, item) => {
    const texts = (item ? cells(item) : [nothing]).map((text, at) => ({ at, text: [text].flat() }));
    list(row, texts, ({ at }) => at, () => element('td'), (cell, { at, text: [text, kind = '', href] }) => {
      cell.colSpan = item ? 1 : columns;
      if (item && at) cell.dataset.name = $(table).tHead.rows[0].cells[at].textContent.toLowerCase();
      show(href ? link(cell, href) : cell, text, item ? kind : 'none');
    });
  });
}

function link(parent, href) {
  return parent.firstElementChild ?? parent.appendChild(Object.assign(element('a'), { href }));
}

function button(text, ariaLabel, onclick) {
  return Object.assign(element('button', text), { type: 'button', ariaLabel, onclick });
}

function draw(where, lines, from, now, label) {
  if (!where.firstChild) {
    where.innerHTML = '<p class="legend"></p><svg viewBox="0 0 1000 100" preserveAspectRatio="none"></svg>';
  }
  const [legend, svg] = where.children;
  const top = Math.max(1, ...lines.flatMap(({ points }) => points.map(([, value]) => value)));
  const place = ([at, value]) => `${(((at - from) / Math.max(1, now - from)) * 1000).toFixed(1)},${(98 - (value / top) * 96).toFixed(1)}`;
  list(legend, [{ name: `up to ${number(Math.round(top))}` }, ...lines.filter(() => lines.length > 1)], line => line.name, ({ name, colour }) => {
    const entry = element('span', name);
    if (colour) {
      const mark = element('i');
      mark.style.background = colour;
      entry.prepend(mark);
    }
    return entry;
  }, () => {});
  while (svg.children.length < lines.length) svg.append(document.createElementNS('http://www.w3.org/2000/svg', 'path'));
  [...svg.children].forEach((path, at) => {
    path.setAttribute('d', lines[at]?.points.length ? `M${lines[at].points.map(place).join('L')}` : '');
    path.style.stroke = lines[at]?.colour;
  });
  where.setAttribute('aria-label', label);
  axis(where, now - from);
}

function axis(where, length) {
  if (!where.nextElementSibling) {
    const made = element('div', '', 'axis');
    made.append(element('span'), element('span', 'now'));
    where.after(made);
  }
  show(where.nextElementSibling.firstChild, `${age(length / 1000)} ago`);
}
