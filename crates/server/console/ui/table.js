// A table that filters, sorts and pages in the browser. It draws one page, so thousands of rows stay quick.

import { h, pageState, update } from './dom.js';
import { number } from './format.js';

const PAGE_ROWS = 50;

/**
 * A column has a `title` and a `cell` function, and optionally `sort` (the row's sort key) and `style`.
 * `search` returns the text that the filter matches. `select` has the `id` of a row, and the `actions` for chosen rows.
 * `absence` replaces the sentence that says that no row matches.
 */
export function table(name, { rows, columns, search, select, tools, absence = null }) {
  const state = tableState(name);
  const matching = arrange(rows, state, search, columns[state.column]?.sort);
  const page = Math.min(state.page, Math.max(0, Math.ceil(matching.length / PAGE_ROWS) - 1));
  const shown = matching.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS);
  // A row that the filter hides is never acted on.
  const chosen = select ? matching.filter(row => state.chosen.has(select.id(row))) : [];
  const checkbox = (label, some, checked) => h('input', {
    type: 'checkbox', 'aria-label': label, checked,
    onchange: ({ target }) => {
      some.forEach(row => state.chosen[target.checked ? 'add' : 'delete'](select.id(row)));
      update(state, {});
    },
  });
  const line = row => h('tr', { key: select?.id(row) },
    select && h('td.choice', checkbox(`Select ${select.id(row)}`, [row], state.chosen.has(select.id(row)))),
    columns.map(({ title, cell, style }) => h('td', { class: style, 'data-label': title }, cell(row))));
  const filter = search && h('input', {
    type: 'search', placeholder: 'Filter  ( / )', 'aria-label': `Filter ${name}`, value: state.filter,
    oninput: ({ target }) => arrangeBy(state, { filter: target.value, page: 0 }),
  });
  const selection = chosen.length > 0 && [h('span.muted', `${number(chosen.length)} selected`), select.actions(chosen)];
  return h('div', { key: name },
    (search || tools) && h('div.toolbar', filter, h('div.buttons', selection || tools)),
    h('div.scroll', h('table', { 'aria-label': name },
      h('thead', h('tr',
        select && h('th.choice', checkbox('Select all matching rows', matching, chosen.length > 0 && chosen.length === matching.length)),
        columns.map((column, index) => heading(column, index, state)))),
      h('tbody', shown.map(line)))),
    matching.length === 0 && (absence || h('p.no-rows', 'No row matches the filter.')),
    matching.length > PAGE_ROWS && pager(state, page, matching.length));
}

export const tableState = name => pageState(name, { ...fromAddress(name), chosen: new Set() });

const addressQuery = () => new URLSearchParams(location.hash.split('?')[1]);

/** The filter, the kind of rows, the order and the page are part of the address, so they survive a reload and the way back. */
function fromAddress(name) {
  const value = key => addressQuery().get(`${name}.${key}`);
  const whole = key => Number.parseInt(value(key), 10) || 0;
  const sort = whole('sort');
  return { name, filter: value('filter') ?? '', kind: value('kind') ?? '', page: Math.max(whole('page'), 0),
    column: sort ? Math.abs(sort) - 1 : null, sign: sort < 0 ? -1 : 1 };
}

export function arrangeBy(state, changes) {
  update(state, changes);
  const { name, filter, kind, page, column, sign } = state;
  const query = addressQuery();
  for (const [key, value] of Object.entries({ filter, kind, page, sort: column !== null && sign * (column + 1) })) {
    if (value) query.set(`${name}.${key}`, value);
    else query.delete(`${name}.${key}`);
  }
  history.replaceState(null, '', (location.hash.split('?')[0] || '#/') + (query.size > 0 ? `?${query}` : ''));
}

function arrange(rows, { filter, sign }, search, sort) {
  const wanted = filter.trim().toLowerCase();
  const matching = rows.filter(row => !wanted || !search || search(row).toLowerCase().includes(wanted));
  if (!sort) return matching;
  // An unknown value sorts as the largest.
  const keyed = matching.map(row => [sort(row) ?? Infinity, row]);
  return keyed.sort(([a], [b]) => sign * (a < b ? -1 : Number(a > b))).map(([, row]) => row);
}

function heading({ title, sort, style }, index, state) {
  const order = state.column === index && (state.sign > 0 ? 'ascending' : 'descending');
  const onclick = () => arrangeBy(state, { column: index, sign: order ? -state.sign : style === 'number' ? -1 : 1, page: 0 });
  return h('th', { scope: 'col', class: style, 'aria-sort': order }, sort ? h('button.sort', { type: 'button', onclick }, title) : title);
}

function pager(state, page, total) {
  const end = Math.min(total, (page + 1) * PAGE_ROWS);
  const step = (label, by, disabled) =>
    h('button.small', { type: 'button', disabled, onclick: () => arrangeBy(state, { page: page + by }) }, label);
  return h('footer.pager', h('span.muted', `${number(page * PAGE_ROWS + 1)}–${number(end)} of ${number(total)}`),
    step('Previous', -1, page === 0), step('Next', 1, end === total));
}
