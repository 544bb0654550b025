// @ts-check
// A link's latest operation, and the next step of its round trip. Both come from the node, so a reload loses nothing.

/** @import { Link, Operation, TopicNames } from '../types.js' */
import { advice, fixesOf } from '../actions/advice.js';
import { addressOf, cancelLinkPromotion, failBackLink, failOverLink, promoteLink, revertLink } from '../actions/operations.js';
import { rescueLink } from '../actions/rescue.js';
import { get, poll } from '../api.js';
import { departures, runningCount, sourceOf, stageOf, stoppedCount } from '../stage.js';
import { h } from '../ui/dom.js';
import { ago, count, sentence, words } from '../ui/format.js';
import { outcomes, progressBar } from '../ui/operation.js';
import { badge, change, loaded, muted, riskNotices } from '../ui/widgets.js';

/** @param {Link} link */
function pollOperation(link) {
  const target = `${addressOf(link).own}/operation`;
  // The number in the key keeps the result of one operation from being shown for the next.
  return poll(`${target}#${link.operation?.number}`, link.operation?.state === 'RUNNING' ? 1_000 : 10_000, () => get(target));
}

/**
 * Returns the operation to recommend for a stopped link. Clients at a source that responded to the failover indicate a
 * drill. After an outage or a promotion, they may have been forgotten, so neither operation is recommended. Where
 * clients write in both clusters, a failback would replace live topics.
 * @param {Link} link
 */
function wayBack(link) {
  if (link.active_active) return 'revert';
  if (!link.protection.risks.some(risk => risk.kind === 'ACTIVE_AT_SOURCE')) return 'failback';
  const isDrill = link.operation?.kind === 'FAILOVER' && pollOperation(link).data?.protection?.loss.offsets != null;
  return isDrill ? 'revert' : undefined;
}

/**
 * Returns the button that repeats an unfinished failover or promotion. A wave keeps its topics.
 * @param {Link} link
 */
function repeatButton(link) {
  const { kind, wave, back_link: back } = link.operation ?? {};
  if (runningCount(link) > 0 && !wave) return false;
  if (kind === 'FAILOVER') return change('operator', 'Repeat the failover', () => failOverLink(link), 'primary');
  const topics = wave ? topicsOfWave(link) : '';
  return kind === 'PROMOTION' && (topics || !wave)
    && change('operator', 'Repeat the promotion', () => promoteLink(link, { wave: topics, reverse: Boolean(back), back: back ?? undefined }), 'primary');
}

/**
 * Returns the source topics of the latest wave, once they have arrived. The outcomes have their names at the destination.
 * @param {Link} link
 */
function topicsOfWave(link) {
  /** @type {Operation | undefined} */
  const row = pollOperation(link).data;
  /** @type {TopicNames[] | undefined} */
  const mirrors = poll(`${addressOf(link).own}/topics`).data?.topics;
  if (!row || !mirrors) return '';
  const sources = new Map([...mirrors, ...row.ends ?? []].map(topic => [topic.mirror_topic_name, topic.source_topic_name]));
  // A skipped topic is unchanged, and was no part of the wave.
  const names = row.outcomes.filter(group => group.outcome !== 'UNCHANGED').flatMap(group => group.topics);
  return names.flatMap(name => sources.get(name) ?? []).sort().join(', ');
}

/**
 * Returns the buttons for the operations that fit the link now.
 * @param {Link} link
 * @param {Link} [successor]
 */
export function operationButtons(link, successor) {
  const stage = stageOf(link, successor);
  const kind = link.operation?.kind;
  if (successor && (stage === 'failed-back' || stage === 'reversed')) {
    const move = () => promoteLink(successor, { reverse: true, back: link.link_name });
    return change('operator', `Move the clients to ${sourceOf(link)}`, move, stage === 'failed-back' ? 'primary' : '');
  }
  const isMirroring = runningCount(link) > 0;
  const failOver = isMirroring && change('operator', 'Fail over link', () => failOverLink(link), 'danger');
  // The source can be lost during a promotion, so the failover stays available.
  const isPromoting = kind === 'PROMOTION' && link.operation?.state === 'RUNNING' && isMirroring;
  if (isPromoting && link.operation?.stops_are_final) return failOver;
  if (isPromoting) return [change('operator', 'Cancel link promotion', () => cancelLinkPromotion(link)), failOver];
  if (stage === 'changing') return false;
  if (stage === 'outage') return failOver;
  const canFailBack = stoppedCount(link) > 0 || (stage === 'unfinished' && kind === 'FAILBACK');
  const recommended = !isMirroring && wayBack(link);
  return [
    stage === 'unfinished' && repeatButton(link),
    canFailBack && change('operator', 'Fail back link', () => failBackLink(link), recommended === 'failback' ? 'primary' : ''),
    (stoppedCount(link) > 0 || (stage === 'unfinished' && kind === 'REVERT'))
      && change('operator', 'Revert link', () => revertLink(link), recommended === 'revert' ? 'primary' : ''),
    (isMirroring || !link.operation) && change('operator', 'Rescue', () => rescueLink(link)),
    isMirroring && change('operator', 'Promote link', () => promoteLink(link)),
    failOver,
  ];
}

/**
 * Advises no failover of topics whose clients have moved, and only one if another link has the same topics.
 * @param {Link} link
 */
