// @ts-check
// Sums up a dry run that the node has accepted. The node accepts one even if the fleet or the destination could not
// carry out the change, so the verdict also looks at those two.

import { getSlowly, path, poll, pollFleet } from '../api.js';
import { leaderOf } from '../stage.js';
import { h } from '../ui/dom.js';
import { sentence } from '../ui/format.js';
import { command, icon, notice, obstacle, spinner } from '../ui/widgets.js';

const PROBE_EVERY_MS = 5_000;

/** The first entry whose classes the review has gives the verdict, so it is never green above a warning. */
const VERDICTS = [
  { classes: ['obstacle'], tone: 'bad', symbol: 'warn', text: 'The dry run found obstacles.' },
  { classes: ['bad', 'warn', 'unknown'], tone: 'warn', symbol: 'warn', text: 'Dry run passed with warnings.' },
  { classes: ['working'], tone: 'plain', symbol: 'info', text: 'Dry run passed so far.' },
];
const PASSED = { tone: 'good', symbol: 'good', text: 'Dry run passed.' };

/** @typedef {{ props?: { class: string | null }, children?: Part[] }} Part An element or a text. */

/** @type {(part: Part) => string[]} */
const classesOf = ({ props, children = [] }) => [...props?.class?.split(' ') ?? [], ...children.flatMap(classesOf)];

/** @param {unknown[]} review All that the dialog shows of the dry run. */
export function verdict(review) {
  const shown = new Set(classesOf(h('div', review)));
  const { tone, symbol, text } = VERDICTS.find(({ classes }) => classes.some(name => shown.has(name))) ?? PASSED;
  return h(`p.verdict.${tone}`, { role: 'status' }, icon(symbol), h('strong', text), ' Nothing has changed yet.');
}

/** Says why this node accepts no change, if that is so. */
export function fleetObstacle() {
  const { fresh: fleet, error } = pollFleet();
  if (!fleet) return error && notice('warn', `The fleet could not be checked: ${error.message}`);
  const lost = fleet.lost_majority;
  if (lost && !fleet.stopped) return obstacle(h('strong', lost.message), h('p', lost.fix), command(lost.command));
  const problem = fleet.stopped ?? (leaderOf(fleet) ? null : 'this node reaches no Raft leader');
  return problem && obstacle(`${sentence(problem)}, so it accepts no change.`);
}

/** @param {string} name */
export function destinationObstacle(name) {
  const { fresh: cluster, error } = poll(path`lockstep/v1/clusters/${name}`, PROBE_EVERY_MS, getSlowly);
  if (error) return notice('warn', `The destination ${name} could not be checked: ${error.message}`);
  if (!cluster) return spinner(`Contacting ${name}. You need not wait for this.`);
  return cluster.state !== 'ACTIVE'
    && obstacle(h('strong', `This node cannot use the destination ${name}, which the change needs.`), h('p', sentence(cluster.state_message ?? '')));
}

/** @param {Error} error The error of a dry run that an open dialog has repeated. */
export const noLongerPasses = error => obstacle(`The dry run no longer passes. ${sentence(error.message)}`);
