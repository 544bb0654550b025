// @ts-check
// The doctor's forecast of whether a failover can run.

/** @import { Protection, Risk } from '../types.js' */
import { explain, getSlowly, poll } from '../api.js';
import { h } from './dom.js';
import { sentence, tone, words } from './format.js';
import { notice, obstacle, spinner } from './widgets.js';

/**
 * A check makes every node contact the brokers, so it runs once and then only on request.
 * @param {string} target
 */
export const pollDoctor = target => poll(target, Infinity, getSlowly);

/**
 * @param {{ readiness: string, obstacles: string[], remarks: string[] }} failover
 * @param {Risk[]} shown The risks that the page lists already.
 */
export function forecast({ readiness: state, obstacles, remarks }, shown = []) {
  const texts = [...obstacles, ...remarks.filter(text => !shown.some(risk => risk.message === text))];
  const content = [h('strong', explain('readiness', state)?.meaning ?? words(state)), texts.map(text => h('p', `${sentence(text)}.`))];
  return state === 'BLOCKED' ? obstacle(content) : notice(state === 'READY' ? 'plain' : tone(state), content);
}

/**
 * The forecast in the dialog of a failover. The check can take long during an outage, so the failover does not wait for it.
 * @param {string} target
 * @param {Protection | null} [protection]
 */
export function readiness(target, protection) {
  const { data, error } = pollDoctor(target);
  if (data) return data.failover && forecast(data.failover, protection?.risks);
  return error ? notice('warn', `The link could not be checked: ${error.message}`) : spinner('Checking the link. You need not wait for this.');
}
