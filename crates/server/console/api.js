// Sends every request to the node, holds the API key, and keeps the data of the visible page fresh.
//
// The key travels in a header that only this page can set. Behind a sign-on proxy, the page has no key, and the proxy
// turns its own cookie into a token. The node refuses such a request if another site has sent it.

import { redraw, update } from './ui/dom.js';

const KEY = 'lockstep.key';
const ROLES = ['viewer', 'operator', 'admin'];
const READ_TIMEOUT_MS = 20_000;
/** The CLI's limit, which the node's slowest operations stay below. */
const SLOW_TIMEOUT_MS = 60_000;
const TICK_MS = 250;

/** `caller` is the response of `/session`, or null while nobody is signed in. `isProxied` means single sign-on. */
export const session = { caller: null, isChecked: false, isProxied: false, error: null };

export const hasRole = role => ROLES.indexOf(session.caller?.role) >= ROLES.indexOf(role);

/** A template tag that percent-encodes each value of a path or query. */
export const path = (parts, ...values) => String.raw({ raw: parts }, ...values.map(encodeURIComponent));

/** The addresses of a link: in the two parts of the API, and in the console. */
export function linkAt(cluster, name) {
  return {
    cluster,
    name,
    kafka: path`kafka/v3/clusters/${cluster}/links/${name}`,
    own: path`lockstep/v1/clusters/${cluster}/links/${name}`,
    page: path`#/links/${cluster}/${name}`,
    flags: ['--link', name, '--cluster', cluster],
  };
}

/** Sends a request to a path below the page's own. A failure throws an error with the HTTP `status`, if any. */
export async function request(method, target, body, timeout = SLOW_TIMEOUT_MS) {
  const key = sessionStorage.getItem(KEY);
  // With this `accept`, oauth2-proxy responds to an ended session with 401 instead of its sign-in page.
  const headers = { accept: 'application/json', 'x-lockstep-console': '1' };
  if (key) headers.authorization = `Bearer ${key}`;
  if (body) headers['content-type'] = 'application/json';
  let response, text;
  try {
    const signal = AbortSignal.timeout(timeout);
    response = await fetch(target, { method, headers, body: body && JSON.stringify(body), signal, redirect: 'manual' });
    text = await response.text();
  } catch {
    throw new Error('The node does not respond. Check that it runs, or open the console of another node.');
  }
  const isJson = response.headers.get('content-type')?.includes('json');
  const reply = isJson && text ? JSON.parse(text) : null;
  if (response.ok) return reply;
  // Other proxies redirect to their sign-in page. A node never redirects.
  const status = response.type === 'opaqueredirect' ? 401 : response.status;
  const error = new Error(reply?.message ?? (status === 401 ? 'the session has ended' : `The request failed with status ${status}.`));
  if (status === 401 && session.caller) signOut(error);
  const hadCredentials = status === 403 || Boolean(response.headers.get('www-authenticate')?.includes('invalid_token'));
  throw Object.assign(error, { status, hadCredentials });
}

export const get = target => request('GET', target, undefined, READ_TIMEOUT_MS);
/** Reads something for which the node asks the brokers. */
export const getSlowly = target => request('GET', target);

/** Reads all pages of a list. */
export async function getAll(target) {
  const rows = [];
  for (let next = `${target}${target.includes('?') ? '&' : '?'}page_size=1000`; next; ) {
    const page = await getSlowly(next);
    rows.push(...page.data);
    next = page.metadata.next?.slice(1);
  }
  return rows;
}

/** Asks the node who the caller is, with `key` or else with the key that this tab has stored. */
export async function signIn(key) {
  if (key) sessionStorage.setItem(KEY, key);
  const hasKey = sessionStorage.getItem(KEY) !== null;
  try {
    const caller = await get('lockstep/v1/session');
    update(session, { caller, isChecked: true, isProxied: !hasKey && Boolean(caller.name?.startsWith('oidc:')), error: null });
  } catch (error) {
    session.isProxied = !hasKey && Boolean(error.hadCredentials);
    signOut(error.status === 401 && !hasKey && !session.isProxied ? null : error);
  }
}

export function signOut(error = null) {
  sessionStorage.removeItem(KEY);
  polls.clear();
  update(session, { caller: null, isChecked: true, error });
}

const polls = new Map();

/**
 * Returns `{ data, error, at, isLoading }` for a path, and reloads it for as long as each redraw asks for it.
 * After an error, `data` is the last result and `fresh` is absent.
 */
export function poll(target, everyMs = 2_000, load = get) {
  if (!polls.has(target)) polls.set(target, { dueAt: 0 });
  return Object.assign(polls.get(target), { everyMs, load: () => load(target), isUsed: true });
}

/** Runs `view`, starts the requests that it has asked for, and drops the data that it no longer shows. */
export function withPolls(view) {
  polls.forEach(entry => (entry.isUsed = false));
  const result = view();
  polls.forEach((entry, target) => entry.isUsed || polls.delete(target));
  loadDue();
  return result;
}

export function reload(entry) {
  entry.dueAt = 0;
  loadDue();
  redraw();
}

export function reloadAll() {
  polls.forEach(reload);
}

function loadDue() {
  for (const entry of polls.values()) {
    const isWanted = !document.hidden || entry.dueAt === 0;
    if (isWanted && !entry.isLoading && entry.dueAt <= performance.now()) load(entry);
  }
}

async function load(entry) {
  const startedAt = performance.now();
  Object.assign(entry, { isLoading: true, dueAt: Infinity });
  try {
    const data = await entry.load();
    Object.assign(entry, { data, fresh: data, error: null, at: Date.now() });
  } catch (error) {
    Object.assign(entry, { error, fresh: undefined, data: error.status === 404 ? undefined : entry.data });
  }
  // A slow node is asked less often. A reload that was requested meanwhile has left `dueAt` at 0.
  const now = performance.now();
  update(entry, { isLoading: false, dueAt: Math.min(entry.dueAt, now + Math.max(entry.everyMs, now - startedAt)) });
}

setInterval(loadDue, TICK_MS);

/** Each read of this list makes the node contact every cluster. */
export const pollClusters = () => poll('lockstep/v1/clusters', 15_000, getAll);
export const pollConfigs = at => poll(`${at.kafka}/configs`, 10_000);
export const pollFleet = () => poll('lockstep/v1/fleet', 3_000);
/** The table of `lockstep explain` changes only with an upgrade of the node. */
export const pollCodes = () => poll('lockstep/v1/codes', 300_000);
/** Returns the `meaning`, `consequence` and `fix` of a code, once the table has arrived. */
export const explain = (family, code) => pollCodes().data?.codes.find(entry => entry.family === family && entry.code === code);
