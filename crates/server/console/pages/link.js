// A link: what a failover would lose, its latest operation, an hour of charts, and tabs for the details.

import { fixesOf } from '../actions/advice.js';
import { createMirror } from '../actions/create.js';
import { deleteLink, setLinkPaused } from '../actions/links.js';
import { rescueCard } from '../actions/rescue.js';
import { linkAt, poll } from '../api.js';
import { awaitsMirrors, runningCount, sourceOf, successorOf } from '../stage.js';
import { chart } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { compact, count, dateTime, duration, rate, readable, sentence } from '../ui/format.js';
import { card, change, loaded, lossSentence, pageHeader, problemNotices } from '../ui/widgets.js';
import { doctorReport } from './doctor.js';
import { eventTable } from './events.js';
import { besideChecklist, checklist } from './link-checklist.js';
import { tabMarks } from './link-marks.js';
import { operationButtons, operationCard } from './link-operation.js';
import { schemasTab } from './link-schemas.js';
import { aclsTab, groupsTab, settingsTab, tasksTab, throttlingTab } from './link-syncs.js';
import { topicsTab, unmirroredTab } from './link-topics.js';
import { direction, linkBadge } from './overview.js';

const HOUR_MS = 3_600_000;
const TABS = [
  ['topics', 'Topics', topicsTab],
  ['unmirrored', 'Not mirrored', unmirroredTab],
  ['groups', 'Groups', groupsTab],
  ['acls', 'ACLs', aclsTab],
  ['schemas', 'Schemas', schemasTab],
  ['tasks', 'Tasks', tasksTab],
  ['throttling', 'Throttling', throttlingTab],
  ['events', 'Events', at => eventTable({ cluster: at.cluster, link: at.name })],
  ['doctor', 'Doctor', at => doctorReport(`${at.own}/doctor`)],
  ['settings', 'Settings', settingsTab],
];

/** Each tab gets the link's addresses, the link, and the poll of its topics. */
export function linkPage(at, tab = 'topics') {
  const [link, topics, history] = [poll(`${at.kafka}?include_tasks=true`, 3_000), poll(`${at.own}/topics`), poll(`${at.own}/history`, 5_000)];
  const [current, , view] = TABS.find(([name]) => name === tab) ?? TABS[0];
  const described = { ...at, source: link.data && sourceOf(link.data), topicCount: topics.data?.topics.length };
  const successor = link.data && pollSuccessor(link.data);
  const isPaused = link.data?.link_state === 'PAUSED';
  const header = pageHeader({
    trail: [['Overview', '#/']],
    title: at.name,
    status: link.fresh && linkBadge(link.fresh),
    subtitle: link.data && [direction(link.data), ` · ${count(link.data.topic_names.length, 'topic')}`],
    actions: link.data && [
      change('operator', isPaused ? 'Resume link' : 'Pause link', () => setLinkPaused(at, !isPaused)),
      change('operator', 'Delete link', () => deleteLink(at)),
      change('operator', 'Mirror a topic', () => createMirror(at), link.data.auto_create_ended ? '' : 'primary'),
    ],
  });
  const tabs = TABS.filter(([name]) => name !== 'schemas' || name === current || link.data?.protection.schemas);
  const tabLink = ([name, label]) => h('a', { href: `${at.page}/${name}`, 'aria-current': name === current && 'page' }, label, tabMarks(name, link.data));
  return [header, loaded(link, row => [
    h('section.card.recovery', headline(link.fresh), h('div.buttons', operationButtons(row, successor)), checklist(link.fresh?.protection),
      lastSwitch(row.last_switch)),
    copyCard(link.fresh?.copy_progress),
    operationCard(row),
    rescueCard(row),
    h('div.stack', problemNotices(besideChecklist(row), fixesOf(row))),
    loaded(history, data => charts(data, row)),
    card(null, [h('nav.tabs', { 'aria-label': 'Parts of the link' }, tabs.map(tabLink)), h('div', { key: current }, view(described, { ...row, successor }, topics))]),
  ])];
}

/** The node's sentence would ask the user to add a mirror, although the link does that itself. */
const headline = link =>
  (link && awaitsMirrors(link) ? h('span.loss', h('strong', 'The link is looking for topics to mirror')) : lossSentence(link?.protection));

const lastSwitch = event => event && h('p.last-switch', h('strong', 'Last switch: '), `${dateTime(event.time_ms)}. ${sentence(event.cause_message ?? '')}.`);

function copyCard(progress) {
  return progress?.running && card('Copy', h('div.field.padded',
    h('span', `${progress.percent}%: ${readable(progress.summary)}`),
    h('progress', { value: progress.percent, max: 100, 'aria-label': 'Finished share of the copy' })));
}

function pollSuccessor(link) {
  const back = link.operation?.state === 'DONE' && link.operation.back_link && poll(linkAt(sourceOf(link), link.operation.back_link).kafka, 3_000).data;
  return successorOf(link, back ? [back] : []);
}

function charts({ samples, interval_ms }, link) {
  const absence = runningCount(link) === 0 && 'no mirror runs';
  const span = samples.length > 0 ? samples.at(-1).time_ms - samples[0].time_ms : 0;
  const period = span < HOUR_MS - 3 * interval_ms
    ? `The last ${duration(span)}. This node has watched the link for less than an hour.`
    : 'The last hour.';
  return h('div',
    h('div.charts',
      chart({ title: 'Throughput', samples, field: 'bytes_per_second', format: rate, floor: 1_000 }),
      chart({ title: 'Lag in records', samples, field: 'lag', format: compact, floor: 10, absence }),
      chart({ title: 'Lag in time', samples, field: 'lag_ms', format: duration, floor: 2_000, absence })),
    h('p.caption', `${period} An amber band marks a time without figures.`));
}