function failoverAdvice(link) {
  const { link_name: name, destination_cluster: destination, other_standbys: others = [] } = link;
  const moved = departures(link).reduce((sum, risk) => sum + risk.topic_count, 0);
  if (moved >= runningCount(link)) return `The clients have already moved, so ${name} needs no failover. The details say where they are.`;
  if (moved > 0) return `The clients of ${count(moved, 'topic')} of ${name} have already moved. If the source is lost, fail over only the other topics.`;
  const choice = others.length > 0 ? ` Do not also fail over ${others.join(' or ')}. The plan says which standby has more records.` : '';
  return `If it is lost, fail over ${count(runningCount(link), 'topic')} of ${name} to ${destination}.${choice} If it returns first, mirroring continues.`;
}

/**
 * Returns the colour, the heading and the text for a link's stage, or nothing if the link needs no step.
 * @param {Link} link
 * @param {Link} [successor]
 */
function describeStage(link, successor) {
  const { link_name: name, destination_cluster: destination, operation } = link;
  const [source, kind] = [sourceOf(link), operation?.wave ? 'wave' : operation?.kind.toLowerCase()];
  const stop = operation?.state === 'DONE' && { FAILOVER: 'has failed over', PROMOTION: 'was promoted' }[operation.kind];
  switch (stageOf(link, successor)) {
    case 'outage':
      if (link.active_active) {
        return ['bad', `The source ${source} is unavailable`,
          `Clients write in both clusters, so ${name} needs no failover. Move them to ${destination}, where they write to its own topics and read the mirrors.`];
      }
      return ['bad', `The source ${source} is unavailable`, failoverAdvice(link)];
    case 'changing':
      return ['busy', `The ${kind} of ${name} is running`, 'It continues if you close this page.'];
    case 'unfinished':
      return ['bad', `The ${kind} of ${name} has left topics undone`, 'The details name them. Resolve the cause, and repeat the operation.'];
    case 'stopped':
      if (link.active_active) {
        return ['warn', `${name} ${stop || 'has stopped mirroring'} to ${destination}`,
          `Clients write in both clusters, so the topics of ${source} stay in use. When ${source} is available, revert to mirror them again.`];
      }
      if (wayBack(link) === 'revert') {
        return ['warn', `${name} has failed over to ${destination}`,
          `Clients still use ${source}, and nothing protects their records. After a drill, revert. Otherwise move them to ${destination}, and fail back.`];
      }
      return ['warn', `${name} ${stop || 'has stopped mirroring'} to ${destination}`,
        `This link no longer protects ${count(stoppedCount(link), 'topic')} on ${destination}. When ${source} is available, fail back to mirror `
        + `from ${destination} to ${source}. Clients stay on ${destination} meanwhile. If production has stayed on ${source}, revert instead.`];
    case 'failed-back':
      return ['busy', `${source} now follows ${destination}`,
        `Clients write to ${destination}, and ${successor?.link_name} mirrors their topics. To return, move the clients to ${source}. `
        + `The link ${name} then protects the topics again.`];
    default:
      return undefined;
  }
}

/**
 * The overview's card for a link that has lost its source, or is on its way to the other cluster or back.
 * @param {Link} link
 * @param {Link} [successor]
 */
export function stageCard(link, successor) {
  const [tone, heading, text] = describeStage(link, successor) ?? [];
  const { page } = addressOf(link);
  const needsNoStep = (link.active_active || departures(link).length > 0) && stageOf(link, successor) === 'outage';
  return heading && h(`section.card.stage.${tone}`, { key: page },
    h('div.recovery', h('div', h('h2', heading), h('p.muted', text)), h('div.buttons', h('a', { href: page }, 'Details'), !needsNoStep && operationButtons(link, successor))),
    link.operation?.state === 'RUNNING' && h('div.padded', loaded(pollOperation(link), progressBar)));
}

/**
 * The link page's card for the latest operation. A cancelled one is folded, because the link runs as before.
 * @param {Link} link
 */
export function operationCard(link) {
  /** @param {Operation} row */
  const view = row => {
    const { kind, state, started_at, ended_at } = row.operation;
    const time = ended_at ? `Ended ${ago(ended_at)}` : started_at && `Started ${ago(started_at)}`;
    // The page lists the link's own risks below. Those of a reversed mirror remain only in the operation's result.
    const risks = row.protection?.risks.filter(risk => !link.protection.risks.some(shown => shown.message === risk.message)) ?? [];
    const warnings = row.warnings.filter(text => !row.routine?.includes(text));
    const notes = [...row.protection?.notes ?? [], ...row.warnings.filter(text => !warnings.includes(text))];
    return h('details.card.operation', { open: state !== 'CANCELLED' },
      h('summary', h('h2', row.operation.wave ? 'Wave' : words(kind)), badge(state === 'RUNNING' ? 'PENDING' : state, words(state)), muted(time)),
      h('div.padded.stack', progressBar(row), outcomes({ ...row, warnings }), riskNotices({ risks, notes }, fixesOf(link)),
        row.next_steps.length > 0 && h('div', h('h3', 'Next steps'), h('ol.steps', row.next_steps.map(step => h('li', advice(sentence(step), link)))))));
  };
  return link.operation && loaded(pollOperation(link), view);
}
