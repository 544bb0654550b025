// @ts-check
// Shows the plan, the progress or the result of an operation on a whole link. The node writes the messages.

/** @import { Operation } from '../types.js' */
import { h } from './dom.js';
import { count, number, readable, sentence, words } from './format.js';
import { badge, notices } from './widgets.js';

const NAMED_MAX = 8;

/**
 * Lists names. A long list opens on request.
 * @param {string[]} names
 */
export function nameList(names) {
  if (names.length <= NAMED_MAX) return h('p.names', names.join(', '));
  return h('details.names',
    h('summary', `${names.slice(0, NAMED_MAX).join(', ')} and ${number(names.length - NAMED_MAX)} more`),
    h('p', names.slice(NAMED_MAX).join(', ')));
}

/**
 * @param {Operation} row
 * @param {string} outcome
 */
function outcomeLabel({ operation }, outcome) {
  if (!['PLANNED', 'REFUSED'].includes(operation.state) || outcome === 'CONFLICT') return words(outcome);
  return outcome === 'FAILED' ? 'Would fail' : `Would be ${outcome.toLowerCase()}`;
}

/** @param {Operation} row */
export const topicGroups = row => row.outcomes.length > 0 && h('ul.outcomes', row.outcomes.map(({ outcome, message, topics }) =>
  h('li', h('div', badge(outcome, outcomeLabel(row, outcome))), h('div', h('p', h('strong', `${count(topics.length, 'topic')}: `), readable(message)), nameList(topics)))));

/** @param {Operation} row */
export const totalLine = row => h('p', h('strong', sentence(row.total)));

/** @param {Operation} row */
export const outcomes = row => [topicGroups(row), notices('warn', row.warnings), totalLine(row)];

/** @param {Operation} row */
export function progressBar({ operation, topics_total: total, topics_pending: pending, waiting_for, stop_notice }) {
  return operation.state === 'RUNNING' && h('div.field',
    h('span', { role: 'status' }, `${number(total - pending)} of ${number(total)} finished`),
    h('progress', { value: total - pending, max: total, 'aria-label': 'Finished topics' }),
    stop_notice && h('p', h('strong', readable(stop_notice))),
    waiting_for && h('p', `Waits for: ${readable(waiting_for)}`));
}
