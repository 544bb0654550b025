// The first page: the next step in an outage or after a failover, and all clusters and links with the worst link first.

import { createCluster, createLink, protectCluster } from '../actions/create.js';
import { getAll, linkAt, poll, pollClusters, pollFleet } from '../api.js';
import { isSourceDown, leaderOf, runningCount, sourceOf, stoppedCount, successorOf } from '../stage.js';
import { sparkline } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { count, needsAttention, number, protectionState, rate, sentence, sum, urgency, words } from '../ui/format.js';
import { topology } from '../ui/topology.js';
import { badge, card, change, empty, figure, icon, loaded, lossSentence, pageHeader, protectionBadge, tile } from '../ui/widgets.js';
import { stageCard } from './link-operation.js';

export function overviewPage() {
  const [links, lags, clusters] = [poll('kafka/v3/clusters/-/links', 2_000, getAll), poll('lockstep/v1/lags'), pollClusters()];
  const actions = [change('admin', 'Register cluster', createCluster), change('operator', 'Create link', createLink), protectButton()];
  const body = listed => {
    if (listed.length === 0) return loaded(clusters, firstSteps);
    const rows = listed.map(link => ({ ...link, successor: successorOf(link, listed) }));
    const measured = new Map(lags.fresh?.links.map(row => [row.cluster_link_id, row]));
    const all = rows.map(link => ({ samples: [], ...link, ...measured.get(link.cluster_link_id) })).sort(worstFirst);
    return [
      h('div.stack', rows.toSorted((a, b) => isSourceDown(b) - isSourceDown(a)).map(link => stageCard(link, link.successor))),
      tiles(all),
      card('Clusters and links', topology(clusters.fresh ?? [], rows)),
      card('Links', h('ul.links', all.map(link => linkRow(link, links.fresh))), h('span.muted', 'Worst first')),
    ];
  };
  return [pageHeader({ title: 'Overview', subtitle: 'What is mirrored, and what a failover would lose.', actions }), loaded(links, body)];
}

const protectButton = () => change('operator', 'Protect a cluster', protectCluster, 'primary');
const isProtected = link => link.protection.level === 'PROTECTED'
  || Boolean(link.protection.standby_for && link.protection.risks.every(risk => risk.severity === 'NOTICE'));

/** Links that need attention come first, and then those that lose most. Small lags count as equal, so that rows stay put. */
function worstFirst(a, b) {
  const alarm = link => (needsAttention(link.health) ? urgency(link.health) : Number(!isProtected(link)));
  const behind = link => Math.floor((link.lag?.ms ?? Number.MAX_SAFE_INTEGER) / 5_000);
  return alarm(b) - alarm(a) || behind(b) - behind(a) || urgency(b.health) - urgency(a.health) || a.link_name.localeCompare(b.link_name);
}

function firstSteps(clusters) {
  const register = change('admin', 'Register cluster', createCluster, 'primary');
  const step = [
    empty('Register your first cluster', 'Lockstep mirrors topics from one Kafka cluster to another. Register both, and then link them.', register),
    empty('Register a second cluster', 'A link needs a source and a destination.', register),
  ][clusters.length] ?? empty('Link two clusters', 'A link carries topics, consumer offsets and ACLs from a source to a destination.', protectButton());
  return card(null, [clusters.length > 0 && topology(clusters, []), step]);
}

const lastRate = link => link.samples.at(-1)?.bytes_per_second;

function tiles(links) {
  const fleet = pollFleet().fresh;
  const troubled = links.filter(link => needsAttention(link.health) || !isProtected(link)).length;
  const rates = links.map(lastRate);
  const stopped = sum(links.map(stoppedCount));
  const live = fleet?.nodes.filter(node => node.state === 'LIVE').length;
  const slow = fleet?.nodes.filter(node => node.slow_message).map(node => node.name).join(', ');
  return h('div.tiles',
    tile('Links', number(links.length), troubled > 0 ? `${troubled} in need of attention` : 'None needs attention', troubled > 0 ? 'bad' : 'good'),
    tile('Mirror topics', number(sum(links.map(runningCount))),
      stopped > 0 ? `${number(stopped)} stopped` : fleet && count(fleet.mirror_partitions, 'partition'), stopped > 0 && 'warn'),
    tile('Throughput', rate(rates.some(value => value == null) ? null : sum(rates)), 'Over all links'),
    tile('Live nodes', fleet ? `${live} of ${fleet.nodes.length}` : number(null),
      slow ? `Slow: ${slow}` : fleet && `${leaderOf(fleet) ?? 'No node'} leads`, live < fleet?.nodes.length ? 'bad' : Boolean(slow) && 'warn'));
}

export const direction = link =>
  h('span.direction', sourceOf(link), icon('arrow'), h('span.spoken', 'to'), link.destination_cluster);

/** A paused link or topic has the health OFF, which says less than its state. */
const healthBadge = ({ link_state, health }) =>
  (link_state === 'PAUSED' && health === 'OFF' ? badge('PAUSED') : badge(health, `Health: ${words(health)}`));

export const linkBadge = link => [protectionBadge(protectionState(link)), healthBadge(link)];

/** A paused topic does not affect its link's health, although its lag grows. */
const pausedTopics = link => link.category_counts.filter(row => row.state_category === 'PAUSED')
  .map(row => badge('PAUSED', `${number(row.count)} paused`));

function linkRow(link, isFresh) {
  const reason = link.health_reason ?? link.protection.risks.find(risk => risk.severity !== 'NOTICE' && !risk.caused_by)?.message;
  return h('li', { key: link.cluster_link_id },
    h('div',
      h('div.title', h('a', { href: linkAt(link.destination_cluster, link.link_name).page }, link.link_name), linkBadge(link), pausedTopics(link)),
      h('p.subtitle', direction(link), ` · ${count(link.topic_names.length, 'topic')}`)),
    h('div', lossSentence(isFresh && link.protection), reason && h('p.reason', sentence(reason))),
    h('div.trend', sparkline(link.samples, 'bytes_per_second', 1_000), h('span', figure(rate(lastRate(link))))));
}
