// @ts-check
// Empties the failed partitions of a mirror, after the user has downloaded or discarded the records that differ.

/** @import { LinkAddress } from '../types.js' */
import { path, request } from '../api.js';
import { commandLine, number } from '../ui/format.js';
import { notice, notices, obstacle } from '../ui/widgets.js';
import { deletionConsent } from './deletions.js';
import { openDialog } from './dialog.js';

/**
 * @typedef {{ partition: number, log_start_offset: number, diverged_offset: number, log_end_offset: number,
 *   source_end_offset: number, is_emptied: boolean }} Partition
 * @typedef {{ partitions: Partition[], consent: ReturnType<typeof deletionConsent> }} Preview
 */

/** @param {Partition} row */
const isReady = row => row.source_end_offset >= row.log_end_offset;
/** @param {Partition} row */
const waits = row => `Partition ${row.partition} stays as it is until its source has reached offset ${number(row.log_end_offset)}. Repeat the repair then.`;

/**
 * @param {LinkAddress} at
 * @param {string} name
 */
export function repairMirror(at, name) {
  const target = at.own + path`/mirrors/${name}/partitions:repair`;
  openDialog({
    title: `Repair ${name}`,
    plan: () => ({
      about: `Lockstep empties the failed partitions on ${at.cluster}, and mirrors from their ends. Stop any producer of the mirror first.`,
      /** @param {Preview} [preview] */
      command: preview => commandLine('mirror', 'repair', name, at.flags,
        preview?.consent.discards() ? '--discard' : ['--export', `only-on-${at.cluster}.jsonl`]),
      async dryRun() {
        /** @type {{ partitions: Partition[] }} */
        const { partitions } = await request('POST', `${target}?validate_only=true`, {});
        const ready = partitions.filter(isReady).map(row => ({ ...row, mirrored_start_offset: row.log_start_offset, mirrored_end_offset: row.diverged_offset }));
        if (ready.length === 0) throw new Error(partitions.map(waits).join('\n'));
        return { partitions, consent: deletionConsent(at, at.cluster, [{ mirror_topic_name: name, partitions: ready }]) };
      },
      /** @param {Preview} preview */
      review: ({ partitions }) => partitions.map(row => (isReady(row)
        ? notice('warn', `After a failover, partition ${row.partition} will lack all offsets below ${number(row.log_end_offset)}.`) : obstacle(waits(row)))),
      confirm: name,
      button: 'Repair',
      /** @param {Preview} preview */
      async run(preview) {
        /** @type {{ partitions: Partition[] }} */
        const { partitions } = await request('POST', target, { log_end_offsets: preview.partitions.map(row => row.log_end_offset) });
        const open = partitions.filter(row => !row.is_emptied);
        /** @param {Partition} row */
        const remark = row => (isReady(row) ? `The deletion in partition ${row.partition} is ordered, and has not happened yet.` : waits(row));
        return open.length > 0 ? () => notices('warn', open.map(remark)) : null;
      },
    }),
  });
}
