// @ts-check
// Makes the user download or discard the records that only one cluster holds, before a failback or revert deletes them.

/** @import { Deletion, DivergentPartition, LinkAddress } from '../types.js' */
import { getSlowly, path, request } from '../api.js';
import { h, update } from '../ui/dom.js';
import { count, number, sentence, sum } from '../ui/format.js';
import { nameList } from '../ui/operation.js';
import { notice, spinner } from '../ui/widgets.js';

/** The node compares every topic for a failback, and gives up after nine minutes. */
export const PLAN_TIMEOUT_MS = 600_000;
/** The browser holds the whole file before it saves it. */
const EXPORT_MEGABYTES_MAX = 256;
/** The browser has this long to start saving the file. */
const URL_LIFETIME_MS = 60_000;
const USE_THE_CLI = 'Export the records with the dialog\'s command instead.';

/**
 * Returns the offset ranges that a source partition has before and after the part that was mirrored.
 * @param {DivergentPartition} partition
 */
function onlyAtSource({ partition, log_start_offset: start, log_end_offset: end, mirrored_start_offset, mirrored_end_offset }) {
  const before = Math.min(Math.max(mirrored_start_offset, start), Math.max(end, start));
  const ranges = [{ partition, start, end: before }, { partition, start: Math.max(mirrored_end_offset, before), end }];
  return ranges.filter(range => range.start < range.end);
}

/**
 * The node counts the offsets of a failback, a revert, a restore and a rescue. For a failed mirror, it only gives the ranges.
 * @type {(topic: Deletion) => number}
 */
const offsetCount = topic => topic.offsets ?? sum(topic.partitions.flatMap(onlyAtSource).map(({ start, end }) => end - start));

/**
 * Yields the lines of the command line's export format, one response at a time.
 * @param {LinkAddress} at
 * @param {Deletion[]} deletions
 * @param {string} [backLink]
 */
async function* readLines(at, deletions, backLink, isRevert = false) {
  const ranges = deletions.flatMap(({ mirror_topic_name: topic, partitions }) => partitions.flatMap(onlyAtSource).map(range => ({ topic, ...range })));
  for (const { topic, partition, start, end } of ranges) {
    const target = at.own + path`/mirrors/${topic}/divergent-records?partition=${partition}` + (backLink ? path`&back_link=${backLink}` : '')
      + (isRevert ? '&destination=true' : '');
    for (let next = start; next < end; ) {
      /** @type {{ records: { offset: number, timestamp_ms: number }[], next_offset: number }} */
      const page = await getSlowly(`${target}&offset=${next}`);
      if (page.next_offset <= next) throw new Error(`Partition ${partition} of ${topic} now ends at offset ${next}. Go back, and review again.`);
      const records = page.records.filter(record => record.offset < end);
      if (!records.every(record => Number.isSafeInteger(record.timestamp_ms))) {
        throw new Error(`A timestamp in ${topic} is too large for a browser. ${USE_THE_CLI}`);
      }
      yield records.map(record => `${JSON.stringify({ topic, ...record })}\n`);
      next = page.next_offset;
    }
  }
}

/**
 * @param {string} name
 * @param {Blob[]} parts
 */
function save(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: 'application/jsonl' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
}

/**
 * Returns the user's consent to the deletions of one dry run. It covers only the records that this dry run has counted,
 * or that a download has counted again behind the write block.
 * @param {LinkAddress} at
 * @param {string} cluster The cluster that loses the records.
 * @param {Deletion[]} deletions
 * @param {{ backLink?: string, block?: false | (() => Promise<Deletion[]>) }} [options] `block` places the write block, if
 *   the plan has one, and returns the final count.
 */
export function deletionConsent(at, cluster, deletions, { backLink, block } = {}) {
  const isRevert = cluster === at.cluster;
  let total = sum(deletions.map(offsetCount));
  /** @type {Promise<unknown> | null} */
  let blocking = null;
  const file = `${at.name}-only-on-${cluster}.jsonl`;
  const state = { isReading: false, isDownloaded: false, isTicked: false, records: 0, error: '' };

  /** @param {{ currentTarget: Element }} event */
  async function download({ currentTarget }) {
    const review = currentTarget.closest('.consent');
    update(state, { isReading: true, isDownloaded: false, isTicked: false, records: 0, error: '' });
    try {
      if (block) {
        const counting = block();
        blocking = counting;
        deletions = await counting;
        total = sum(deletions.map(offsetCount));
      }
      const parts = [];
      let bytes = 0;
      for await (const lines of readLines(at, deletions, backLink, isRevert)) {
        if (!review?.isConnected) return;
        const part = new Blob(lines);
        bytes += part.size;
        if (bytes > EXPORT_MEGABYTES_MAX * 1e6) throw new Error(`The records exceed ${EXPORT_MEGABYTES_MAX} MB. ${USE_THE_CLI}`);
        parts.push(part);
        update(state, { records: state.records + lines.length });
      }
      save(file, parts);
      update(state, { isReading: false, isDownloaded: true });
    } catch (error) {
      update(state, { isReading: false, error: error instanceof Error ? error.message : String(error) });
      await release();
    }
  }

  /** Lifts the write block of a download, because the deletion does not follow. */
  async function release() {
    if (!blocking) return;
    const placed = blocking;
    blocking = null;
    await Promise.allSettled([placed]);
    const verb = isRevert ? 'revert' : 'failback';
    try {
      await request('POST', `${at.own}/operation:${verb}`, { cancel: true });
    } catch (error) {
      // The dialog may be closed already.
      alert(`Writes on ${cluster} may still be blocked. ${sentence(error instanceof Error ? error.message : String(error))} `
        + `Run: lockstep link ${verb} ${at.name} --cluster ${at.cluster} --cancel`);
    }
  }

  function choice() {
    // A page cannot see whether the browser has saved a download, so the user confirms it.
    const [name, label] = state.isDownloaded
      ? ['saved', `I have checked that ${file} is saved. It holds ${count(state.records, 'record')}.`]
      : ['discard', 'Discard these records without a copy'];
    const onchange = () => update(state, { isTicked: !state.isTicked });
    return [
      h('button', { type: 'button', onclick: download }, 'Download the records'),
      block && h('small', `The download first blocks writes to these topics on ${cluster}. Leaving this dialog lifts that block.`),
      h('label.check', h('input', { type: 'checkbox', name, checked: state.isTicked, onchange }), label),
    ];
  }

  return {
    isNeeded: total > 0,
    release,
    isGiven: () => total === 0 || state.isTicked,
    discards: () => state.isTicked && !state.isDownloaded,
    /** The node refuses the deletion if a log no longer ends here. */
    logEnds: () => Object.fromEntries(deletions.map(topic => [topic.mirror_topic_name, topic.partitions.map(row => row.log_end_offset)])),
    /** The node refuses the failback of a link if it would delete other offsets than these. */
    countedOffsets: () => Object.fromEntries(deletions.map(topic => [topic.mirror_topic_name,
      topic.partitions.map(row => [row.log_start_offset, row.mirrored_start_offset, row.mirrored_end_offset, row.log_end_offset])])),
    view: () => notice('bad',
      h('strong', `This deletes up to ${count(total, 'record')} that only ${cluster} has.`),
      nameList(deletions.map(topic => `${(!isRevert && topic.source_topic_name) || topic.mirror_topic_name} (${number(offsetCount(topic))})`)),
      state.error && h('p', h('strong', 'Nothing was downloaded. '), sentence(state.error)),
      state.isReading ? spinner(`Read ${count(state.records, 'record')}…`) : choice()),
  };
}
