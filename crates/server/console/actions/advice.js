// @ts-check
// Shows the node's advice with a button in place of each command that the console offers too.
//
// Only fixes, next steps and the doctor's commands pass through here. A message can quote a group's id, which stays text.

/** @import { Link, LinkAddress, Risk } from '../types.js' */
import { getAll, path, poll } from '../api.js';
import { runningCount, sourceOf, stoppedCount } from '../stage.js';
import { h } from '../ui/dom.js';
import { change, command } from '../ui/widgets.js';
import { createMirror } from './create.js';
import { changeSettings, deleteLink, setLinkPaused } from './links.js';
import { deleteMirror, failOver, promote, resume } from './mirrors.js';
import { addressOf, cancelLinkPromotion, failBackLink, failOverLink, promoteLink, revertLink } from './operations.js';
import { repairMirror } from './repair.js';
import { rescueLink } from './rescue.js';

/**
 * @typedef {{ link: Link, at: LinkAddress & { source: string }, topic: string, flags: Map<string, string> }} Subject
 * @typedef {{ label: string, open?: () => void, page?: string, fits?: boolean }} Step A dialog to open, or a page to go to.
 */

/** A command stands in single quotes, or ends its text after "run:". */
const COMMAND = /\b([Rr]un): (lockstep .+)$|(?:\b([Rr]un) )?'(lockstep [^']+)'/g;
/** A flag has no value, a plain one, or one in single quotes. */
const FLAG = / --([a-z-]+)(?: (\w[\w.=-]*)| '([^'\n]*)')?/g;
/** A command with shell variables or with more than one name does not match. */
const SYNTAX = new RegExp(`^lockstep (doctor|link task list|link configuration list|(?:link|mirror) [a-z-]+)(?: (\\w[\\w.-]*))?((?:${FLAG.source})*)$`);
const PLACEHOLDER = /\b(TOPIC|GROUP|NAMES?|KEY|FILE)\b/;
/** The dialogs of these two commands ask for the open value themselves. */
const ASKED = /(?<=^lockstep mirror repair .*) --export FILE\b|(?<=^lockstep link rescue .*) --topics TOPIC\b/;
/** These flags name the subject, or ask for what every dialog does. */
const COMMON_FLAGS = ['link', 'cluster', 'wait', 'dry-run'];
const LINKS_EVERY_MS = 10_000;

/** @type {(label: string, name: string) => (subject: Subject) => Step} */
const tab = (label, name) => ({ at }) => ({ label, page: `${at.page}/${name}` });

/**
 * The step for each command, with the further flags that it understands. `fits` is false if the link's state rules it out.
 * @type {Record<string, { flags?: string[], step: (subject: Subject) => Step | false } | undefined>}
 */
const STEPS = {
  doctor: { step: tab('Doctor', 'doctor') },
  'link task list': { step: tab('Tasks', 'tasks') },
  'link configuration list': { step: tab('Settings', 'settings') },
  'link sync-offsets': { step: tab('Groups', 'groups') },
  'link describe': { step: ({ at }) => ({ label: at.name, page: at.page }) },
  'link resume': { step: ({ at, link }) => ({ label: 'Resume link', open: () => setLinkPaused(at, false), fits: link.link_state === 'PAUSED' }) },
  'link delete': { step: ({ at }) => ({ label: 'Delete link', open: () => deleteLink(at) }) },
  'link failover': { step: ({ link }) => ({ label: 'Fail over link', open: () => failOverLink(link), fits: runningCount(link) > 0 }) },
  'link failback': { step: ({ link }) => ({ label: 'Fail back link', open: () => failBackLink(link), fits: stoppedCount(link) > 0 }) },
  'link revert': { step: ({ link }) => ({ label: 'Revert link', open: () => revertLink(link), fits: stoppedCount(link) > 0 }) },
  'link rescue': { flags: ['topics'], step: ({ link, flags }) => ({ label: 'Rescue', open: () => rescueLink(link, flags.get('topics')) }) },
  'link promote': {
    flags: ['block-writes', 'reverse', 'cancel'],
    step({ link, flags }) {
      if (flags.has('cancel')) return { label: 'Cancel link promotion', open: () => cancelLinkPromotion(link) };
      const values = { blockWrites: flags.has('block-writes'), reverse: flags.has('reverse') };
      return { label: `Promote ${link.link_name}`, open: () => promoteLink(link, values), fits: runningCount(link) > 0 };
    },
  },
  'link update': {
    flags: ['config'],
    step({ at, flags }) {
      const config = flags.get('config');
      return config !== undefined && { label: `Set ${config.replace(/=\{.*/, '')}`, open: () => changeSettings(at, config) };
    },
  },
  'mirror create': { step: ({ at, topic }) => ({ label: `Mirror ${topic || 'a topic'}`, open: () => createMirror(at, topic) }) },
  'mirror describe': { step: ({ at, topic }) => ({ label: topic || 'Topics', page: `${at.page}/topics${topic && path`/${topic}`}` }) },
  'mirror delete': {
    flags: ['delete-topic'],
    step: subject => onTopic('Delete', (at, [name]) => deleteMirror(at, name, subject.flags.has('delete-topic')))(subject),
  },
  'mirror repair': { step: onTopic('Repair', (at, [name]) => repairMirror(at, name)) },
  'mirror resume': { step: onTopic('Resume', resume) },
  'mirror promote': { step: onTopic('Promote', promote) },
  'mirror failover': { step: onTopic('Fail over', failOver) },
};

