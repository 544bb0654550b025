// Pauses, resumes, promotes, fails over, fails back and deletes chosen mirror topics.
//
// `at` holds the link's addresses, and the name of its `source`.

import { getSlowly, path, poll, request } from '../api.js';
import { h } from '../ui/dom.js';
import { commandLine, count } from '../ui/format.js';
import { readiness } from '../ui/readiness.js';
import { assessment, change, notice, notices, obstacle } from '../ui/widgets.js';
import { PLAN_TIMEOUT_MS, deletionConsent } from './deletions.js';
import { ASSESS_EVERY_MS, openDialog } from './dialog.js';
import { progress, refusals } from './progress.js';
import { noLongerPasses } from './verdict.js';

/** The node takes 1,000 topics in one request. Fewer keep a request well within its time limit. */
const TOPICS_PER_REQUEST = 500;
/** If an action covers all topics of a link and they are more than this, the command line has a pattern. */
const NAMED_MAX = 10;

const describe = names => (names.length === 1 ? names[0] : count(names.length, 'topic'));
const nameOf = row => row.mirror_topic_name;
const accepted = rows => rows.filter(row => row.error_code == null);

/** Returns a button for each action that fits any of these mirrors. An action gets only the mirrors that it fits. */
export function mirrorButtons(at, mirrors) {
  const offer = (label, action, statuses, style) => {
    const names = mirrors.filter(mirror => statuses.test(mirror.mirror_status)).map(nameOf);
    return names.length > 0 && change('operator', label, () => action(at, names), style);
  };
  const running = /^(ACTIVE|SOURCE_UNAVAILABLE|LINK_|PENDING_SYNCHRONIZE)/;
  const refused = mirrors.filter(mirror => mirror.mirror_status === 'STOPPED' && mirror.health === 'DEGRADED').map(nameOf);
  return [
    refused.length > 0 && change('operator', 'Finish the stop', () => finishStop(at, refused), 'primary'),
    offer('Pause', pause, running),
    offer('Resume', resume, /^(PAUSED|FAILED)$/),
    offer('Cancel promotion', cancelPromotion, /^PENDING_STOPPED$/),
    offer('Fail back', failBack, /^STOPPED$/, 'primary'),
    offer('Reverse', reverse, running),
    offer('Promote', promote, running),
    offer('Fail over', failOver, /^(?!STOPPED)/, 'danger'),
  ];
}

/**
 * Returns one row for each topic. If a later request fails, its topics and all remaining ones get rows with the error,
 * because the earlier ones have been applied.
 */
async function send(target, names, extra, timeout) {
  const rows = [];
  for (let from = 0; from < names.length; from += TOPICS_PER_REQUEST) {
    const some = names.slice(from, from + TOPICS_PER_REQUEST);
    try {
      rows.push(...(await request('POST', target, { mirror_topic_names: some, ...extra?.(some) }, timeout)).data);
    } catch (error) {
      if (from === 0) throw error;
      const error_message = `not confirmed, so check its status: ${error.message}`;
      return [...rows, ...names.slice(from).map(name => ({ mirror_topic_name: name, error_code: 0, error_message }))];
    }
  }
  return rows;
}

