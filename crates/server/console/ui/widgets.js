// The small building blocks that all pages share.

import { explain, hasRole, reload } from '../api.js';
import { h } from './dom.js';
import { UNKNOWN, ago, clock, count, duration, protectionState, sentence, tone, withAge, words } from './format.js';

const ICONS = {
  overview: 'M4 4h7v7H4zM13 4h7v4h-7zM13 11h7v9h-7zM4 14h7v6H4z',
  cluster: 'M5 6c0-3.6 14-3.6 14 0s-14 3.6-14 0v12c0 3.6 14 3.6 14 0V6M5 12c0 3.6 14 3.6 14 0',
  fleet: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01',
  events: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 7v5l3 2',
  arrow: 'M4 12h16M15 7l5 5-5 5',
  good: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM8 12.5l3 3 5-6',
  warn: 'M12 4 2.5 20h19zM12 10v4M12 17h.01',
  info: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 11v5M12 8h.01',
  theme: 'M20 14.5A8.5 8.5 0 0 1 9.5 4 8.5 8.5 0 1 0 20 14.5z',
  empty: 'M3 13l3-8h12l3 8v6H3zM3 13h5l1 3h6l1-3h5',
};

export const iconPath = name => ICONS[name];
export const icon = name => h('svg.icon', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, h('path', { d: ICONS[name] }));
export const badge = (state, label = words(state)) => h(`span.badge.${tone(state)}`, label);
/** A badge that explains its code under the pointer. */
export function codeBadge(family, code, label = words(code)) {
  const entry = explain(family, code);
  return h(`span.badge.${tone(code)}`, { title: entry ? `${entry.meaning} ${entry.consequence}` : null }, label);
}
/** Names the subject of the levels that say nothing alone. */
export const protectionBadge = level =>
  codeBadge('protection level', level, ['UNKNOWN', 'PARTIAL'].includes(level) ? `Protection: ${words(level)}` : words(level));
export const muted = text => h('span.muted', text);
/** Shows a formatted value, and makes "unknown" stand out from the numbers. */
export const figure = text => (text === UNKNOWN ? h('span.unknown', text) : text);
export const button = (label, onclick, style = '') => h('button', { type: 'button', class: style, onclick }, label);

/** A button that changes something. It is disabled for a caller below `role`. */
export function change(role, label, onclick, style = '') {
  const title = hasRole(role) ? null : `This needs the role ${role}.`;
  return h('button', { type: 'button', class: style, onclick, disabled: !hasRole(role), title, 'data-role': role }, label);
}

/** `trail` lists the pages above this one, each as a label and an address. */
export function pageHeader({ trail = [], title, status, subtitle, actions }) {
  document.title = `${title} · Lockstep`;
  return h('header.page-header',
    h('div',
      trail.length > 0 && h('nav.trail', { 'aria-label': 'Breadcrumb' }, trail.map(([label, href]) => h('a', { href }, label))),
      h('div.title', h('h1', title), status),
      subtitle && h('p.subtitle', subtitle)),
    h('div.buttons', actions));
}

export function card(title, body, aside) {
  return h('section.card', title && h('header', h('h2', title), aside), body);
}

export const tile = (label, value, detail, style) =>
  h('div.tile', { class: style }, h('span.label', label), h('strong', figure(value)), h('span.detail', detail));

export function notice(kind, ...content) {
  const symbol = { good: 'good', warn: 'warn', bad: 'warn' }[kind] ?? 'info';
  return h(`div.notice.${kind}`, { role: kind === 'bad' ? 'alert' : null }, icon(symbol), h('div', content));
}

/** A notice that stands in the way of a change. A dialog shows it first, and its dry run then does not pass. */
export const obstacle = (...content) => h('div.obstacle', notice('bad', ...content));
export const notices = (kind, texts) => (texts ?? []).filter(Boolean).map(text => notice(kind, sentence(text)));
export const empty = (title, text, action) => h('div.empty', icon('empty'), h('h3', title), h('p', text), action);
export const spinner = text => h('p.working', { role: 'status' }, h('span.spinner'), text);
export const facts = rows => h('dl.facts', rows.filter(Boolean).map(([name, value]) => h('div', h('dt', name), h('dd', value))));