/**
 * If the command leaves the topic open, the step leads to the tab in which the user chooses it.
 * @param {string} verb
 * @param {(at: Subject['at'], names: string[]) => void} action
 * @returns {(subject: Subject) => Step}
 */
function onTopic(verb, action) {
  return ({ at, topic }) => (topic ? { label: `${verb} ${topic}`, open: () => action(at, [topic]) } : { label: `Topics › ${verb}`, page: `${at.page}/topics` });
}

/**
 * Returns the link that a command means, unless the name is unknown or ambiguous.
 * @param {string | undefined} name
 * @param {string | undefined} cluster
 * @param {Link} [shown]
 */
function findLink(name, cluster, shown) {
  /** @param {Link} link */
  const isMeant = link => link.link_name === name && (!cluster || link.destination_cluster === cluster);
  if (!name) return undefined;
  if (shown && isMeant(shown)) return shown;
  /** @type {Link[]} */
  const found = poll('kafka/v3/clusters/-/links', LINKS_EVERY_MS, getAll).data?.filter(isMeant) ?? [];
  return found.length === 1 ? found[0] : undefined;
}

/**
 * Returns the step that does all that a command line does, if the console has one.
 * @param {string} line
 * @param {Link} [shown]
 * @returns {Step | false | undefined}
 */
function stepOf(line, shown) {
  if (line === 'lockstep node list') return { label: 'Fleet', page: '#/fleet' };
  const [, verb = '', name = '', rest = ''] = line.replace(ASKED, '').match(SYNTAX) ?? [];
  const pairs = [...rest.matchAll(FLAG)];
  const flags = new Map(pairs.map(([, flag, plain, quoted]) => [flag, plain ?? quoted ?? '']));
  const entry = STEPS[verb];
  const isKnown = [...flags.keys()].every(flag => [...COMMON_FLAGS, ...entry?.flags ?? []].includes(flag));
  // The Doctor tab checks the whole link, and not one topic.
  if (!entry || !isKnown || flags.size < pairs.length || PLACEHOLDER.test(rest) || (verb === 'doctor' && name)) return undefined;
  const link = findLink(verb.startsWith('link ') ? name : flags.get('link'), flags.get('cluster'), shown);
  return link && entry.step({ link, at: { ...addressOf(link), source: sourceOf(link) }, topic: name === 'TOPIC' ? '' : name, flags });
}

/** The tabs of a link are at the end of its page, which keeps its scroll position. */
const revealTabs = () => document.querySelector('.tabs')?.scrollIntoView();

/** @param {Step} step */
function control({ label, open, page, fits = true }) {
  if (!fits) return h('button.small.step', { type: 'button', disabled: true, title: 'This does not apply to the link now.' }, label);
  return open ? change('operator', label, open, 'small step') : h('a.step', { href: page, onclick: revealTabs }, label);
}

/**
 * Shows a fix or a next step. `link` is the link that its commands mean if they have that name.
 * @param {string} text
 * @param {Link} [link]
 */
export function advice(text, link) {
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(COMMAND)) {
    const [run, line] = [match[1] ?? match[3], match[2] ?? match[4]];
    const step = stepOf(line, link);
    const isHere = link && step && step.page === addressOf(link).page && !location.hash.includes('/topics/');
    const verb = step ? (step.open ? 'use' : 'see') : 'run';
    parts.push(text.slice(end, match.index), run && `${run === 'Run' ? verb[0].toUpperCase() + verb.slice(1) : verb} `,
      isHere ? 'this page' : step ? control(step) : h('code', line), match[1] && '.');
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}

/**
 * Returns the function that shows the fix of a risk of `link`. The fix for moved clients also names another link, which
 * can have the same name in another cluster.
 * @param {Link} [link]
 * @returns {(risk: Risk) => ReturnType<typeof h>}
 */
export const fixesOf = link => risk => h('p.muted', advice(risk.fix, risk.code === 'CLIENTS_MOVED' ? undefined : link));

/**
 * Shows a command of the doctor.
 * @param {string} line
 */
export function advisedCommand(line) {
  const step = stepOf(line);
  return step ? control(step) : command(line);
}