/** Plans an action on several topics. Only the topics that passed the dry run are changed. */
function planFor(at, names, { verb, route = verb, query = '', flags, askConsent, review, isFinal, isAssessed, ...rest }) {
  const target = isDryRun => `${at.kafka}/mirrors:${route}?validate_only=${isDryRun}${query}`;
  const isPattern = names.length > NAMED_MAX && names.length === at.topicCount;
  // A dry run takes any number of topics, and only one request for all of them gives their total loss.
  const assess = () => request('POST', target(true), isPattern ? { mirror_topic_name_pattern: '.*' } : { mirror_topic_names: names });
  return {
    ...rest,
    destination: verb !== 'pause' && !query.includes('&cancel=') && at.cluster,
    command: preview => commandLine('mirror', verb, isPattern ? ['--pattern', '.*'] : names, at.flags, flags,
      preview?.consent?.isNeeded && (preview.consent.discards() ? '--discard' : ['--export', `only-on-${at.source}.jsonl`])),
    confirm: isFinal && (names.length === 1 ? names[0] : at.name),
    async dryRun() {
      const preview = isAssessed ? await assess() : { data: await send(target(true), names) };
      if (accepted(preview.data).length === 0) throw new Error(preview.data[0].error_message);
      const rows = accepted(preview.data);
      async function block() {
        const blocked = await send(target(false), rows.map(nameOf), () => ({ block_only: true }), PLAN_TIMEOUT_MS);
        const refused = blocked.find(row => row.error_code != null);
        if (refused) throw new Error(refused.error_message);
        return blocked;
      }
      return { ...preview, consent: askConsent?.(rows, block) };
    },
    review(preview) {
      // The assessment stays current while the dialog is open.
      const latest = isAssessed && poll(target(true), ASSESS_EVERY_MS, assess);
      const protection = latest && !latest.error && (latest.data ?? preview).protection;
      const warnings = notices('warn', [...new Set(preview.data.flatMap(row => row.warnings ?? []))]);
      return [latest?.error && noLongerPasses(latest.error), refusals(preview.data, 'Will be left out', obstacle), warnings,
        isAssessed && assessment(protection, verb === 'failover'), review?.(protection)];
    },
    async run({ data: preview, consent }) {
      const history = preview.some(row => row.deletes_skipped_history) && { delete_skipped_history: true };
      const ends = consent?.logEnds();
      const logEnds = some => ends && { ...history, source_log_ends: Object.fromEntries(some.map(name => [name, ends[name]])) };
      const rows = await send(target(false), accepted(preview).map(nameOf), logEnds, consent && PLAN_TIMEOUT_MS);
      if (isFinal) return () => [refusals(rows, 'Refused'), progress(at, accepted(rows))];
      return accepted(rows).length < rows.length ? () => refusals(rows, 'Refused') : null;
    },
  };
}

function open(at, names, options) {
  openDialog({ title: `${options.button}: ${describe(names)}`, plan: () => planFor(at, names, options) });
}

const pause = (at, names) => open(at, names, { verb: 'pause', button: 'Pause', about: 'Mirroring stops, and later resumes from the same offsets.' });
export const resume = (at, names) => open(at, names, { verb: 'resume', button: 'Resume', about: 'Paused mirrors continue, and failed ones try again.' });
const cancelPromotion = (at, names) => open(at, names, {
  verb: 'promote', query: '&cancel=true', flags: '--cancel', button: 'Cancel promotion',
  about: 'A promotion that is still catching up ends, and mirroring continues.',
});

const finishStop = (at, names) => open(at, names, {
  verb: 'promote', button: 'Finish the stop',
  about: 'Lockstep tries the refused ACLs, configs and group offsets again. It keeps what has changed since the stop.',
});

export function promote(at, names) {
  open(at, names, {
    verb: 'promote', button: 'Promote', isFinal: true, isAssessed: true,
    about: `Each mirror catches up with its source, and then becomes an ordinary topic on ${at.cluster}. Stop the source's producers first.`,
  });
}

export function failOver(at, names) {
  open(at, names, {
    verb: 'failover', button: 'Fail over', isFinal: true, isAssessed: true,
    about: `Each mirror becomes an ordinary topic on ${at.cluster} at once, with the records that it has. The source need not be reachable. `
      + 'Stop the clients before you change their address, or they can skip or double records.',
    review: protection => readiness(`${at.own}/doctor${names.length === 1 ? path`?topic=${names[0]}` : ''}`, protection),
  });
}

const reversal = ({ source, cluster }) => ({
  verb: 'reverse-and-start', route: 'reverse-and-start-mirror', button: 'Reverse',
  about: `Each topic on ${source} keeps its records, and becomes a mirror of the topic on ${cluster}. `
    + `Stop its producers on ${source} first. Clients then write to ${cluster}.`,
});

const asDeletion = row => ({ ...row, offsets: row.messages_truncated, partitions: row.source_partitions });
const restore = (at, back) => ({
  verb: 'truncate-and-restore', button: 'Delete and restore',
  about: `Each topic is deleted on ${at.source}, and then mirrored again from ${at.cluster}. Clients keep writing to ${at.cluster}.`,
  askConsent: (rows, block) => deletionConsent(at, at.source, rows.map(asDeletion),
    { backLink: back, block: rows.some(row => row.blocks_writes) && (async () => (await block()).map(asDeletion)) }),
});

