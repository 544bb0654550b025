// Registers a cluster, and creates a link or a mirror topic.

import { linkAt, path, pollClusters, pollFleet, request } from '../api.js';
import { ACL_FILTERS, writeFilters } from '../filters.js';
import { h } from '../ui/dom.js';
import { commandLine, count, duration, number, readable, size } from '../ui/format.js';
import { nameList } from '../ui/operation.js';
import { badge, facts, notices } from '../ui/widgets.js';
import { configFileNote, configFlags, openDialog, parseConfigs } from './dialog.js';

const config = (name, value) => ({ name, value });

export function createCluster() {
  openDialog({
    title: 'Register a cluster',
    fields: () => [
      { name: 'name', label: 'Name', required: true, placeholder: 'east' },
      { name: 'bootstrap', label: 'Bootstrap servers', required: true, placeholder: 'east-1:9092,east-2:9092' },
      { name: 'relay', label: 'Route', options: [['', 'Direct'], ...(pollFleet().data?.relays ?? []).map(({ name }) => [name, `Through the relay ${name}`])] },
      { name: 'configs', type: 'lines', label: 'Client configs (optional)', placeholder: 'security.protocol=SASL_SSL',
        hint: 'One key=value on each line. A secret is stored encrypted, or can be file:/PATH or env:NAME on the nodes.' },
    ],
    plan({ name, bootstrap, relay, configs }) {
      const extra = parseConfigs(configs);
      const route = relay ? [config('connection.relay', relay)] : [];
      const body = { name, configs: [config('bootstrap.servers', bootstrap), ...route, ...extra] };
      const send = isDryRun => request('POST', `lockstep/v1/clusters?validate_only=${isDryRun}`, body);
      return {
        about: `Registers the cluster as ${name}.${extra.length > 0 ? ' In the command, client.properties holds your client configs.' : ''}`,
        command: commandLine('cluster', 'create', name, '--bootstrap-server', bootstrap, relay && ['--relay', relay],
          extra.length > 0 && ['--config', 'client.properties']),
        dryRun: () => send(true),
        review: cluster => [
          facts([['Kafka cluster id', cluster.cluster_id]]),
          notices('warn', [...(cluster.warnings ?? []), ...cluster.capabilities.filter(row => row.state === 'MISSING').map(row => row.detail)]),
        ],
        button: 'Register',
        run: async () => void (await send(false)),
      };
    },
  });
}

export const createLink = () => linkDialog(false);
export const protectCluster = () => linkDialog(true);

/** Each field has the name of its list in a link's `selection`. */
const INCLUSIONS = [
  { name: 'topics', label: 'Topics to mirror automatically (optional)', placeholder: 'orders, payments-*', hint: 'This includes topics that are created later.' },
  { name: 'groups', label: 'Groups whose offsets are synced (optional)', hint: 'Their consumers can then continue at the destination.' },
];
const EXCLUSIONS = [
  { name: 'exclude_topics', label: 'Topics to leave out (optional)', placeholder: 'scratch, test-*' },
  { name: 'exclude_groups', label: 'Groups to leave out (optional)', placeholder: 'console-consumer-*' },
];

const parseLists = values => [...INCLUSIONS, ...EXCLUSIONS]
  .map(({ name }) => [name, (values[name] ?? '').split(',').map(glob => glob.trim()).filter(Boolean)])
  .filter(([, globs]) => globs.length > 0);

const selectedConfigs = (configs = []) => configs.length > 0 && h('details',
  h('summary', `The selection becomes ${count(configs.length, 'setting')}`), facts(configs.map(({ name, value }) => [name, h('code', value)])));

const topicGroups = (state, label, groups) => groups.map(({ topics, reason }) =>
  h('li', h('div', badge(state, label)), h('div', h('p', h('strong', `${count(topics.length, 'topic')}: `), readable(reason)), nameList(topics))));

