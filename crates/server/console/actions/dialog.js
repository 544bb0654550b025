// The dialog through which every change passes: a form, the dry run with the equal command line, and the outcome.
//
// An action has a `title`, and optionally `fields` with their initial `values`. A field with a `view` draws itself.
// The action's `plan` turns the values into:
//
// - `command`, the equal command line or a function of the dry run's result, and `about`, which says what will happen.
// - `dryRun()`, if the API has one, which throws if the change is refused, and `review(result)`, which shows its result. An error
//   can have `details` to show. A result can have a `consent` to deletions, which the user must give. Its
//   `release()` undoes what the consent has prepared, if the user leaves the review.
// - `destination`, the name of a cluster that the change needs and that the dry run does not contact.
// - `confirm`, the text to type if the change cannot be undone, and `button`, the label that applies the change.
// - `run(result)`, which applies it. It may return a view, which the dialog then shows until it is closed.

import { reloadAll } from '../api.js';
import { h, redraw, update } from '../ui/dom.js';
import { sentence } from '../ui/format.js';
import { button, command, notice, spinner } from '../ui/widgets.js';
import { destinationObstacle, fleetObstacle, verdict } from './verdict.js';

/** A dialog that shows the loss of a stop repeats its dry run this often. */
export const ASSESS_EVERY_MS = 5_000;

let current = null;
let opened = 0;

export function openDialog(action) {
  current = { action, key: ++opened, values: { ...action.values }, review: null, error: null };
  if (!action.fields) startReview(current);
  redraw();
}

function release({ review }) {
  if (review && !['running', 'done'].includes(review.step)) review.result?.consent?.release();
}

export function closeDialog() {
  if (current) release(current);
  // Closing the element returns the focus to the button that opened it.
  document.querySelector('dialog')?.close();
  current = null;
}

function dismiss() {
  closeDialog();
  redraw();
}

function leaveReview(state) {
  release(state);
  update(state, { review: null });
}

async function startReview(state) {
  release(state);
  let plan;
  try {
    plan = state.action.plan(state.values);
  } catch (error) {
    return update(state, { error });
  }
  // Each review has its own state, so a late response cannot approve values that have changed since.
  const review = { plan, step: 'checking', typed: '' };
  update(state, { review, error: null });
  try {
    update(review, { result: await plan.dryRun?.(), step: 'ready' });
  } catch (error) {
    update(review, { error, step: 'refused' });
  }
}

async function run(state) {
  const { review } = state;
  update(review, { step: 'running' });
  try {
    const outcome = await review.plan.run(review.result);
    if (outcome) update(review, { outcome, step: 'done' });
    else if (current === state) dismiss();
  } catch (error) {
    update(review, { error, step: 'failed' });
  }
  reloadAll();
}

const canRun = ({ step, plan, typed, result }) => step === 'ready' && (result?.consent?.isGiven() ?? true) && (!plan.confirm || typed === plan.confirm);

export function dialog() {
  if (!current) return null;
  const state = current;
  const { action, review } = state;
  const onsubmit = event => {
    event.preventDefault();
    if (!review) startReview(state);
    else if (canRun(review)) run(state);
  };
  const oncancel = event => review?.step === 'running' && event.preventDefault();
  const onclose = () => current === state && dismiss();
  const [body, buttons, approval] = review ? reviewStep(state) : formStep(state);
  return h('dialog', { key: state.key, mounted: element => element.showModal(), oncancel, onclose, 'aria-labelledby': 'dialog-title' },
    h('form', { onsubmit },
      h('h2', { id: 'dialog-title' }, action.title),
      h('div.body.stack', { key: review ? 'review' : 'form' }, body),
      // Only the body scrolls, so all that the button waits for is in view.
      h('footer', approval, h('div.buttons', buttons))));
}

function formStep({ action, values, error }) {
  return [
    [action.fields(values).map(spec => spec.view ?? field(spec, values)), error && notice('bad', error.message)],
    [button('Cancel', dismiss), h('button.primary', { type: 'submit' }, 'Review')],
  ];
}

