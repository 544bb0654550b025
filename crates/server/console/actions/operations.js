// @ts-check
// Fails over, promotes, fails back and reverts a link. Each is one request, after which the link's page shows the progress.

/** @import { Link, Operation } from '../types.js' */
import { linkAt, poll, pollFleet, request } from '../api.js';
import { sourceOf } from '../stage.js';
import { count, sum } from '../ui/format.js';
import { outcomes, topicGroups, totalLine } from '../ui/operation.js';
import { readiness } from '../ui/readiness.js';
import { assessment, facts, notices } from '../ui/widgets.js';
import { PLAN_TIMEOUT_MS, deletionConsent } from './deletions.js';
import { ASSESS_EVERY_MS, openDialog } from './dialog.js';
import { linkCommand } from './links.js';
import { noLongerPasses } from './verdict.js';

/** @typedef {{ wave?: string, blockWrites?: boolean, staysOpen?: boolean, blockSeconds?: string, reverse?: boolean, skipHistory?: boolean, back?: string, skip?: string, revive?: string }} Options */

const BLOCK_TIMEOUT = { name: 'blockSeconds', type: 'number', min: 15, max: 86_400, label: 'Block timeout in seconds (optional)',
  hint: 'If no topic has stopped by then, Lockstep cancels the promotion and allows writes again. By default, there is no limit.' };
const BACK_LINK = { name: 'back', label: 'Name of the reverse link (optional)',
  hint: 'By default, Lockstep uses the only link in the opposite direction, or creates one with the same syncs.' };
const WAVE = { name: 'wave', label: 'Only this wave of topics (optional)',
  hint: 'Enter source topics or patterns, such as shop-*, payments. The link goes on for the others. By default, the whole link moves.' };
const SKIPPED = { name: 'skip', label: 'Topics to skip this once (optional)', hint: 'Use this for topics in conflict. No setting changes.' };

export const parseNames = (text = '') => text.split(',').map(name => name.trim()).filter(Boolean);
/** @param {string[]} names */
const skipFlag = names => names.length > 0 && ['--skip-topics', names.join(',')];

/** @param {Link} link */
export const addressOf = link => linkAt(link.destination_cluster, link.link_name);

/**
 * Returns the parts of a plan that all operations share.
 * @param {Link} link
 * @param {string} verb
 * @param {object} [body]
 */
function requests(link, verb, body) {
  const at = addressOf(link);
  const target = `${at.own}/operation:${verb}`;
  return {
    async dryRun() {
      /** @type {Operation} */
      const row = await request('POST', `${target}?validate_only=true`, body, PLAN_TIMEOUT_MS);
      if (row.operation.state !== 'REFUSED') return row;
      throw Object.assign(new Error('Nothing has changed. Resolve the problems below first.'), { details: outcomes(row) });
    },
    /** Places the write block of a failback or revert, and returns the final count. */
    async block() {
      /** @type {Operation} */
      const row = await request('POST', target, { ...body, block_only: true }, PLAN_TIMEOUT_MS);
      return row.deletions;
    },
    async run() {
      await request('POST', target, body, PLAN_TIMEOUT_MS);
      location.hash = at.page;
    },
  };
}

/** @param {Operation} row */
function afterwards({ operation, outcomes: groups, source_cluster: source, destination_cluster: destination }) {
  /** @param {string} outcome */
  const topicsWith = outcome => sum(groups.filter(group => group.outcome === outcome).map(group => group.topics.length));
  const [restored, emptied] = [topicsWith('RESTORED'), topicsWith('EMPTIED')];
  const deleted = [
    restored > 0 && `${count(restored, 'topic')}, to be copied again from ${destination}`,
    emptied > 0 && `All records in the diverged partitions of ${count(emptied, 'topic')}`,
  ].filter(Boolean);
  return facts([
    ['Clients then write to', destination],
    operation.wave && ['Other topics', `Still mirrored from ${source} to ${destination}`],
    ['Mirrored afterwards', operation.back_link ? `From ${destination} to ${source}, by the link ${operation.back_link}` : 'Nothing, until you fail back or revert'],
    operation.kind === 'FAILBACK' && [`Deleted on ${source}`, deleted.join('. ') || 'Nothing'],
  ]);
}

/** @param {Operation} row */
function unusualWarnings({ warnings, routine = [] }) {
  // Every dialog shows a lost majority as an obstacle.
  const lost = pollFleet().fresh?.lost_majority;
  return warnings.filter(text => !routine.includes(text) && !(lost && text.startsWith(lost.message)));
}
/** @param {Operation} row */
const routineWarnings = ({ warnings, routine = [] }) => warnings.filter(text => routine.includes(text));

