// @ts-check
// Edits the topic, group or ACL filters of a link as rows.

/** @import { Column, FilterKind, Row } from '../filters.js' */
/** @import { Config, LinkAddress } from '../types.js' */
import { get, getSlowly } from '../api.js';
import { ACL_FILTERS, TOPIC_FILTERS, columnsFor, readFilters, writeFilters } from '../filters.js';
import { h, update } from '../ui/dom.js';
import { count } from '../ui/format.js';
import { button } from '../ui/widgets.js';
import { ACL_WARNING, mirrorsAcls, unknownTopic } from './create.js';
import { configFlags, field, openDialog } from './dialog.js';
import { alter, linkCommand } from './links.js';

/** @typedef {{ isOn: boolean, rows: Row[] }} Values */

/**
 * @param {FilterKind} kind
 * @param {Column[]} columns
 * @param {Values} values
 */
function editor(kind, columns, values) {
  /** @type {(row: Row, index: number) => unknown} */
  const line = (row, index) => h('div.filter', { key: row, role: 'group', 'aria-label': `Filter ${index + 1}` },
    h('div', columns.map(({ name, label, options, parent }) => field({
      name, label, options, hint: undefined, type: undefined, id: `${name}-${index + 1}`, required: !parent, placeholder: parent && !options && 'Any',
    }, row))),
    button('Remove', () => update(values, { rows: values.rows.filter(other => other !== row) })));
  const add = () => update(values, { rows: [...values.rows, { ...kind.everything, name: '' }] });
  return [h('div.stack', values.rows.map(line)), h('div.buttons', button('Add a filter', add, 'small'), h('small', kind.hint))];
}

/**
 * Returns a warning for each new whole name that is no topic of the source.
 * @param {LinkAddress} at
 * @param {Row[]} rows
 * @param {Row[]} stored
 */
async function checkTopicNames(at, rows, stored) {
  const names = rows.filter(row => row.patternType === 'LITERAL' && row.name !== '*' && !stored.some(old => old.name === row.name)).map(row => row.name);
  if (names.length === 0) return [];
  try {
    /** @type {{ topics: { source_topic_name: string }[], more?: number }[]} */
    const lists = await Promise.all([get(`${at.own}/topics`), getSlowly(`${at.own}/unmirrored-topics`)]);
    const unknown = names.filter(name => !lists.some(list => list.topics.some(topic => topic.source_topic_name === name)));
    return lists.some(list => list.more) ? [] : unknown.map(unknownTopic);
  } catch (error) {
    return [`The topics' names could not be checked: ${error instanceof Error ? error.message : error}`];
  }
}

/**
 * @param {LinkAddress} at
 * @param {FilterKind} kind
 * @param {Config[]} configs The link's configs.
 */
export function editFilters(at, kind, configs) {
  const stored = readFilters(kind, configs);
  const deletesAcls = kind === ACL_FILTERS && mirrorsAcls(configs);
  openDialog({
    title: `Edit the ${kind.noun} filters of ${at.name}`,
    values: structuredClone(stored.rows.length > 0 ? stored : { isOn: true, rows: [kind.everything] }),
    /** @param {Values} values */
    fields: values => [{ name: 'isOn', type: 'checkbox', label: kind.task }, { view: editor(kind, columnsFor(kind, stored.rows), values) }],
    /** @param {Values} values */
    plan(values) {
      const changes = writeFilters(kind, values);
      const { dryRun, review, run } = alter(at, changes);
      return {
        about: `The link gets ${count(values.rows.length, `${kind.noun} filter`)}, and their task is ${values.isOn ? 'on' : 'off'}.${deletesAcls ? ` ${ACL_WARNING}` : ''}`,
        command: linkCommand('update', at, configFlags(changes)),
        async dryRun() {
          const [result, unknown] = await Promise.all([dryRun(), kind === TOPIC_FILTERS ? checkTopicNames(at, values.rows, stored.rows) : []]);
          return { warnings: [...unknown, ...result?.warnings ?? []] };
        },
        review,
        confirm: deletesAcls && at.name,
        button: 'Apply',
        async run() {
          const current = readFilters(kind, (await get(`${at.kafka}/configs`)).data);
          if (JSON.stringify(current) === JSON.stringify(stored)) return run();
          throw Object.assign(new Error('The filters have changed since this dialog opened. Close it, and edit them again.'), { status: 409 });
        },
      };
    },
  });
}
