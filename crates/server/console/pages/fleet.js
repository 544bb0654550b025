// The fleet's nodes and relays.

import { openDialog } from '../actions/dialog.js';
import { path, pollFleet, request } from '../api.js';
import { leaderOf } from '../stage.js';
import { h } from '../ui/dom.js';
import { commandLine, count, number, sentence, words } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, card, change, codeBadge, command, empty, loaded, muted, pageHeader } from '../ui/widgets.js';

const DUTIES = { MIRRORS: 'Mirrors', DRAINS: 'Drained', STOPS: 'Shutting down' };

export function fleetPage() {
  return [
    pageHeader({ title: 'Fleet', subtitle: 'The nodes that mirror, and the relays through which they reach sources.' }),
    loaded(pollFleet(), fleet => [
      card('Nodes', nodeTable(fleet), muted(`As ${fleet.node_name} sees them`)),
      card('Relays', fleet.relays.length > 0 ? relayTable(fleet.relays)
        : empty('No relays', 'A relay lets the fleet read a source that accepts no inbound connection.', command('lockstep relay create NAME'))),
    ]),
  ];
}

function dutyButton({ name, duty }) {
  const [verb, label, about] = duty === 'DRAINS' ? ['undrain', 'Undrain', 'The node takes partitions again.']
    : ['drain', 'Drain', 'The node hands its partitions to other nodes, and keeps its role in Raft.'];
  const target = path`lockstep/v1/nodes/${name}`;
  const plan = () => ({
    about, command: commandLine('node', verb, name), button: label,
    run: async () => void (await request('POST', `${target}:${verb}`)),
  });
  return duty !== 'STOPS' && change('admin', label, () => openDialog({ title: `${label} the node ${name}`, plan }), 'small');
}

function nodeTable(fleet) {
  const moving = ({ leaving, coming }) => leaving + coming > 0 && h('p.reason', `${number(leaving)} leaving, ${number(coming)} coming`);
  return table('nodes', {
    rows: fleet.nodes.toSorted((a, b) => a.name.localeCompare(b.name)),
    columns: [
      { title: 'Node', style: 'main', cell: node => [node.name, h('p.reason', sentence(node.state_message ?? node.slow_message ?? ''))], sort: node => node.name },
      { title: 'State', cell: node => h('span.badges', codeBadge('node state', node.state), node.slow_message && badge('SLOW')), sort: node => node.state },
      { title: 'Duty', cell: node => DUTIES[node.duty] ?? words(node.duty) },
      { title: 'Raft role', cell: node => words(node.raft_role === 'LEADER' && !leaderOf(fleet) ? 'VOTER' : node.raft_role) },
      { title: 'Peer address', cell: node => (node.address ? h('code', node.address) : muted('none')) },
      { title: 'Version', cell: node => h('span.unbroken', node.version) },
      { title: 'Partitions', style: 'number', cell: node => [number(node.assignments), moving(node)], sort: node => node.assignments },
      { title: 'Action', style: 'number', cell: dutyButton },
    ],
  });
}

function relayTable(relays) {
  const names = list => (list.length > 0 ? list.join(', ') : muted('none'));
  const problem = (label, nodes) => nodes.length > 0 && h('p.reason', `${label} ${nodes.join(', ')}`);
  const name = relay => [relay.name, problem('Not connected to', relay.missing_on),
    problem('No --relay-listen on', relay.not_listening), problem('No response from', relay.not_known_of)];
  const process = ({ host, address, version, connections }) => h('p', `${host} (${address}), version ${version}, ${count(connections, 'connection')}`);
  return table('relays', {
    rows: relays,
    columns: [
      { title: 'Relay', style: 'main', cell: name },
      { title: 'State', cell: relay => codeBadge('relay state', relay.state) },
      { title: 'Clusters', cell: relay => names(relay.clusters) },
      { title: 'Links', cell: relay => names(relay.links) },
      { title: 'Processes', style: 'text', cell: relay => (relay.processes.length > 0 ? relay.processes.map(process) : muted('none')) },
    ],
  });
}
