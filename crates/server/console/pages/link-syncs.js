// A link's tabs for its groups, ACLs, tasks, write limits and settings.

import { changeSettings } from '../actions/links.js';
import { getSlowly, poll, pollConfigs } from '../api.js';
import { ACL_FILTERS, GROUP_FILTERS } from '../filters.js';
import { runningCount, stoppedCount } from '../stage.js';
import { h } from '../ui/dom.js';
import { count, number, rate, sentence, words } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, change, codeBadge, empty, facts, loaded, muted, notices } from '../ui/widgets.js';
import { doctorReport } from './doctor.js';
import { filterSection } from './link-filters.js';

const TASKS = {
  ConsistentCut: 'Consistent cut',
  ConsumerOffsetSync: 'Consumer offsets',
  AclSync: 'ACLs',
  SchemaSync: 'Schemas',
  AutoCreateMirror: 'Automatic mirrors',
  TopicConfigsSync: 'Topic configs',
  LogStartSync: 'Log start offsets',
};
const LIMITS = { cap: "The link's limit", clients: "The destination's clients", source_clients: "The source's clients", quota: 'A quota at the destination' };
const POSITION_COLUMNS = [
  { title: 'Group', style: 'main', cell: row => row.consumer_group_id, sort: row => row.consumer_group_id },
  { title: 'Topic', cell: row => row.mirror_topic_name, sort: row => row.mirror_topic_name },
  { title: 'Partition', style: 'number', cell: row => row.partition },
];

const findTask = (link, name) => link.tasks.find(task => task.task_name === name);

/** Shows the link's settings whose names match. */
function settings(at, pattern) {
  const row = config => [config.name, config.value ? h('code', config.value) : muted('Not set')];
  return loaded(pollConfigs(at), ({ data }) => facts(data.filter(config => pattern.test(config.name)).map(row)));
}

const taskState = task => h('div.padded.stack', task.state !== 'ACTIVE' && h('div.title', 'State of the sync', codeBadge('task state', task.state)),
  notices('bad', task.errors.map(error => error.error_message)), notices('busy', task.remarks));

export function groupsTab(at, link) {
  const task = findTask(link, 'ConsumerOffsetSync');
  const positions = report => [
    h('div.padded.stack', notices('bad', report.errors), notices('plain', report.remarks?.filter(text => !task.remarks?.includes(text)))),
    report.out_of_step.length > 0 || report.in_step ? offsetTable(at, report) : report.errors.length === 0
      && empty('No committed offsets', 'No selected group has an offset in a topic that this link is mirroring.'),
  ];
  const offsets = flag => poll(`${at.own}/consumer-offsets?${flag}=true`, 10_000, getSlowly);
  const groups = task.state === 'NOT_CONFIGURED'
    ? empty('Consumer offsets are not synced', 'After a failover, consumers would start at their auto.offset.reset. Edit the filters to select groups.')
    : [
      (runningCount(link) > 0 || stoppedCount(link) === 0) && [taskState(task), loaded(offsets('include_in_step'), positions)],
      stoppedCount(link) > 0 && loaded(offsets('stopped'), report => stoppedOffsets(at, report)),
    ];
  return [groups, filterSection(at, link, GROUP_FILTERS)];
}

function stoppedOffsets(at, { consumer_groups, errors, stopped = [], more_stopped: more }) {
  if (stopped.length + errors.length === 0) return empty('No offsets in the stopped topics', `No selected consumer group has one on ${at.cluster}.`);
  return [errors.length > 0 && h('div.padded.stack', notices('bad', errors)), stopped.length > 0 && table('offsets in stopped topics', {
    rows: stopped,
    search: row => `${row.consumer_group_id} ${row.mirror_topic_name}`,
    tools: muted(`${count(consumer_groups, 'group')} in stopped topics, no longer synced${more > 0 ? `. The list leaves out ${count(more, 'offset')}.` : ''}`),
    columns: [...POSITION_COLUMNS, { title: `On ${at.cluster}`, style: 'number', cell: row => number(row.destination_offset) }],
  })];
}

function offsetTable(at, { consumer_groups, out_of_step, more_out_of_step, in_step = [], more_in_step = 0 }) {
  const more = more_out_of_step + more_in_step;
  return table('committed offsets', {
    rows: [...out_of_step, ...in_step.map(row => ({ ...row, source_offset: row.offset, destination_offset: row.offset, state: 'IN_STEP' }))]
      .map(row => ({ ...row, source_offset: row.source_commit ?? row.source_offset })),
    search: row => `${row.consumer_group_id} ${row.mirror_topic_name} ${words(row.state)}`,
    tools: muted(`${count(consumer_groups, 'synced group')}, ${count(out_of_step.length + more_out_of_step, 'offset')} out of step`
      + (more > 0 ? `. The list leaves out ${count(more, 'offset')}.` : '')),
    columns: [
      ...POSITION_COLUMNS,
      { title: `On ${at.source}`, style: 'number', cell: row => (row.source_offset < 0 ? muted('none') : number(row.source_offset)) },
      { title: `On ${at.cluster}`, style: 'number', cell: row => (row.destination_offset == null ? muted('none') : number(row.destination_offset)) },
      { title: 'State', cell: row => codeBadge('offset state', row.state), sort: row => row.state },
    ],
  });
}

export function aclsTab(at, link) {
  const task = findTask(link, 'AclSync');
  const state = task.state === 'NOT_CONFIGURED'
    ? empty('ACL sync is off', 'After a failover, clients need their own ACLs at the destination. Edit the filters to copy them.')
    : [taskState(task), doctorReport(`${at.own}/doctor`, 'acls')];
  return [state, filterSection(at, link, ACL_FILTERS)];
}

export function tasksTab(at, link) {
  const messages = task => [...task.errors.map(error => `${words(error.error_code)}: ${error.error_message}`), ...(task.remarks ?? [])];
  return table('tasks', {
    rows: link.tasks,
    columns: [
      { title: 'Task', style: 'main', cell: task => TASKS[task.task_name] ?? task.task_name },
      { title: 'State', cell: task => codeBadge('task state', task.state) },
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
