// @ts-check
// Shows a remark once for all topics that share it.

import { h } from './dom.js';
import { count, readable, sentence } from './format.js';
import { nameList } from './operation.js';

/** More shared lines would push the table off the screen. The rarer remarks stay in their rows. */
const LINES_MAX = 5;

/**
 * Takes the remarks of each topic. Returns the lines of the shared ones, and a function that gives a topic's others.
 * @param {Map<string, string[]>} remarks
 */
export function shareRemarks(remarks) {
  /** @type {Map<string, Set<string>>} */
  const topicsOf = new Map();
  for (const [topic, texts] of remarks) {
    for (const text of texts) topicsOf.set(text, (topicsOf.get(text) ?? new Set()).add(topic));
  }
  /** @type {Map<string, { topics: string[], texts: string[] }>} */
  const groups = new Map();
  for (const [text, names] of topicsOf) {
    const topics = [...names];
    const key = topics.join();
    if (topics.length > 1) groups.set(key, { topics, texts: [...groups.get(key)?.texts ?? [], text] });
  }
  const largest = [...groups.values()].sort((a, b) => b.topics.length - a.topics.length).slice(0, LINES_MAX);
  const shared = new Set(largest.flatMap(group => group.texts));
  const lines = largest.map(({ topics, texts }) => h('div',
    h('p', h('strong', `Each of ${count(topics.length, 'topic')}: `), readable(texts.join('; '))),
    topics.length < remarks.size && nameList(topics)));
  /** @param {string} topic */
  const own = topic => sentence((remarks.get(topic) ?? []).filter(text => !shared.has(text)).join('; '));
  return { lines: lines.length > 0 && h('div.padded.stack.remarks', lines), own };
}
