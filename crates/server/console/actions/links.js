// Changes, pauses and deletes a link, and unregisters a cluster.

import { path, poll, request } from '../api.js';
import { commandLine } from '../ui/format.js';
import { assessment, notices } from '../ui/widgets.js';
import { ACL_WARNING, mirrorsAcls } from './create.js';
import { ASSESS_EVERY_MS, configFileNote, configFlags, openDialog, parseConfigs } from './dialog.js';

export const linkCommand = (verb, at, ...flags) => commandLine('link', verb, at.name, '--cluster', at.cluster, flags);

export function alter(at, data, query = '') {
  const send = isDryRun => request('PUT', `${at.kafka}/configs:alter?validate_only=${isDryRun}${query}`, { data });
  return { dryRun: () => send(true), review: result => notices('warn', result?.warnings), run: async () => void (await send(false)) };
}

export function setLinkPaused(at, isPaused) {
  const verb = isPaused ? 'Pause' : 'Resume';
  openDialog({
    title: `${verb} the link ${at.name}`,
    plan: () => ({
      about: isPaused ? 'The link stops mirroring and syncing. You can still fail over its topics.' : 'The link continues where it stopped.',
      command: linkCommand(verb.toLowerCase(), at),
      button: verb,
      ...alter(at, [{ name: 'cluster.link.paused', ...(isPaused ? { value: 'true' } : { operation: 'DELETE' }) }], '&validate_link=false'),
    }),
  });
}

export function changeSettings(at, line) {
  openDialog({
    title: `Change the settings of ${at.name}`,
    values: { configs: line },
    fields: () => [{ name: 'configs', type: 'lines', label: 'Settings', required: true,
      placeholder: 'throughput.max.bytes.per.second=50000000', hint: 'One key=value on each line. Other settings keep their values.' }],
    plan({ configs }) {
      const data = parseConfigs(configs);
      return {
        about: `All changes take effect together.${mirrorsAcls(data) ? ` ${ACL_WARNING}` : ''}${configFileNote(data)}`,
        command: linkCommand('update', at, configFlags(data)),
        confirm: mirrorsAcls(data) && at.name,
        button: 'Apply',
        ...alter(at, data),
      };
    },
  });
}

export function deleteLink(at) {
  openDialog({
    title: `Delete the link ${at.name}`,
    fields: () => [{ name: 'force', type: 'checkbox', label: 'First fail over its mirror topics',
      hint: 'They lose the records that are not mirrored yet. Without this, all of them must have stopped.' }],
    plan({ force = false }) {
      const send = isDryRun => request('DELETE', `${at.kafka}?force=${force}&validate_only=${isDryRun}`);
      return {
        about: `Deletes the link. Its topics stay on ${at.cluster}.`,
        command: linkCommand('delete', at, force && '--failover-mirrors'),
        destination: force && at.cluster,
        dryRun: () => send(true),
        review(link) {
          // The loss stays current while the dialog is open.
          const { data: latest = link, error } = force ? poll(at.kafka, ASSESS_EVERY_MS) : {};
          return [force && assessment(error ? null : latest.protection, true), notices('warn', link.warnings)];
        },
        confirm: at.name,
        button: 'Delete link',
        async run() {
          const { warnings } = await send(false);
          if (warnings?.length) return () => notices('warn', ['The link is deleted.', ...warnings]);
          location.hash = '#/';
        },
      };
    },
  });
}

export function deleteCluster(name) {
  const send = isDryRun => request('DELETE', path`lockstep/v1/clusters/${name}?validate_only=${isDryRun}`);
  openDialog({
    title: `Unregister the cluster ${name}`,
    plan: () => ({
      about: "Lockstep forgets the cluster's address and credentials. Nothing changes in Kafka.",
      command: commandLine('cluster', 'delete', name),
      dryRun: () => send(true),
      confirm: name,
      button: 'Unregister',
      async run() {
        await send(false);
        location.hash = '#/clusters';
      },
    }),
  });
}
