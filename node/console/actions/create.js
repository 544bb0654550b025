// Registers a cluster, and creates a link or a mirror topic.

import { linkAt, path, pollClusters, pollFleet, request } from '../api.js';
import { commandLine, count, duration, number } from '../ui/format.js';
import { facts, notices } from '../ui/widgets.js';
import { configFileNote, configFlags, openDialog, parseConfigs } from './dialog.js';

const EVERY = '[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]';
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

export function createLink() {
  openDialog({
    title: 'Create a link',
    values: { syncsOffsets: true },
    fields() {
      const { data, error } = pollClusters();
      const first = data ? 'Choose a cluster' : error?.message ?? 'Loading…';
      const options = [['', first], ...(data ?? []).map(({ name }) => [name, name])];
      return [
        { name: 'name', label: 'Name', required: true, placeholder: 'east-west' },
        { name: 'source', label: 'Source', required: true, options },
        { name: 'destination', label: 'Destination', required: true, options },
        { name: 'syncsOffsets', type: 'checkbox', label: 'Sync the offsets of all consumer groups', hint: 'Consumers can then continue at the destination.' },
        { name: 'mirrorsAll', type: 'checkbox', label: 'Mirror all topics automatically', hint: 'This includes topics that are created later.' },
        { name: 'configs', type: 'lines', label: 'More settings (optional)', placeholder: 'cluster.link.prefix=east.', hint: 'One key=value on each line.' },
      ];
    },
    plan({ name, source, destination, syncsOffsets, mirrorsAll, configs }) {
      const typed = parseConfigs(configs);
      const ticked = [
        syncsOffsets && [config('consumer.offset.sync.enable', 'true'), config('consumer.offset.group.filters', `{"groupFilters":${EVERY}}`)],
        mirrorsAll && [config('auto.create.mirror.topics.enable', 'true'), config('auto.create.mirror.topics.filters', `{"topicFilters":${EVERY}}`)],
      ].filter(Boolean).flat();
      const all = [...ticked.filter(entry => !typed.some(other => other.name === entry.name)), ...typed];
      const body = { configs: [config('source.cluster', source), ...all] };
      const send = isDryRun => request('POST', path`kafka/v3/clusters/${destination}/links?link_name=${name}&validate_only=${isDryRun}`, body);
      const deletesAcls = mirrorsAcls(all);
      return {
        about: `Links ${source} to ${destination}.${deletesAcls ? ` ${ACL_WARNING}` : ''}${configFileNote(all)}`,
        command: commandLine('link', 'create', name, '--source', source, '--destination', destination, configFlags(all)),
        dryRun: () => send(true),
        review: link => [facts([['Source id', link.source_cluster_id], ['Destination id', link.destination_cluster_id]]), notices('warn', link.warnings)],
        confirm: deletesAcls && name,
        button: 'Create',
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
