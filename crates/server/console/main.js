// Starts the console: signs in, draws the frame, and chooses the page from the address.

import { closeDialog, dialog } from './actions/dialog.js';
import { linkAt, pollCodes, pollFleet, session, signIn, signOut, withPolls } from './api.js';
import { clusterPage, clustersPage } from './pages/clusters.js';
import { eventsPage } from './pages/events.js';
import { fleetPage } from './pages/fleet.js';
import { linkPage } from './pages/link.js';
import { loginPage } from './pages/login.js';
import { overviewPage } from './pages/overview.js';
import { topicPage } from './pages/topic.js';
import { leaderOf } from './stage.js';
import { clearPageState, h, mount, redraw } from './ui/dom.js';
import { sentence } from './ui/format.js';
import { button, command, empty, icon, notice } from './ui/widgets.js';

const THEME = 'lockstep.theme';
const SECTIONS = [['', 'Overview', 'overview'], ['clusters', 'Clusters', 'cluster'], ['fleet', 'Fleet', 'fleet'], ['events', 'Events', 'events']];

function route() {
  try {
    return location.hash.slice(2).split('?')[0].split('/').map(decodeURIComponent);
  } catch {
    return ['invalid'];
  }
}

function page([section, cluster, link, tab, topic]) {
  if (section === '') return overviewPage();
  if (section === 'links' && link) {
    return tab === 'topics' && topic ? topicPage(linkAt(cluster, link), topic) : linkPage(linkAt(cluster, link), tab);
  }
  if (section === 'clusters') return cluster ? clusterPage(cluster) : clustersPage();
  if (section === 'fleet') return fleetPage();
  if (section === 'events') return eventsPage();
  return empty('There is no such page', 'Check the address.', h('a', { href: '#/' }, 'Go to the overview'));
}

function switchTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const next = (document.documentElement.dataset.theme || system) === 'dark' ? 'light' : 'dark';
  // Returning to the system's theme follows the system again.
  localStorage.setItem(THEME, next === system ? '' : next);
  applyTheme();
}

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? '';
}

function sidebar(section, fleet) {
  const { name, role } = session.caller;
  const entry = ([target, label, symbol]) =>
    h('a', { href: `#/${target}`, 'aria-current': target === section && 'page' }, icon(symbol), label);
  return h('aside.sidebar',
    h('a.brand', { href: '#/' }, h('img', { src: 'console/icon.svg', alt: '' }), 'Lockstep'),
    h('nav', { 'aria-label': 'Main' }, SECTIONS.map(entry)),
    h('div.account',
      h('div.who', h('strong', name ?? 'No API keys'), h('span.muted', name ? role : 'Everyone is an admin')),
      h('button.quiet', { type: 'button', 'aria-label': 'Switch between light and dark', onclick: switchTheme }, icon('theme')),
      name && !session.isProxied && button('Sign out', () => signOut(), 'small')),
    h('p.served', fleet && `${fleet.node_name} · version ${fleet.version}`));
}

function fleetProblem(fleet) {
  const lost = fleet.lost_majority;
  if (lost && !fleet.stopped) return notice('bad', h('strong', lost.message), h('p', lost.fix), command(lost.command));
  if (fleet.split && !fleet.stopped && !leaderOf(fleet)) return notice('bad', 'This node reaches no Raft leader, so its data may be old.');
  const problem = fleet.stopped ?? (leaderOf(fleet) ? null : 'The fleet has no Raft leader');
  return problem && notice('bad', `${problem}. This node accepts no change, and its data may be old.`);
}

function failedPaths({ messages, advice }) {
  return notice('warn', h('strong', 'Network paths have failed, or nodes have stopped.'),
    [...messages.map(sentence), ...advice].map(line => h('p', line)));
}

function view() {
  if (!session.isChecked) return null;
  if (!session.caller) {
    closeDialog();
    return loginPage();
  }
  const [parts, fleet] = [route(), pollFleet().fresh];
  // Every page keeps the table, so that it is not loaded again after each navigation.
  pollCodes();
  return h('div.app',
    button('Skip to the content', () => document.querySelector('main').focus(), 'skip'),
    sidebar(parts[0] === 'links' ? '' : parts[0], fleet),
    h('main.stack', { tabindex: -1 },
      fleet && fleetProblem(fleet),
      fleet?.split && failedPaths(fleet.split),
      page(parts)),
    dialog());
}

let shown = route();
addEventListener('hashchange', () => {
  // The tabs of a link share one page, and keep its scroll position and focus.
  const identity = ([section, cluster, link, , topic]) => [section, cluster, link, topic].join('/');
  if (identity(shown) !== identity(route())) {
    scrollTo(0, 0);
    document.querySelector('main')?.focus({ preventScroll: true });
  }
  shown = route();
  clearPageState();
  closeDialog();
  redraw();
});
addEventListener('resize', redraw);
addEventListener('keydown', event => {
  const filter = document.querySelector('main [type=search]');
  if (event.key !== '/' || !filter || event.target.closest('input:not([type=checkbox]), dialog')) return;
  event.preventDefault();
  filter.focus();
});

applyTheme();
mount(document.getElementById('app'), () => withPolls(view));
signIn();