function topicPlan(plan) {
  const topics = plan.mirrored.map(row => `${row.source_topic_name} (${row.bytes == null ? count(row.offsets, 'offset') : size(row.bytes)})`);
  const groups = [
    ...topicGroups('MIRRORED', 'Would be mirrored', topics.length > 0 ? [{ topics, reason: 'the link creates a mirror' }] : []),
    ...topicGroups('UNCHANGED', 'Skipped', plan.skipped),
    ...topicGroups('UNKNOWN', 'Not checked', plan.not_checked),
    ...topicGroups('FAILED', 'Refused', plan.refused),
    ...topicGroups('CONFLICT', 'Conflict', plan.conflicts),
  ];
  return [groups.length > 0 && h('ul.outcomes', groups), h('p', h('strong', readable(plan.total)))];
}

export const unknownTopic = name => `The source has no topic that matches '${name}', or Lockstep may not see it. Check the name.`;

/** Warns of the names that match no topic of the plan. An excluded pattern often waits for later topics, so it needs no match. */
function unmatched(plan, { topics = [], exclude_topics: excluded = [] }) {
  if (!plan.total.startsWith('The plan has')) return ["The topics' names could not be checked."];
  const others = [plan.skipped, plan.not_checked, plan.refused, plan.conflicts].flat().flatMap(group => group.topics);
  const known = [...plan.mirrored.map(row => row.source_topic_name), ...others];
  const isMatched = glob => {
    const pattern = new RegExp(`^${glob.replace(/[^\w*?]/g, '\\$&').replaceAll('?', '.').replace(/\*+/g, '.*')}$`);
    return known.some(name => pattern.test(name));
  };
  return [...topics, ...excluded.filter(glob => !/[*?]/.test(glob))].filter(glob => !isMatched(glob)).map(unknownTopic);
}

function linkDialog(selectsAll) {
  openDialog({
    title: selectsAll ? 'Protect a cluster' : 'Create a link',
    values: selectsAll ? {} : { groups: '*' },
    fields() {
      const { data, error } = pollClusters();
      const first = data ? 'Choose a cluster' : error?.message ?? 'Loading…';
      const options = [['', first], ...(data ?? []).map(({ name }) => [name, name])];
      return [
        { name: 'source', label: selectsAll ? 'Cluster to protect' : 'Source', required: true, autofocus: true, options },
        { name: 'destination', label: selectsAll ? 'Cluster that gets the copy' : 'Destination', required: true, options },
        { name: 'name', label: 'Name of the link', required: true, placeholder: 'east-west' },
        ...(selectsAll ? EXCLUSIONS : [...INCLUSIONS, ...EXCLUSIONS, { name: 'syncsAcls', type: 'checkbox', label: 'Sync all ACLs', hint: 'Both clusters need an authorizer.' }]),
        { name: 'configs', type: 'lines', label: 'More settings (optional)', placeholder: 'cluster.link.prefix=east.', hint: 'One key=value on each line.' },
      ];
    },
    plan({ name, source, destination, syncsAcls, configs, ...values }) {
      const typed = parseConfigs(configs);
      const lists = parseLists(values);
      const ticked = syncsAcls ? writeFilters(ACL_FILTERS, { isOn: true, rows: [ACL_FILTERS.everything] }) : [];
      const all = [...ticked.filter(entry => !typed.some(other => other.name === entry.name)), ...typed];
      const body = { configs: [config('source.cluster', source), ...all], selection: { all: selectsAll, ...Object.fromEntries(lists) } };
      const send = isDryRun => request('POST', path`kafka/v3/clusters/${destination}/links?link_name=${name}&validate_only=${isDryRun}`, body);
      const deletesAcls = mirrorsAcls(all);
      const effect = selectsAll
        ? `Copies the topics, consumer offsets and ACLs of ${source} to ${destination}, including those that are created later.`
        : `Links ${source} to ${destination}.`;
      return {
        about: `${effect}${deletesAcls ? ` ${ACL_WARNING}` : ''}${configFileNote(all)}`,
        command: commandLine('link', 'create', name, '--source', source, '--destination', destination, selectsAll && '--all',
          lists.map(([list, globs]) => [`--${list.replace('_', '-')}`, globs.join(',')]), configFlags(all)),
        dryRun: () => send(true),
        review: link => [
          link.plan && notices('warn', unmatched(link.plan, body.selection)),
          facts([['Source id', link.source_cluster_id], ['Destination id', link.destination_cluster_id]]),
          link.plan && topicPlan(link.plan),
          selectedConfigs(link.selected_configs),
          notices('warn', link.warnings),
        ],
        confirm: deletesAcls && name,
        button: selectsAll ? 'Protect' : 'Create',
        async run() {
          await send(false);
          location.hash = linkAt(destination, name).page;
        },
      };
    },
  });
}