/** Shows the node's sentence about the loss. Without a current assessment, the loss is unknown. */
export function lossSentence(protection) {
  if (!protection) return h('span.loss', h('strong.unknown', 'The loss of a failover is unknown'));
  if (protection.standby_for) return h('span.loss', h('strong', `The link ${protection.standby_for} has taken over the topics`));
  const { summary, loss, level, cut } = protection;
  const hasAge = loss.offsets != null && loss.ms != null && level !== 'UNPROTECTED';
  const [headline, ...details] = withAge(summary, loss).split('; ');
  return h('span.loss', h('strong', { class: loss.offsets == null ? 'unknown' : null }, sentence(headline)),
    hasAge && muted(` (${duration(loss.ms)} behind)`),
    cut && muted(cut.consistent ? ` · ${cut.as_of ? `Consistent as of ${ago(cut.as_of)}` : 'No transactions'}` : ' · Not consistent'),
    details.length > 0 && h('small', sentence(details.join('; '))));
}

const folded = (noun, items) =>
  items.length > 0 && h('details.folded', h('summary', count(items.length, noun)), h('ul', items.map(item => h('li', item))));

/** Shows one banner for each cause, with its effects inside. Routine remarks open on request. `showFix` takes a risk. */
export function riskNotices(protection, showFix = risk => h('p.muted', risk.fix)) {
  const { risks, notes = [] } = protection;
  const riskText = risk => [h('p', `${sentence(risk.message)}.`), showFix(risk)];
  const unusual = risks.filter(risk => !risk.routine);
  const causeOf = risk => risk.caused_by && unusual.find(cause => !cause.caused_by && cause.code === risk.caused_by);
  const banner = risk => notice(risk.tone ?? { NOTICE: 'plain', WARNING: 'warn' }[risk.severity] ?? 'bad', riskText(risk),
    risk.reason && h('p.muted', sentence(risk.reason)),
    folded('effect', unusual.filter(effect => causeOf(effect) === risk).map(effect => sentence(effect.message))));
  return [
    unusual.filter(risk => !causeOf(risk)).map(banner),
    folded('routine note', [...risks.filter(risk => risk.routine).map(riskText), ...notes.map(sentence)]),
  ];
}

/** Shows the loss and the risks in a stop's dialog, with the fixes folded. A failover is itself the fix of an outage. */
export function assessment(protection, isFailover = false) {
  const showFix = risk => !(isFailover && risk.code === 'SOURCE_UNAVAILABLE') && h('details.folded', h('summary', 'Fix'), h('p.muted', risk.fix));
  return [h('div.card.recovery', lossSentence(protection), protection && badge(protectionState({ protection }))), protection && riskNotices(protection, showFix)];
}

/** The codes of the risks that explain each health value. A missing source topic can lead to any value. */
const HEALTH_CAUSES = {
  FAILED: ['LINK_TAKEN', 'CLUSTER_UNUSABLE', 'SOURCE_UNAVAILABLE', 'MIRROR_FAILED', 'LOGS_DIVERGED'],
  SOURCE_UNAVAILABLE: ['SOURCE_UNAVAILABLE'],
  DESTINATION_UNAVAILABLE: ['CLUSTER_UNUSABLE'],
};

/** Shows the risks of a link or a topic. The reason for its health gets a banner only if no risk explains it. */
export function problemNotices({ health, health_reason: reason, protection }, showFix) {
  if (!reason || protection.risks.some(risk => risk.message === reason)) return riskNotices(protection, showFix);
  const codes = reason.includes('SOURCE_TOPIC_MAY_BE_DELETED') ? ['SOURCE_TOPIC_MISSING'] : HEALTH_CAUSES[health] ?? [];
  const cause = protection.risks.find(risk => !risk.caused_by && codes.includes(risk.code));
  const risks = protection.risks.map(risk => (risk === cause ? { ...risk, reason, tone: 'bad' } : risk));
  return [!cause && notices(tone(health), [reason]), riskNotices({ ...protection, risks }, showFix)];
}

export function command(line) {
  const copy = async ({ currentTarget }) => {
    const code = currentTarget.previousSibling;
    getSelection().selectAllChildren(code);
    // Without HTTPS there is no clipboard API. The selection then remains for the user to copy.
    await navigator.clipboard?.writeText(code.textContent).catch(() => {});
  };
  return h('div.command', h('pre', line), button('Copy', copy, 'small'));
}

/** Shows a poll: a placeholder, its error, or `view` of its data. Data that could not be refreshed is marked. */
export function loaded(entry, view) {
  const retry = button('Try again', () => reload(entry), 'small');
  if (entry.data === undefined && entry.error) {
    return h('div.failure', notice('bad', h('p', sentence(entry.error.message)), retry));
  }
  if (entry.data === undefined) {
    return h('div.skeleton', { role: 'status', 'aria-label': 'Loading' }, h('span'), h('span'), h('span'));
  }
  return h('div.stack',
    entry.error && notice('bad', h('p', `This is the state at ${clock(entry.at)}. ${sentence(entry.error.message)}`), retry),
    h('div.stack', { class: entry.error && 'stale' }, view(entry.data)));
}