/**
 * Shows a plan. The user can confirm it without scrolling, so the warnings come before the details.
 * @param {Operation} row
 * @param {unknown} effects
 */
const planView = (row, effects) => [notices('warn', [...unusualWarnings(row), ...routineWarnings(row)]), effects, topicGroups(row), totalLine(row)];

/** @param {Link} link */
export function failOverLink(link) {
  const at = addressOf(link);
  const { dryRun, run } = requests(link, 'failover');
  openDialog({
    title: `Fail over from ${sourceOf(link)} to ${at.cluster}`,
    plan: () => ({
      about: `The mirrors become ordinary topics on ${at.cluster}. Stop the clients before you change their address, or they can skip or double records.`,
      command: linkCommand('failover', at),
      destination: at.cluster,
      dryRun,
      /** @param {Operation} row */
      review(row) {
        // The loss stays current while the dialog is open.
        const { data: latest = row, error } = poll(`${at.own}/operation:failover`, ASSESS_EVERY_MS, dryRun);
        const protection = error ? null : latest.protection;
        const notes = [...protection?.notes ?? [], ...routineWarnings(latest)];
        return [error && noLongerPasses(error), notices('warn', unusualWarnings(latest)), assessment(protection && { ...protection, notes }, true),
          readiness(`${at.own}/doctor`, protection), topicGroups(latest)];
      },
      confirm: at.name,
      button: 'Fail over',
      run,
    }),
  });
}

/**
 * @param {Link} link
 * @param {Options} [values] The initial values of the form.
 */
export function promoteLink(link, values) {
  const [at, source] = [addressOf(link), sourceOf(link)];
  openDialog({
    title: `Move the clients from ${source} to ${at.cluster}`,
    values,
    /** @param {Options} options */
    fields: ({ blockWrites, reverse }) => [
      WAVE,
      { name: 'blockWrites', type: 'checkbox', label: `Block writes on ${source} first`,
        hint: `Otherwise the block waits until the topics are quiet. Sends fail until the producers restart on ${at.cluster}.` },
      blockWrites ? BLOCK_TIMEOUT : { name: 'staysOpen', type: 'checkbox', label: `Never block writes on ${source}`,
        hint: `Choose this if ${source} has no authorizer. A record that it accepts after the promotion is not copied.` },
      { name: 'reverse', type: 'checkbox', label: `Then mirror from ${at.cluster} to ${source}`, hint: 'The topics stay protected, and no record is copied again.' },
      ...(reverse ? [BACK_LINK] : []),
      SKIPPED,
    ],
    /** @param {Options} options */
    plan({ wave, blockWrites, staysOpen, blockSeconds, reverse, back, skip }) {
      const topics = wave ? parseNames(wave) : undefined;
      const skip_topics = parseNames(skip);
      const block_timeout_ms = blockWrites && blockSeconds ? Math.round(Number(blockSeconds) * 1_000) : undefined;
      const back_link = (reverse && back) || undefined;
      const block_writes = blockWrites || (staysOpen ? false : undefined);
      const { dryRun, run } = requests(link, 'promote', { topics, block_writes, block_timeout_ms, reverse, back_link, skip_topics });
      return {
        about: `${blockWrites ? `Lockstep blocks writes on ${source}.` : `Stop the producers on ${source} first.`} When all mirrors of ${topics ? 'the wave' : at.name} `
          + `and the synced groups have caught up, the mirrors become ordinary topics on ${at.cluster}. You then restart the clients there.`,
        command: linkCommand('promote', at, topics && ['--topics', topics.join(',')],
          block_writes !== undefined && (block_writes ? '--block-writes' : '--block-writes=false'), block_timeout_ms !== undefined && ['--block-timeout', `${blockSeconds}s`],
          reverse && '--reverse', back_link && ['--back-link', back_link], skipFlag(skip_topics)),
        destination: at.cluster,
        dryRun,
        /** @param {Operation} row */
        review(row) {
          // The plan stays current while the dialog is open.
          const { data: latest = row, error } = poll(`${at.own}/operation:promote`, ASSESS_EVERY_MS, dryRun);
          if (error) return [noLongerPasses(error), error.details];
          return [assessment(latest.protection), planView(latest, afterwards(latest))];
        },
        confirm: at.name,
        button: topics ? 'Promote wave' : 'Promote',
        run,
      };
    },
  });
}

