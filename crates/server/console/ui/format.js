// Turns the API's numbers and constants into words. An unknown value is always the word "unknown".

export const UNKNOWN = 'unknown';

const whole = new Intl.NumberFormat('en-US');
const short = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });
const threeDigits = value => String(Number(value.toPrecision(3)));

export const number = value => (value == null ? UNKNOWN : whole.format(value));
export const compact = value => (value == null ? UNKNOWN : short.format(value));
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;
export const sum = values => values.reduce((total, value) => total + value, 0);

export function size(bytes) {
  if (bytes == null) return UNKNOWN;
  const step = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${threeDigits(bytes / 1000 ** step)} ${['B', 'kB', 'MB', 'GB', 'TB'][step]}`;
}

export const rate = bytesPerSecond => (bytesPerSecond == null ? UNKNOWN : `${size(bytesPerSecond)}/s`);

export function duration(ms) {
  if (ms == null) return UNKNOWN;
  if (ms > 0 && ms < 1_000) return `${Math.ceil(ms)} ms`;
  const units = [[172_800_000, 86_400_000, 'd'], [7_200_000, 3_600_000, 'h'], [120_000, 60_000, 'min'], [0, 1_000, 's']];
  const [, size, unit] = units.find(([from]) => Math.max(ms, 0) >= from);
  const value = ms / size;
  return `${value < 10 ? Number(value.toFixed(1)) : Math.round(value)} ${unit}`;
}

export const clock = time => new Date(time).toLocaleTimeString('en-GB');
export const dateTime = time => new Date(time).toLocaleString('sv-SE');

/** Returns the age of a past time, such as "3 minutes ago". */
export function ago(time) {
  const seconds = Math.max(0, (Date.now() - new Date(time).getTime()) / 1_000);
  const [size, unit] = [[86_400, 'day'], [3_600, 'hour'], [60, 'minute']].find(([length]) => seconds >= 2 * length) ?? [1, 'second'];
  return `${count(Math.floor(seconds / size), unit)} ago`;
}

/** Shows the time of the last known lag in a node's text as an age. */
export const withAge = (text, { last_known_at: at }) => (at ? text.replace(`at ${at}`, ago(at)) : text);

/** Turns a constant such as `SOURCE_UNAVAILABLE` into "Source unavailable". */
export function words(constant) {
  return constant === 'OK' ? constant : sentence(constant.toLowerCase().replaceAll('_', ' '));
}

/** A quoted name and a command match first, so that they stay as they are. */
const VERBATIM = /(?<!\w)'[^']*'|\blockstep .*/;
const TIME = /(?<![\w=.-])(\d{4}-\d\d-\d\dT\d\d:\d\d(?::\d\d(?:\.\d+)?)?Z)/;
const AMOUNT = /(?<![\w=.,:-])(\d{4,})(?= (?:more )?(?:offsets|records|topics|partitions|groups|bytes)\b)|(?<=\boffset )(\d{4,})\b/;
const RAW_VALUES = new RegExp([VERBATIM, TIME, AMOUNT].map(pattern => pattern.source).join('|'), 'g');

/** Writes the times and the amounts in a node's message as the console writes its own. */
export const readable = text => text.replace(RAW_VALUES, (match, time, amount, offset) =>
  (time ? dateTime(time) : amount || offset ? number(BigInt(match)) : match));

/** Makes a message readable, and capitalizes it unless it begins with a name such as a config key. */
export const sentence = text => readable(text).replace(/^[a-z](?=[a-z]*( |$))/, letter => letter.toUpperCase());

/** The health values, from the least to the most urgent. */
const HEALTH = ['OFF', 'OK', 'WAITING', 'DEGRADED', 'UNKNOWN', 'STALLED', 'PARKED', 'SOURCE_UNAVAILABLE',
  'DESTINATION_UNAVAILABLE', 'FAILED'];

export const urgency = health => HEALTH.indexOf(HEALTH.includes(health) ? health : 'UNKNOWN');
export const needsAttention = health => urgency(health) >= urgency('DEGRADED');

/** A link has nothing to protect while the opposite link mirrors its topics. */
export const protectionState = ({ protection }) => (protection.standby_for ? 'STANDBY' : protection.level);

/** Returns the state that gives a link its colour: its health if that needs attention, and otherwise its protection. */
export const leadingState = link => (needsAttention(link.health) ? link.health : protectionState(link));

const TONES = {
  good: /^(OK|PROTECTED|ACTIVE|RUNNING|LIVE|CONNECTED|READY|CONFIRMED|OFFERED|DONE|IN_STEP|REVERSED|RESUMED|MIRRORED|IMPORTING)$/,
  bad: /FAILED|UNAVAILABLE|ERROR|^(AT_RISK|STALLED|PARKED|SILENT|DISCONNECTED|DELETED|BLOCKED|LOST|CONFLICT|ID_TAKEN|NOT_IMPORTED)$/,
  busy: /^(PENDING|WAITING|CHECKING|FILLING|QUIETING|STARTING|RELEASING)/,
  plain: /^(OFF|STOPPED|NOT_CONFIGURED|NOT_CHECKED|STANDBY|UNCHANGED|CANCELLED|RELEASED)$/,
};

/** Returns the colour of a state. A state that this version does not know is a warning. */
export const tone = state => Object.keys(TONES).find(name => TONES[name].test(state)) ?? 'warn';

/** Returns a command line that a POSIX shell splits into these arguments. */
export function commandLine(...parts) {
  const quote = word => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return ['lockstep', ...parts.flat(Infinity).filter(Boolean).map(quote)].join(' ');
}