export const ACL_WARNING = "With acl.sync.mode=mirror, the link deletes the destination's ACLs that match its filters and that the source lacks.";
export const mirrorsAcls = configs => configs.some(({ name, value }) => name === 'acl.sync.mode' && value.toLowerCase() === 'mirror');

export function createMirror(at, sourceTopic) {
  openDialog({
    title: 'Mirror a topic',
    values: { topic: sourceTopic },
    fields: () => [
      { name: 'topic', label: 'Source topic', required: true, placeholder: 'orders' },
      { name: 'name', label: 'Name of the mirror topic (optional)', hint: "The default is the source topic's name, after the link's prefix." },
      { name: 'start', label: 'Start at', options: [['', "The link's setting"], ['earliest', 'The oldest record'], ['latest', 'New records only']] },
      { name: 'adopt', type: 'checkbox', label: 'Adopt an existing topic', hint: 'Its records are first compared with the source.' },
      { name: 'configs', type: 'lines', label: 'Topic configs (optional)', placeholder: 'retention.ms=604800000', hint: 'One key=value on each line.' },
    ],
    plan({ topic, name, start, adopt, configs }) {
      const all = [...(start ? [config('mirror.start.offset.spec', start)] : []), ...parseConfigs(configs)];
      const body = { source_topic_name: topic, mirror_topic_name: name || undefined, configs: all, adopt };
      const send = isDryRun => request('POST', `${at.kafka}/mirrors?validate_only=${isDryRun}`, body);
      return {
        about: `Mirrors ${topic} to ${at.cluster}, with the same partitions, offsets and bytes.${configFileNote(all)}`,
        command: commandLine('mirror', 'create', name ? [name, '--source-topic', topic] : topic, at.flags, adopt && '--adopt', configFlags(all)),
        dryRun: () => send(true),
        review: mirrorPlan,
        button: 'Create mirror',
        run: async () => void (await send(false)),
      };
    },
  });
}

function mirrorPlan(plan) {
  const { estimated_gaps: gaps, adoption } = plan;
  const about = seconds => `about ${duration(Math.max(1, seconds) * 1_000)}`;
  return [
    facts([
      ['Mirror topic', `${plan.mirror_topic_name}${plan.adopts_existing ? ' (exists already)' : ''}`],
      ['Partitions', number(plan.num_partitions)],
      ['To mirror', `Up to ${count(plan.offsets_to_mirror, 'record')}`],
      plan.offsets_to_fill > 0 && ['To fill first', `${count(plan.offsets_to_fill, 'offset')}, ${about(plan.fill_seconds)}`],
      gaps?.gaps > 0 && ['Gaps', `${number(gaps.gaps)}, ${about(gaps.marker_seconds)} with markers`],
      adoption && ['To compare', count(adoption.offsets_to_compare, 'offset')],
    ]),
    notices('warn', [
      adoption?.offsets_unproven > 0 && `The source has deleted ${count(adoption.offsets_unproven, 'offset')} of the existing topic. `
        + "They cannot be compared, and the source's retention settings will delete them.",
      adoption?.offsets_missing > 0 && `The existing topic lacks the source's oldest ${count(adoption.offsets_missing, 'offset')}, which are never mirrored.`,
      gaps?.advice, ...plan.warnings, ...plan.weaker_guarantees, ...plan.configs_left_out.map(entry => entry.message),
    ]),
  ];
}
