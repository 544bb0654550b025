// @ts-check
// A link's tab for its schema sync.

/** @import { Link, LinkAddress, SchemaConflict } from '../types.js' */
import { h } from '../ui/dom.js';
import { duration, number, sentence, words } from '../ui/format.js';
import { table } from '../ui/table.js';
import { codeBadge, empty, facts, figure, muted, notices } from '../ui/widgets.js';

/** @type {{ title: string, style?: string, cell: (row: SchemaConflict) => unknown }[]} */
const COLUMNS = [
  { title: 'Subject', style: 'main', cell: row => row.subject || muted('The whole context') },
  { title: 'Version', style: 'number', cell: row => row.version ?? muted('none') },
  { title: 'Id', style: 'number', cell: row => row.id ?? muted('none') },
  { title: 'Conflict', cell: row => codeBadge('schema conflict', row.kind) },
  { title: 'Difference', style: 'text', cell: row => sentence(row.detail) },
];

/** @param {SchemaConflict} row */
const search = row => `${row.subject} ${row.id ?? ''} ${words(row.kind)}`;

/**
 * @param {LinkAddress} _at
 * @param {Link} link
 */
export function schemasTab(_at, link) {
  const sync = link.protection.schemas;
  if (!sync) return empty('This link does not sync schemas', 'Give both clusters a schema.registry.url, and set schema.sync.enable in the settings.');
  const unlisted = sync.conflict_count - sync.conflicts.length;
  const tools = unlisted > 0 && muted(`The list leaves out ${number(unlisted)} more.`);
  return [
    h('div.padded.stack',
      facts([
        ['State', codeBadge('schema sync state', sync.state)],
        ['Subjects', figure(number(sync.subjects))],
        ['Versions with their ids', figure(number(sync.versions))],
        ['Conflicts', figure(number(sync.versions == null ? null : sync.conflict_count))],
        ['Last recorded pass', sync.age_ms == null ? muted('None yet') : `${duration(sync.age_ms)} ago`],
        sync.state !== 'RELEASING' && sync.reserved_id != null && ['New ids are above', number(sync.reserved_id)],
      ]),
      notices('bad', [sync.error]),
      notices('plain', sync.remarks)),
    sync.conflicts.length > 0 && table('conflicts', { rows: sync.conflicts, columns: COLUMNS, search, select: null, tools }),
  ];
}
