// Changes and refused attempts, of the whole fleet or of one link or topic.

import { getAll, poll } from '../api.js';
import { h } from '../ui/dom.js';
import { count, dateTime, sentence, words } from '../ui/format.js';
import { arrangeBy, table, tableState } from '../ui/table.js';
import { badge, card, empty, loaded, muted, notice, pageHeader, spinner } from '../ui/widgets.js';

const EVENTS_MAX = 500;
const ALL_EVERY_MS = 30_000;
/** The values of `EventKind` in `crates/api-model/src/states.rs`. */
const KINDS = `AUTHORITY_ADDED AUTHORITY_REMOVED CLUSTER_CREATED CLUSTER_DELETED CLUSTER_UPDATED DELAY_ENDED DELETION_DELAYED
  FOREIGN_CONFIG_DISMISSED GROUP_JUMPED GROUP_OFFSETS_RESET JOIN_TOKEN_CREATED LINK_AVAILABLE LINK_CONFIGS_CHANGED LINK_CREATED
  LINK_DELETED LINK_FAILED LINK_OPERATION_ENDED LINK_OPERATION_REQUESTED LINK_PAUSED LINK_RESUMED LINK_UNAVAILABLE
  MIRROR_CHANGED MIRROR_CREATED MIRROR_DELETED NODE_DRAINS NODE_JOINED NODE_LOST NODE_REMOVED NODE_STARTED NODE_STOPS
  NODE_UNDRAINED OVERRIDES_CLEARED PROTECTION_CHANGED RECORDS_REPLAYED RELAY_CREATED RELAY_DELETED REQUEST_REFUSED
  SECRET_KEY_ROTATED TOPIC_DELETION_ASKED TRIAL_REQUESTED`.split(/\s+/);

export function eventsPage() {
  return [pageHeader({ title: 'Events', subtitle: 'Who changed what, and what the fleet did by itself.' }), card(null, eventTable({}))];
}

const subject = event => [event.link ?? event.cluster, event.topic, event.node].filter(Boolean).join(' / ');
const author = ({ key, asked_by, asked_at }) =>
  key ?? (asked_by === 'NODE' && asked_at ? asked_at : [words(asked_by), asked_at].filter(Boolean).join(' at '));
/** A cause such as `PAUSE_ASKED` reads as "Pause requested". */
const cause = event => event.kind !== 'PROTECTION_CHANGED' && event.cause && words(event.cause).replace(/ asked$/, ' requested');
const details = event => [cause(event), event.cause_message ?? event.changed_configs.join(', '),
  event.attempts > 1 && count(event.attempts, 'attempt')].filter(Boolean).join(' · ');
/** The time of a group's jump keeps its zone and its precision, because the user copies it into a rescue. */
const reason = event => (event.kind === 'GROUP_JUMPED' ? details(event) : sentence(details(event)));
const newStatus = event => (event.kind === 'PROTECTION_CHANGED' ? event.cause : event.to);
const searchText = event => [words(event.kind), subject(event), author(event), reason(event), details(event), event.kind,
  newStatus(event), words(newStatus(event) ?? '')].join(' ');

/** `filter` has the query parameters of the API's list. */
export function eventTable(filter) {
  const state = tableState('events');
  const kind = !filter.topic && KINDS.includes(state.kind) ? state.kind : '';
  const target = `lockstep/v1/events?${new URLSearchParams({ ...filter, ...(kind && { kind }) })}`;
  const newest = poll(`${target}&page_size=${EVENTS_MAX}`, 5_000);
  const hasOlder = Boolean(newest.data?.metadata.next);
  // The node does not search texts, so the text filter needs every event that the fleet keeps.
  const all = hasOlder && state.filter.trim() !== '' && poll(target, ALL_EVERY_MS, getAll);
  const choice = h('select', { key: state, name: 'kind', 'aria-label': 'Kind of event', onchange: ({ target: { value } }) => arrangeBy(state, { kind: value, page: 0 }) },
    ['', ...KINDS].map(value => h('option', { value, selected: value === kind }, value ? words(value) : 'All kinds')));
  const extent = all ? !all.data && !all.error && spinner('Searching the older events…') : hasOlder && muted(`The newest ${EVENTS_MAX} events`);
  const none = empty('No events', kind ? 'The fleet keeps no event of this kind.' : 'Changes will appear here.');
  const view = ({ data }) => [
    all?.error && notice('bad', `The filter may miss older events. ${sentence(all.error.message)}`),
    table('events', {
      rows: [...data, ...(all?.data ?? []).filter(event => event.number < data.at(-1).number)],
      search: !filter.topic && searchText,
      tools: filter.topic ? extent : [extent, choice],
      absence: (!newest.data || (all && extent)) ? h('p.no-rows', 'Loading…') : data.length === 0 && none,
      columns: [
        { title: 'Event', style: 'main', cell: event => [words(event.kind), h('p.reason', reason(event))] },
        !filter.topic && { title: 'Subject', cell: subject },
        { title: 'New status', cell: event => newStatus(event) && badge(newStatus(event)) },
        { title: 'By', cell: event => h('span.unbroken', author(event)) },
        { title: 'Time', style: 'number', cell: event => muted(dateTime(event.time_ms)) },
      ].filter(Boolean),
    }),
  ];
  // The table stays while another kind loads, so that the choice keeps the focus.
  return loaded(newest.data || newest.error ? newest : { data: { data: [] } }, view);
}
