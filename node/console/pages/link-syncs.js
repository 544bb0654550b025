// A link's tabs for its groups, ACLs, tasks, write limits and settings.

import { changeSettings } from '../actions/links.js';
import { getSlowly, poll } from '../api.js';
import { h } from '../ui/dom.js';
import { count, number, rate, sentence, words } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, change, empty, facts, loaded, muted, notices } from '../ui/widgets.js';
import { doctorReport } from './doctor.js';

const TASKS = {
  ConsumerOffsetSync: 'Consumer offsets',
  AclSync: 'ACLs',
  AutoCreateMirror: 'Automatic mirrors',
  TopicConfigsSync: 'Topic configs',
  LogStartSync: 'Log start offsets',
};
const LIMITS = { cap: "The link's limit", clients: "The destination's clients", quota: 'A quota at the destination' };

const pollConfigs = at => poll(`${at.kafka}/configs`, 10_000);
const findTask = (link, name) => link.tasks.find(task => task.task_name === name);

/** Shows the link's settings whose names match. */
function settings(at, pattern, ...first) {
  const row = config => [config.name, config.value ? h('code', config.value) : muted('Not set')];
  return loaded(pollConfigs(at), ({ data }) => facts([...first, ...data.filter(config => pattern.test(config.name)).map(row)]));
}

function taskState(at, task, pattern) {
  return h('div.padded.stack', settings(at, pattern, ['State', badge(task.state)]),
    notices('bad', task.errors.map(error => error.error_message)), notices('busy', task.remarks));
}

const turnOn = (at, title, text) =>
  empty(title, text, change('operator', 'Change settings', () => changeSettings(at)));

export function groupsTab(at, link) {
  const task = findTask(link, 'ConsumerOffsetSync');
  if (task.state === 'NOT_CONFIGURED') {
    return turnOn(at, 'Consumer offsets are not synced',
      'After a failover, consumers would start at their auto.offset.reset. Set consumer.offset.sync.enable and consumer.offset.group.filters.');
  }
  const differences = report => [
    report.errors.length > 0 && h('div.padded.stack', notices('bad', report.errors)),
    report.out_of_step.length > 0 ? offsetTable(report) : report.errors.length === 0
      && empty('No offset differs', `Compared ${count(report.consumer_groups, 'group')} with offsets in this link's mirror topics.`),
  ];
  return [taskState(at, task, /^consumer\./), loaded(poll(`${at.own}/consumer-offsets`, 10_000, getSlowly), differences)];
}

function offsetTable({ consumer_groups, out_of_step, more_out_of_step }) {
  return table('offsets that differ', {
    rows: out_of_step,
    search: row => `${row.consumer_group_id} ${row.mirror_topic_name}`,
    tools: muted(`Offsets that differ: ${number(out_of_step.length + more_out_of_step)}, among ${count(consumer_groups, 'synced group')}`),
    columns: [
      { title: 'Group', style: 'main', cell: row => row.consumer_group_id, sort: row => row.consumer_group_id },
      { title: 'Topic', cell: row => row.mirror_topic_name, sort: row => row.mirror_topic_name },
      { title: 'Partition', style: 'number', cell: row => row.partition },
      { title: 'At the source', style: 'number', cell: row => (row.source_offset < 0 ? muted('none') : number(row.source_offset)) },
      { title: 'At the destination', style: 'number', cell: row => (row.destination_offset == null ? muted('none') : number(row.destination_offset)) },
      { title: 'State', cell: row => badge(row.state), sort: row => row.state },
    ],
  });
}

export function aclsTab(at, link) {
  const task = findTask(link, 'AclSync');
  return task.state === 'NOT_CONFIGURED'
    ? turnOn(at, 'ACL sync is off', 'After a failover, clients need their own ACLs at the destination. Set acl.sync.enable and acl.filters to copy them.')
    : [taskState(at, task, /^acl\./), doctorReport(`${at.own}/doctor`, 'acls')];
}

export function tasksTab(at, link) {
  const messages = task => [...task.errors.map(error => `${words(error.error_code)}: ${error.error_message}`), ...(task.remarks ?? [])];
  return table('tasks', {
    rows: link.tasks,
    columns: [
      { title: 'Task', style: 'main', cell: task => TASKS[task.task_name] ?? task.task_name },
      { title: 'State', cell: task => badge(task.state) },
      { title: 'Errors and remarks', style: 'text', cell: task => (messages(task).length > 0 ? messages(task).map(text => h('p', sentence(text))) : muted('None')) },
    ],
  });
}

export function throttlingTab(at, link, topics) {
  const limit = ({ throttled_by }) => (throttled_by ? badge('THROTTLED', LIMITS[throttled_by] ?? throttled_by) : badge('OK', 'Not throttled'));
  const budget = ({ budget_bytes_per_second: bytes }) => (bytes == null ? muted('Unlimited') : rate(bytes));
  return [h('div.padded', settings(at, /^(throttle|throughput)\./)), loaded(topics, ({ throttles }) => table('write limits', {
    rows: throttles.toSorted((a, b) => a.node.localeCompare(b.node)),
    columns: [
      { title: 'Node', style: 'main', cell: row => row.node },
      { title: 'Held back by', cell: limit },
      { title: 'Budget for the destination', style: 'number', cell: budget },
    ],
  }))];
}

export function settingsTab(at) {
  const isDefault = config => config.source === 'DEFAULT_CONFIG';
  return loaded(pollConfigs(at), ({ data }) => table('settings', {
    rows: data.toSorted((a, b) => isDefault(a) - isDefault(b)),
    search: config => config.name,
    tools: change('operator', 'Change settings', () => changeSettings(at)),
    columns: [
      { title: 'Setting', style: 'main', cell: config => config.name, sort: config => config.name },
      { title: 'Value', style: 'text', cell: config => (config.value ? h('code', config.value) : muted('Not set')) },
      { title: 'Origin', cell: config => (isDefault(config) ? muted('Default') : 'Set') },
    ],
  }));
}
