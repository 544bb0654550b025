// A link's tabs for its mirror topics, and for the source's topics that have no mirror.

import { createMirror } from '../actions/create.js';
import { mirrorButtons } from '../actions/mirrors.js';
import { getSlowly, linkAt, path, poll } from '../api.js';
import { TOPIC_FILTERS } from '../filters.js';
import { awaitsMirrors } from '../stage.js';
import { h } from '../ui/dom.js';
import { count, duration, needsAttention, number, sentence, urgency } from '../ui/format.js';
import { shareRemarks } from '../ui/remarks.js';
import { table } from '../ui/table.js';
import { change, codeBadge, empty, figure, loaded, muted } from '../ui/widgets.js';
import { filterSection } from './link-filters.js';

/** Shows the status, and the health too if it needs attention and says something else. Such a health replaces a green status. */
export const mirrorBadges = ({ mirror_status, health }) =>
  h('span.badges', !(mirror_status === 'ACTIVE' && needsAttention(health)) && codeBadge('mirror state', mirror_status),
    needsAttention(health) && health !== mirror_status && codeBadge('health', health));

export const topicsTab = (at, link, topics) => [mirrorTable(at, link, topics), filterSection(at, link, TOPIC_FILTERS)];
export const unmirroredTab = (at, link, topics) => [unmirroredTable(at, topics), filterSection(at, link, TOPIC_FILTERS)];

function mirrorTable(at, link, topics) {
  const alarm = topic => (needsAttention(topic.health) ? urgency(topic.health) : 0);
  // The page shows an outage once, above the table.
  const ownReason = topic => (topic.health === link.health && topic.health.endsWith('_UNAVAILABLE') ? null : topic.health_reason);
  const remarksOf = topic => (ownReason(topic) ? [ownReason(topic)] : topic.stop_summary?.split('; ') ?? []);
  const remarks = shareRemarks(new Map(topics.data?.topics.map(topic => [topic.mirror_topic_name, remarksOf(topic)])));
  const name = topic => [
    h('a', { href: at.page + path`/topics/${topic.mirror_topic_name}` }, topic.mirror_topic_name),
    topic.source_topic_name !== topic.mirror_topic_name && muted(` from ${topic.source_topic_name}`),
    h('p.reason', remarks.own(topic.mirror_topic_name)),
  ];
  const lag = (title, field, format) => ({
    title, style: 'number', sort: topic => (topic.lag ? topic.lag[field] : -1),
    cell: topic => (topic.lag ? figure(format(topic.lag[field])) : muted('–')),
  });
  if (link.successor) {
    const { destination_cluster, link_name } = link.successor;
    return empty('The direction is reversed', 'The reverse link has the mirror topics.', h('a', { href: linkAt(destination_cluster, link_name).page }, link_name));
  }
  return loaded(topics, data => (data.topics.length === 0
    ? empty('No mirror topics yet', awaitsMirrors(link) ? 'The link creates a mirror for each topic that its filters select.'
      : 'A mirror topic is an exact copy of a source topic, with the same offsets.',
      h('a', { href: `${at.page}/unmirrored` }, 'Choose from the topics of the source'))
    : [remarks.lines, table('topics', {
      rows: data.topics.toSorted((a, b) => alarm(b) - alarm(a)),
      search: topic => `${topic.mirror_topic_name} ${topic.source_topic_name} ${topic.mirror_status} ${topic.health}`,
      select: { id: topic => topic.mirror_topic_name, actions: chosen => mirrorButtons(at, chosen) },
      columns: [
        { title: 'Topic', style: 'main', cell: name, sort: topic => topic.mirror_topic_name },
        { title: 'Protection', cell: topic => codeBadge('protection level', topic.protection_level), sort: topic => topic.protection_level },
        { title: 'Status', cell: mirrorBadges, sort: topic => topic.mirror_status },
        { title: 'Partitions', style: 'number', cell: topic => number(topic.num_partitions), sort: topic => topic.num_partitions },
        lag('Lag in records', 'offsets', number),
        lag('Lag in time', 'ms', duration),
      ],
    })]));
}

function unmirroredTable(at, mirrors) {
  const list = poll(`${at.own}/unmirrored-topics`, 30_000, getSlowly);
  // The node asks the brokers for this list, so it is older than that of the mirrors.
  const active = new Set(mirrors.data?.topics.filter(topic => topic.mirror_status === 'ACTIVE').map(topic => topic.source_topic_name));
  const current = view => ({ topics, more }) => view({ topics: topics.filter(topic => !active.has(topic.source_topic_name)), more });
  return loaded(list, current(({ topics, more }) => (topics.length === 0
    ? empty('Every topic is mirrored', 'The source lists no other topic that Lockstep may see.')
    : table('topics without a mirror', {
      rows: topics,
      search: topic => topic.source_topic_name,
      tools: more > 0 && muted(`The list leaves out ${count(more, 'more topic')}.`),
      columns: [
        { title: 'Source topic', style: 'main', cell: topic => topic.source_topic_name },
        { title: 'Reason', style: 'text', cell: topic => muted(sentence(topic.reason)) },
        { title: 'Action', style: 'number', cell: topic => !topic.reversed && change('operator', 'Mirror', () => createMirror(at, topic.source_topic_name), 'small') },
      ],
    }))));
}
