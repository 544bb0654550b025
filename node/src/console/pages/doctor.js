// The findings of `lockstep doctor` for a link or a cluster.

import { getSlowly, poll, reload } from '../api.js';
import { h } from '../ui/dom.js';
import { clock, sentence, tone } from '../ui/format.js';
import { badge, command, loaded, muted, notice, spinner } from '../ui/widgets.js';

const READINESS = { READY: 'A failover would work now.', UNCERTAIN: 'A failover may be delayed.', BLOCKED: 'A failover is blocked.' };

/** A check makes every node contact the brokers, so it runs once and then only on request. */
export const pollDoctor = target => poll(target, Infinity, getSlowly);

export function forecast({ readiness, obstacles, remarks }) {
  return notice(tone(readiness), h('strong', READINESS[readiness]), [...obstacles, ...remarks].map(text => h('p', `${sentence(text)}.`)));
}

/** With `check`, shows only the findings of that check. */
export function doctorReport(target, check) {
  const report = pollDoctor(target);
  if (!report.data && !report.error) return h('div.padded', spinner('Checking from every node…'));
  const again = h('button.small', { type: 'button', disabled: report.isLoading, onclick: () => reload(report) }, 'Check again');
  return loaded(report, ({ findings, failover }) => h('div',
    h('div.toolbar', muted(`Checked at ${clock(report.at)}`), again),
    failover && !check && h('div.padded', forecast(failover)),
    h('ul.findings', findings.filter(finding => !check || finding.check === check).map(finding => h('li',
      h('div', badge(finding.severity)),
      h('div', h('p', sentence(finding.message)), finding.advice && h('p.muted', finding.advice), finding.commands.map(command)))))));
}