function reviewStep(state) {
  const { plan, step, result, error, outcome } = state.review;
  if (step === 'done') return [outcome(), button('Close', dismiss, 'primary')];
  const hasPassed = step === 'ready' || step === 'running';
  const confirmation = plan.confirm && hasPassed && h('label.field', { key: 'confirmation' },
    h('span', 'This cannot be undone. Type ', h('code', plan.confirm), ' to confirm.'),
    h('input', {
      name: 'confirmation', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false',
      mounted: input => input.focus({ preventScroll: true }),
      oninput: ({ target }) => update(state.review, { typed: target.value.trim() }),
    }));
  const consent = hasPassed && result?.consent?.isNeeded && h('div.consent', result.consent.view());
  const findings = hasPassed && [fleetObstacle(), plan.destination && destinationObstacle(plan.destination), plan.review?.(result)];
  const body = [
    h('p', plan.about),
    step === 'checking' && spinner('Running the dry run…'),
    error && notice('bad', h('strong', step === 'refused' ? 'The dry run failed' : 'The request failed'),
      h('p.lines', sentence(error.message)),
      step === 'failed' && !(error.status < 500) && h('p', 'The change may have been applied. Check before you repeat it.')),
    error?.details && h('div.stack', error.details),
    hasPassed && h('div.review', plan.dryRun && verdict([findings, consent]), findings),
    h('div.field', h('span', 'The same on the command line'), command(typeof plan.command === 'function' ? plan.command(result) : plan.command)),
  ];
  const back = state.action.fields ? button('Back', () => leaveReview(state)) : button('Cancel', dismiss);
  const apply = h('button', { type: 'submit', class: plan.confirm ? 'danger solid' : 'primary', disabled: !canRun(state.review) }, plan.button);
  return [body, [step === 'running' ? spinner('Applying…') : back, error ? button('Repeat the dry run', () => startReview(state)) : apply], [consent, confirmation]];
}

/** A field has a `name` and a `label`. Its `type` is text, `checkbox` or `lines`, or it has `options` to choose from. */
export function field({ name, label, hint, type, options, ...attributes }, values) {
  // A pasted value often has a space at its end.
  const read = ({ checked, value }) => (type === 'checkbox' ? checked : type === 'lines' ? value : value.trim());
  const oninput = ({ target }) => update(values, { [name]: read(target) });
  const shared = { name, oninput, onchange: oninput, ...attributes };
  if (type === 'checkbox') {
    return h('label.check', { key: name }, h('input', { ...shared, type, checked: values[name] }), h('span', label, h('small', hint)));
  }
  const text = { ...shared, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };
  const option = ([value, title]) => h('option', { value, selected: value === (values[name] ?? '') }, title);
  let control = h('input', { ...text, type, value: values[name] });
  if (options) control = h('select', shared, options.map(option));
  if (type === 'lines') control = h('textarea', { ...text, rows: 3, mounted: area => (area.value = values[name] ?? '') });
  return h('label.field', { key: name }, h('span', label), control, hint && h('small', hint));
}

/** Parses lines of `key=value`. The error does not repeat a line, because it may hold a secret. */
export function parseConfigs(text = '') {
  return text.split('\n').flatMap((line, index) => {
    if (/^\s*(#|$)/.test(line)) return [];
    const [, name, value] = line.match(/^\s*([^=\s]+)\s*=(.*)$/) ?? [];
    if (!name) throw new Error(`Line ${index + 1} is not of the form key=value. Write each config on one line.`);
    return [{ name, value: value.trim() }];
  });
}

const mayBeSecret = ({ name, value }) =>
  /sasl|ssl|https|jaas|auth|pass|secret|token|credential/i.test(name) || /(password|secret)\w*\s*=|PRIVATE KEY/i.test(value);

/** Returns the flags for `configs`. Those that may be secrets go into a file, which keeps them out of the shell's history. */
export const configFlags = configs => [
  configs.some(mayBeSecret) && ['--config', 'client.properties'],
  configs.filter(config => !mayBeSecret(config)).map(({ name, value }) => ['--config', `${name}=${value}`]),
];

/** Returns the sentence that explains the file of `configFlags`, or nothing if there is no file. */
export const configFileNote = configs =>
  (configs.some(mayBeSecret) ? ' In the command, client.properties holds your login and TLS configs.' : '');