function changeDirection(at, names, title, fields) {
  openDialog({
    title: `${title} ${describe(names)}`,
    fields: () => [...fields, { name: 'back', label: `Link from ${at.cluster} to ${at.source} (optional)`,
      hint: 'Name it if there are several. It must exist, because only an operation on the whole link creates it.' }],
    plan: ({ method, back }) => planFor(at, names, {
      ...(method === 'truncate-and-restore' ? restore(at, back) : reversal(at)),
      isFinal: true,
      query: back ? path`&back_link=${back}` : '',
      flags: back && ['--back-link', back],
    }),
  });
}

const reverse = (at, names) => changeDirection(at, names, 'Reverse', []);
const failBack = (at, names) => changeDirection(at, names, 'Fail back', [{
  name: 'method', label: 'Method', hint: 'A topic that has records which were never mirrored cannot be reversed.',
  options: [['', `Reverse: keep the topic on ${at.source}`], ['truncate-and-restore', `Restore: delete the topic on ${at.source} and copy it again`]],
}]);

const DIVERGED = ['FOREIGN_WRITE', 'UNEXPECTED_TRUNCATION', 'DESTINATION_LOG_DIVERGED'];
export const hasDiverged = mirror => DIVERGED.includes(mirror.mirror_topic_error) && !mirror.set_up_failed;
export const hasLostSource = mirror => mirror.mirror_topic_error.startsWith('SOURCE_TOPIC_') && !mirror.set_up_failed;

/** Returns the part of each failed partition that `lockstep mirror export` would save. */
async function strayRanges(at, { mirror_topic_name: name, mirror_lags: rows }) {
  const ranges = [];
  for (const { partition } of rows.filter(row => row.state === 'FAILED')) {
    const page = await getSlowly(at.own + path`/mirrors/${name}/divergent-records?destination=true&partition=${partition}&offset=0`);
    const start = page.records[0]?.offset ?? page.next_offset;
    ranges.push({ partition, log_start_offset: start, mirrored_start_offset: start, mirrored_end_offset: start, log_end_offset: page.end_offset });
  }
  return ranges;
}

export function deleteMirror(at, name, withTopic = false) {
  openDialog({
    title: `Delete the mirror ${name}`,
    values: { deletesTopic: withTopic },
    fields: () => [{ name: 'deletesTopic', type: 'checkbox', label: `Also delete the topic and all its records on ${at.cluster}`,
      hint: 'Without this, the topic stays as it is.' }],
    plan({ deletesTopic = false }) {
      const remove = isDryRun => request('DELETE', at.kafka + path`/mirrors/${name}?delete_topic=${deletesTopic}&validate_only=${isDryRun}`);
      return {
        about: `Mirroring ends. The topic ${name} ${deletesTopic ? 'and all its records are deleted' : 'stays'} on ${at.cluster}.`,
        command: preview => [
          preview?.consent?.isNeeded && !preview.consent.discards() && commandLine('mirror', 'export', name, at.flags, '--file', `only-on-${at.cluster}.jsonl`),
          commandLine('mirror', 'delete', name, at.flags, deletesTopic && '--delete-topic'),
        ].filter(Boolean).join(' &&\n'),
        destination: deletesTopic && at.cluster,
        async dryRun() {
          const mirror = await remove(true);
          const partitions = deletesTopic && (hasDiverged(mirror) || hasLostSource(mirror)) && await strayRanges(at, mirror);
          return { ...mirror, partitions, consent: partitions ? deletionConsent(at, at.cluster, [{ mirror_topic_name: name, partitions }]) : undefined };
        },
        review: mirror => notices('warn', mirror.warnings),
        confirm: name,
        button: deletesTopic ? 'Delete mirror and topic' : 'Delete mirror',
        async run({ partitions }) {
          const ends = ranges => ranges.map(range => range.log_end_offset).join();
          if (partitions && ends(await strayRanges(at, await remove(true))) !== ends(partitions)) {
            throw Object.assign(new Error('Nothing was deleted, because the topic has grown. Stop its producers, and repeat the dry run.'), { status: 409 });
          }
          const { error_message } = await remove(false);
          if (error_message) return () => notice('warn', h('strong', 'The mirror is deleted, with a problem.'), h('p', error_message));
          location.hash = at.page;
          return null;
        },
      };
    },
  });
}
