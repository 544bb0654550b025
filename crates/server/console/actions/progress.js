// Follows promotions, failovers and failbacks of chosen topics until they finish, and shows what each one waits for.

import { linkAt, path, poll } from '../api.js';
import { h } from '../ui/dom.js';
import { count, number, readable, sentence } from '../ui/format.js';
import { badge, muted, notice } from '../ui/widgets.js';

/** Each listed topic needs its own request. */
const LISTED_MAX = 5;
const EVERY_MS = 1_000;

/** A stopped topic has another health while it lacks ACLs, configs or offsets. */
const hasFinishedStop = topic => topic?.mirror_status === 'STOPPED' && topic.health === 'OFF';

/** Lists the rows of a response that have an error. */
export function refusals(rows, heading, frame = (...content) => notice('warn', content)) {
  const refused = rows.filter(row => row.error_code != null);
  return refused.length > 0 && frame(h('strong', `${heading}: ${count(refused.length, 'topic')}`),
    refused.slice(0, LISTED_MAX).map(row => h('p', `${row.mirror_topic_name}: ${readable(row.error_message)}`)),
    refused.length > LISTED_MAX && h('p', `And ${number(refused.length - LISTED_MAX)} more.`));
}

/** `rows` are the accepted rows of the action's response. A failback finishes when its new mirror runs. */
export function progress(at, rows) {
  if (rows.length === 0) return null;
  const links = new Map();
  const topicOf = (link, name) => {
    if (!links.has(link.own)) {
      const topics = poll(`${link.own}/topics`, EVERY_MS).data?.topics ?? [];
      links.set(link.own, new Map(topics.map(topic => [topic.mirror_topic_name, topic])));
    }
    return links.get(link.own).get(name);
  };
  const items = rows.map(({ mirror_topic_name: name, reversed_mirror }) => {
    if (!reversed_mirror) return { link: at, name, isDone: hasFinishedStop(topicOf(at, name)) };
    const [, , , , cluster, , link, , topic] = reversed_mirror.split('/');
    const back = linkAt(cluster, link);
    const status = topicOf(back, topic)?.mirror_status;
    return status && status !== 'STOPPED' ? { link: back, name: topic, isDone: /ACTIVE|PAUSED/.test(status) } : { link: at, name, isDone: false };
  });
  const done = items.filter(item => item.isDone).length;
  const reversing = rows.filter((row, index) => !items[index].isDone && hasFinishedStop(topicOf(at, row.mirror_topic_name))).length;
  return [
    reversing > 0 && h('p', h('strong', `Stopped on ${at.cluster}: ${count(reversing, 'topic')}. Clients need not wait for the reverse direction.`)),
    h('div.field', h('span', { role: 'status' }, `${number(done)} of ${number(items.length)} finished`), h('progress', { value: done, max: items.length })),
    h('ul.progress', items.toSorted((a, b) => a.isDone - b.isDone).slice(0, LISTED_MAX).map(progressRow)),
    items.length > LISTED_MAX && muted(`The link's page shows the other ${count(items.length - LISTED_MAX, 'topic')}.`),
    done < items.length && muted('The fleet continues if you close this dialog.'),
  ];
}

function progressRow({ link, name }) {
  const { fresh: mirror, error } = poll(link.kafka + path`/mirrors/${name}`, EVERY_MS);
  // The newest event says why a mirror is not stopping, such as a promotion that has been given up.
  const events = mirror && !mirror.waiting_for && !mirror.stop_result
    && poll(path`lockstep/v1/events?cluster=${link.cluster}&link=${link.name}&topic=${name}&page_size=1`, EVERY_MS).fresh;
  const text = mirror?.waiting_for ? `Waits for: ${mirror.waiting_for}`
    : error?.message ?? mirror?.stop_result?.summary ?? mirror?.health_reason ?? events?.data?.[0]?.cause_message ?? '';
  return h('li',
    h('div.title', h('strong', name), muted(`on ${link.cluster}`), mirror && badge(mirror.mirror_status)),
    h('p', sentence(text)),
    mirror?.mirror_state_transition_errors.map(({ error_message }) => notice('warn', sentence(error_message))));
}
