// A mirror topic and its partitions.

import { advice, fixesOf } from '../actions/advice.js';
import { deleteMirror, hasDiverged, hasLostSource, mirrorButtons } from '../actions/mirrors.js';
import { repairMirror } from '../actions/repair.js';
import { explain, path, poll } from '../api.js';
import { sourceOf } from '../stage.js';
import { h } from '../ui/dom.js';
import { ago, clock, count, duration, number, sentence, tone, withAge } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, card, change, codeBadge, figure, loaded, lossSentence, muted, notice, notices, pageHeader, problemNotices, protectionBadge, riskNotices } from '../ui/widgets.js';
import { eventTable } from './events.js';
import { mirrorBadges } from './link-topics.js';

export function topicPage(at, name) {
  const mirror = poll(at.kafka + path`/mirrors/${name}`);
  const link = poll(at.kafka, 3_000).data;
  const { data, fresh } = mirror;
  // The link no longer counts the mirror of a deleted topic, although the mirror's own row stays failed and at risk.
  const isCopy = data && hasLostSource(data) && link?.topic_names.includes(name) === false;
  const header = pageHeader({
    trail: [['Overview', '#/'], [at.name, at.page]],
    title: name,
    status: fresh && (isCopy ? badge('OFF', 'Deleted at the source') : [protectionBadge(fresh.protection.level), mirrorBadges(fresh)]),
    subtitle: data && `Mirror of ${data.source_topic_name} on ${at.cluster} · ${count(data.num_partitions, 'partition')} · `
      + `status changed ${ago(data.state_time_ms)}`,
    actions: data && [hasDiverged(data) && change('operator', 'Repair', () => repairMirror(at, name), 'primary'),
      change('operator', 'Delete', () => deleteMirror(at, name)), link && mirrorButtons({ ...at, source: sourceOf(link) }, [data])],
  });
  return [header, loaded(mirror, row => [
    isCopy ? copyNotices(link, name) : [
      row.mirror_status !== 'STOPPED' && [h('section.card.recovery', lossSentence(fresh?.protection)), problemNotices(row, fixesOf(link))],
      remarks(row, link),
      card('Partitions', partitionTable(row)),
    ],
    card('Events', eventTable({ cluster: at.cluster, link: at.name, topic: name })),
  ])];
}

function copyNotices(link, name) {
  const risks = link.protection.risks.filter(risk => risk.topics.includes(name));
  return risks.length > 0 ? riskNotices({ risks }, fixesOf(link))
    : notice('plain', 'The source has deleted the topic, and the destination keeps the records that were mirrored until then.');
}

function remarks(mirror, link) {
  const result = mirror.stop_result;
  const { notes = [] } = mirror.protection;
  const hasFailed = mirror.mirror_topic_error !== 'NO_ERROR' && !mirror.set_up_failed && mirror.mirror_status === 'FAILED';
  const isExplained = mirror.waiting_for && mirror.health_reason?.includes(mirror.waiting_for);
  const fix = hasFailed && explain('mirror error', mirror.mirror_topic_error)?.fix.replace(/\b(TOPIC|LINK)\b/g, word => (word === 'LINK' ? mirror.link_name : mirror.mirror_topic_name));
  return h('div.stack',
    notices(result?.complete ? 'good' : 'warn', [result && withAge(result.summary, mirror.protection.loss)]),
    notices(tone(mirror.health), [mirror.mirror_status === 'STOPPED' && mirror.health_reason]),
    fix && notice('plain', advice(fix, link)),
    notices('busy', [mirror.waiting_for && !isExplained && `Waits for: ${mirror.waiting_for}`]),
    notices('bad', mirror.mirror_state_transition_errors.map(error => error.error_message).filter(text => !notes.includes(text) && text !== mirror.health_reason)),
    riskNotices({ risks: [], notes }),
    notices('warn', [
      mirror.lost_to_retention,
      mirror.missed_deletions,
      mirror.timestamp_lookups && `Lookups by timestamp are ${mirror.timestamp_lookups}`,
      ...mirror.weaker_guarantees,
      ...(mirror.configs_left_out ?? []).map(config => config.message),
      ...(mirror.config_overrides ?? []).map(({ name, value }) => `The mirror has ${name}=${value} as its own value.`),
      ...(mirror.first_copy ?? []).map(text => `First copy of ${text}`),
      ...mirror.uncleaned_fillers.map(row => `Partition ${row.partition} may hold fillers: ${row.message}`),
      ...mirror.keyless_records_skipped.map(row => `Partition ${row.partition} lacks ${count(row.count, 'record')} without a key.`),
    ]));
}

function partitionTable(mirror) {
  const isStopped = mirror.mirror_status === 'STOPPED';
  const column = (title, field, format = number) =>
    ({ title, style: 'number', cell: row => figure(format(row[field])), sort: row => row[field] });
  const state = row => [
    codeBadge('partition state', row.state),
    h('p.reason', sentence(row.health_reason ?? row.error_message ?? ''), row.retry_at && ` Next attempt at ${clock(row.retry_at)}.`),
  ];
  const lag = row => [
    figure(number(row.lag)),
    row.lag == null && row.last_known_lag != null && h('p.reason', `Last known: ${number(row.last_known_lag)}, ${ago(row.last_known_at)}`),
  ];
  return table('partitions', {
    rows: mirror.mirror_lags,
    columns: [
      { title: 'Partition', style: 'main', cell: row => `${mirror.mirror_topic_name}-${row.partition}`, sort: row => row.partition },
      { title: 'State', cell: state, sort: row => row.state },
      !isStopped && { title: 'Node', cell: row => row.node ?? muted('none'), sort: row => row.node ?? '' },
      column('Source end', 'source_end_offset'),
      column('Mirror end', 'mirror_end_offset'),
      { ...column(isStopped ? 'Not mirrored' : 'Lag in records', 'lag'), cell: lag },
      !isStopped && column('Lag in time', 'lag_ms', duration),
    ].filter(Boolean),
  });
}