/** @param {Link} link */
export function cancelLinkPromotion(link) {
  const { dryRun, run } = requests(link, 'promote', { cancel: true });
  openDialog({
    title: `Cancel the promotion of ${link.link_name}`,
    plan: () => ({
      about: `The mirrors that have not stopped continue, and their clients stay on ${sourceOf(link)}. Lockstep removes its write block from their source topics.`,
      command: linkCommand('promote', addressOf(link), '--cancel'),
      dryRun,
      review: outcomes,
      button: 'Cancel promotion',
      run,
    }),
  });
}

/** @param {Link} link */
export function failBackLink(link) {
  const [at, source] = [addressOf(link), sourceOf(link)];
  /** @typedef {{ row: Operation, consent: ReturnType<typeof deletionConsent> }} Preview */
  openDialog({
    title: `Fail back: make ${source} follow ${at.cluster}`,
    fields: () => [
      { name: 'blockWrites', type: 'checkbox', label: `Block writes on ${source} first`,
        hint: 'This blocks every topic at once. Otherwise Lockstep blocks only those that it deletes or empties.' },
      { name: 'skipHistory', type: 'checkbox', label: 'Skip the history of diverged partitions',
        hint: `Lockstep empties them on ${source}, and copies only newer records. Protection returns sooner, but only ${at.cluster} keeps the older records.` },
      BACK_LINK,
      SKIPPED,
      { name: 'revive', label: 'Deleted topics to bring back (optional)', hint: `A topic that was deleted on ${source} returns only if you name it here.` },
    ],
    /** @param {Options} options */
    plan({ blockWrites, skipHistory, back, skip, revive }) {
      const body = { block_writes: blockWrites || undefined, skip_history: skipHistory || undefined, back_link: back || undefined, skip_topics: parseNames(skip),
        revive_topics: parseNames(revive) };
      return {
        about: `The topics on ${source} become mirrors of those on ${at.cluster}. Clients on ${at.cluster} are not interrupted.`,
        /** @param {Preview} [preview] */
        command: preview => linkCommand('failback', at, blockWrites && '--block-writes', skipHistory && '--skip-history',
          back && ['--back-link', back], skipFlag(body.skip_topics), body.revive_topics.length > 0 && ['--revive-topics', body.revive_topics.join(',')],
          preview?.consent.isNeeded && (preview.consent.discards() ? '--discard' : ['--export', `only-on-${source}`])),
        async dryRun() {
          const { dryRun, block } = requests(link, 'failback', body);
          const row = await dryRun();
          return { row, consent: deletionConsent(at, source, row.deletions, { backLink: body.back_link, block: !!row.blocked_topics && block }) };
        },
        /** @param {Preview} preview */
        review: ({ row }) => planView(row, afterwards(row)),
        confirm: at.name,
        button: 'Fail back',
        /** @param {Preview} preview */
        run: ({ consent }) => requests(link, 'failback', { ...body, counted_offsets: consent.countedOffsets() }).run(),
      };
    },
  });
}

/** @param {Link} link */
export function revertLink(link) {
  const at = addressOf(link);
  const source = sourceOf(link);
  /** @typedef {{ row: Operation, consent: ReturnType<typeof deletionConsent> }} Preview */
  openDialog({
    title: `Revert: make ${at.cluster} follow ${source} again`,
    fields: () => [{ name: 'globs', label: 'Topics to revert (optional)', hint: 'Names or globs, separated by commas. By default, all stopped mirrors but those promoted in a wave or before the failover.' }, SKIPPED],
    /** @param {{ globs?: string, skip?: string }} options */
    plan({ globs, skip }) {
      const body = { topics: parseNames(globs), skip_topics: parseNames(skip) };
      return {
        about: `The stopped topics on ${at.cluster} become mirrors again. Use this only if production is on ${source}, and stop the clients on ${at.cluster} first.`,
        /** @param {Preview} [preview] */
        command: preview => linkCommand('revert', at, body.topics.length > 0 && ['--topics', body.topics.join(',')], skipFlag(body.skip_topics),
          preview?.consent.isNeeded && (preview.consent.discards() ? '--discard' : ['--export', `only-on-${at.cluster}`])),
        async dryRun() {
          const { dryRun, block } = requests(link, 'revert', body);
          const row = await dryRun();
          return { row, consent: deletionConsent(at, at.cluster, row.deletions, { block: !!row.blocked_topics && block }) };
        },
        /** @param {Preview} preview */
        review: ({ row }) => planView(row, facts([['Clients then write to', source]])),
        confirm: at.name,
        button: 'Revert',
        /** @param {Preview} preview */
        run: ({ consent }) => requests(link, 'revert', { ...body, counted_offsets: consent.countedOffsets() }).run(),
      };
    },
  });
}
