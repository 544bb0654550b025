// @ts-check
// Shows the topic, group or ACL filters of a link as rows.

/** @import { Column, FilterKind, Row } from '../filters.js' */
/** @import { Config, Link, LinkAddress } from '../types.js' */
import { editFilters } from '../actions/filters.js';
import { pollConfigs } from '../api.js';
import { TOPIC_FILTERS, columnsFor, readFilters } from '../filters.js';
import { h } from '../ui/dom.js';
import { sentence } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, change, loaded, muted, notice } from '../ui/widgets.js';

/** A link that mirrors everything has more filters than this, most of them for the topics of known tools. */
const UNFOLDED_MAX = 8;

/** @param {Column} column */
const tableColumn = ({ name, label, options, parent }) => ({
  title: label,
  /** @param {Row} row */
  cell(row) {
    if (!row[name]) return muted('Any');
    const isEverything = !parent && row.name === '*' && row.patternType === 'LITERAL';
    return options?.find(([value]) => value === row[name])?.[1] ?? [h('code', row[name]), isEverything && muted(' (all)')];
  },
});

/**
 * @param {LinkAddress} at
 * @param {Link} link
 * @param {FilterKind} kind
 */
export function filterSection(at, link, kind) {
  /** @param {{ data: Config[] }} configs */
  const view = ({ data }) => {
    const { isOn, rows } = readFilters(kind, data);
    const name = `${kind.noun} filters`;
    const hasEnded = isOn && kind === TOPIC_FILTERS && link.auto_create_ended;
    const list = rows.length > 0 && table(name, { rows, columns: columnsFor(kind, rows).map(tableColumn), search: null, select: null, tools: null });
    return [
      h('div.toolbar',
        h('div.title', h('h2', sentence(name)), isOn && !hasEnded ? badge('OK', 'On') : badge('OFF', hasEnded ? 'Ended' : 'Off'), rows.length === 0 && muted('None')),
        change('operator', 'Edit filters', () => editFilters(at, kind, data), 'small')),
      hasEnded && h('div.padded', notice('plain', 'A failover or promotion has ended the mirroring of new topics. It starts again when '
        + 'the direction returns to this link, or when you turn the filters off and on.')),
      rows.length > UNFOLDED_MAX ? h('details.folded.padded', h('summary', `${rows.length} ${name}`), list) : list,
    ];
  };
  return h('section.filters', loaded(pollConfigs(at), view));
}
