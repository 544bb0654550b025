// @ts-check
// Decides where a link is on the round trip of a failover, a failback and the return of the clients.

/** @import { Link } from './types.js' */

/** @param {Link} link */
export const sourceOf = link => link.source_cluster ?? link.source_cluster_id;
/** @param {Link} link */
export const stoppedCount = link => link.category_counts.find(row => row.state_category === 'STOPPED')?.count ?? 0;
/** @param {Link} link */
export const runningCount = link => link.topic_names.length - stoppedCount(link);
/** @param {Link} link */
export const isSourceDown = link => link.link_state === 'UNAVAILABLE' && runningCount(link) > 0
  && [link, ...link.health_counts].some(row => row.health === 'SOURCE_UNAVAILABLE');
/**
 * Returns true for a new link whose filters select topics, until the first of them has a mirror.
 * @param {Link} link
 */
export const awaitsMirrors = link => link.topic_names.length === 0 && !link.operation && !link.protection.standby_for
  && link.tasks.some(task => task.task_name === 'AutoCreateMirror' && ['ACTIVE', 'UNKNOWN'].includes(task.state));
/**
 * Returns the risks that say to which cluster the clients of running mirrors have moved with another link.
 * @param {Link} link
 */
export const departures = link => link.protection.risks.filter(risk => risk.code === 'CLIENTS_MOVED');

/**
 * Returns the name of the Raft leader, unless it is silent or has no majority.
 * @param {{ lost_majority?: object, nodes: { name: string, state: string, raft_role: string }[] }} fleet
 */
export const leaderOf = fleet =>
  (fleet.lost_majority ? undefined : fleet.nodes.find(node => node.raft_role === 'LEADER' && node.state !== 'SILENT')?.name);

/**
 * Returns the link that has taken over all topics of `link` in the opposite direction, if it is among `links`.
 * @param {Link} link
 * @param {Link[]} links
 */
export function successorOf(link, links) {
  const { operation } = link;
  if (operation?.state !== 'DONE' || link.topic_names.length > 0) return undefined;
  return links.find(other => other.link_name === operation.back_link && other.destination_cluster === link.source_cluster);
}

/**
 * A link is `failed-back` or `reversed` while its successor mirrors its topics. After a failback, the clients have yet
 * to return.
 * @param {Link} link
 * @param {Link} [successor]
 * @returns {'ordinary' | 'outage' | 'changing' | 'unfinished' | 'stopped' | 'failed-back' | 'reversed'}
 */
export function stageOf(link, successor) {
  const { operation } = link;
  const isFailingOver = operation?.state === 'RUNNING' && operation.kind === 'FAILOVER';
  if (isSourceDown(link) && !isFailingOver) return 'outage';
  if (operation?.state === 'RUNNING') return 'changing';
  if (operation?.state === 'FAILED') return 'unfinished';
  if (stoppedCount(link) > 0 && runningCount(link) === 0) return 'stopped';
  if (!successor || runningCount(successor) === 0 || successor.operation?.state === 'RUNNING') return 'ordinary';
  return operation?.kind === 'FAILBACK' ? 'failed-back' : 'reversed';
}
