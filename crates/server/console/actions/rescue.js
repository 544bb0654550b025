// @ts-check
// Brings topics and the positions of groups back to a link's source. The link's page then shows the progress.

/** @import { Deletion, Link } from '../types.js' */
import { get, poll, request } from '../api.js';
import { sourceOf } from '../stage.js';
import { h } from '../ui/dom.js';
import { count, dateTime, number, readable, sentence, words } from '../ui/format.js';
import { badge, facts, notices, obstacle } from '../ui/widgets.js';
import { PLAN_TIMEOUT_MS, deletionConsent } from './deletions.js';
import { openDialog } from './dialog.js';
import { linkCommand } from './links.js';
import { addressOf, parseNames } from './operations.js';

/**
 * @typedef {{ source_topic_name: string, state: string, detail: string, regained_offsets?: number }} RescuedTopic
 * @typedef {{ consumer_group_id: string, rewound_offsets: number, advanced_offsets: number }} RescuedGroup
 * @typedef {{ state: string, topics: RescuedTopic[], groups: RescuedGroup[], positions_at_ms?: number, deletions: Deletion[],
 *   warnings: string[], obstacles: string[] }} Rescue
 */

const ROWS_MAX = 20;

/** @param {Rescue} row */
function view({ topics, groups, positions_at_ms: at, warnings, obstacles }) {
  const byUrgency = [...topics].sort((one, other) => Number(one.state === 'DONE') - Number(other.state === 'DONE'));
  const hidden = Math.max(topics.length - ROWS_MAX, 0) + Math.max(groups.length - ROWS_MAX, 0);
  return [obstacles.map(text => obstacle(sentence(text))), notices('warn', warnings), facts([
    ...byUrgency.slice(0, ROWS_MAX).map(({ source_topic_name: name, state, detail, regained_offsets: regained }) =>
      [name, `${words(state)}: ${readable(detail)}${regained === undefined ? '' : `. It regains ${count(regained, 'offset')}`}`]),
    at !== undefined && ['Positions of', dateTime(at)],
    ...groups.slice(0, ROWS_MAX).map(group =>
      [`Group ${group.consumer_group_id}`, `Back by ${number(group.rewound_offsets)}, forward by ${number(group.advanced_offsets)}`]),
    hidden > 0 && ['Not shown', count(hidden, 'row')],
  ])];
}

/**
 * @param {Link} link
 * @param {string} [selected] The initial topics of the form.
 */
export function rescueLink(link, selected) {
  const [at, source] = [addressOf(link), sourceOf(link)];
  const target = `${at.own}/rescue`;
  /** @typedef {{ row: Rescue, consent: ReturnType<typeof deletionConsent> }} Preview */
  openDialog({
    title: `Rescue: bring topics or groups back to ${source}`,
    values: { topics: selected },
    fields: () => [
      { name: 'topics', label: 'Topics (optional)', hint: 'Source topics or globs, separated by commas. * selects every deleted or emptied topic.' },
      { name: 'groups', label: 'Groups (optional)', hint: 'They get the positions that they have lost, or those of the time below.' },
      { name: 'time', label: 'Time of the positions (optional)', hint: 'For example 2027-01-04T09:10Z. The event GROUP_JUMPED names the time before a reset.' },
    ],
    /** @param {{ topics?: string, groups?: string, time?: string }} options */
    plan({ topics, groups, time }) {
      const body = { topics: parseNames(topics), groups: parseNames(groups), at_ms: time ? Date.parse(time) : undefined };
      return {
        about: `Each topic is deleted on ${source}, and copied from ${at.cluster} with equal offsets. Stop its consumers first, and restart its clients afterwards.`,
        /** @param {Preview} [preview] */
        command: preview => linkCommand('rescue', at, body.topics.length > 0 && ['--topics', body.topics.join(',')],
          body.groups.length > 0 && ['--groups', body.groups.join(',')], time && ['--at', time],
          preview?.consent.isNeeded && (preview.consent.discards() ? '--discard' : ['--export', `only-on-${source}`])),
        async dryRun() {
          // A browser reads a time without a zone as local, and the command line reads it as UTC.
          if (time && (Number.isNaN(body.at_ms) || !/(Z|[+-]\d\d:\d\d)$/.test(time))) throw new Error('Enter the time with its zone, such as 2027-01-04T09:10Z.');
          /** @type {Rescue} */
          const row = await request('POST', `${target}?validate_only=true`, body, PLAN_TIMEOUT_MS);
          const isListing = body.topics.length + body.groups.length === 0;
          if (isListing || row.state !== 'PLANNED') {
            throw Object.assign(new Error(isListing ? 'Select topics or groups.' : 'Nothing has changed.'), { details: view(row) });
          }
          const block = async () => (await request('POST', target, { ...body, block_only: true }, PLAN_TIMEOUT_MS)).deletions;
          return { row, consent: deletionConsent(at, source, row.deletions, { block }) };
        },
        /** @param {Preview} preview */
        review: ({ row }) => view(row),
        confirm: at.name,
        button: 'Rescue',
        /** @param {Preview} preview */
        async run({ consent }) {
          /** @type {Rescue} */
          const row = await request('POST', target, { ...body, counted_offsets: consent.countedOffsets() }, PLAN_TIMEOUT_MS);
          if (row.state === 'REFUSED') throw new Error(`Nothing has changed: ${row.obstacles.join('; ')}`);
          location.hash = at.page;
        },
      };
    },
  });
}

/**
 * The link page's card for the latest rescue. A successful one is folded.
 * @param {Link} link
 */
export function rescueCard(link) {
  /** @type {{ data?: Rescue }} */
  const { data: row } = link.rescue_state ? poll(`${addressOf(link).own}/rescue`, 2_000, get) : {};
  return row && h('details.card.rescue', { open: row.state !== 'DONE' },
    h('summary', h('h2', 'Rescue'), badge(row.state === 'RUNNING' ? 'PENDING' : row.state, words(row.state))),
    h('div.padded.stack', view(row)));
}
