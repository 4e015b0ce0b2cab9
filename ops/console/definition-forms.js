// Fields for the usual rules, policies and sinks. They write the editor's JSON, which remains for everything else.
import { milliseconds } from './chart.js';
import { h } from './parts.js';

/**
 * @typedef {Record<string, string>} Values
 * @typedef {{ key: string, label: string, choices?: Values, type?: string, isShown?: (values: Values) => boolean }} Field
 * @typedef {{ fields: Field[], read: (definition: any) => Values, write: (values: Values) => object }} Form
 */

const SEVERITIES = { critical: 'Critical', major: 'Major', warning: 'Warning' };
const minutesOf = (/** @type {string} */ duration = '') => String(milliseconds(duration) / 60_000);
const durationOf = (/** @type {string} */ minutes) => Number(minutes) ? `PT${minutes}M` : undefined;
const isThreshold = (/** @type {Values} */ { test }) => test !== 'silent';
const nameOf = (/** @type {{ role?: string, address?: string } | undefined} */ to) => to?.role ?? to?.address ?? '';
const recipient = (/** @type {string} */ name) => name.includes('@') ? { address: name } : { role: name };

/** @type {Record<string, Form>} */
const FORMS = {
  rules: {
    fields: [
      { key: 'kind', label: 'Devices whose tag “kind” is (empty: all)' },
      { key: 'test', label: 'Raise an alarm if', choices: { '>': 'a value is above a limit', '<': 'a value is below a limit', silent: 'the device is silent' } },
      { key: 'property', label: 'Reported property', isShown: isThreshold },
      { key: 'limit', label: 'Limit', type: 'number', isShown: isThreshold },
      { key: 'minutes', label: 'For at least (minutes)', type: 'number' },
      { key: 'severity', label: 'Severity', choices: SEVERITIES },
      { key: 'title', label: 'Title, such as “{device} is too warm” (optional)' },
      { key: 'instruction', label: 'Instruction (optional)' },
    ],
    read(rule) {
      const [, property = 'temperature', test = 'silent', limit = '8'] = rule.when?.match(/^properties\.reported\.([\w.]+) ([<>]) (-?[\d.]+)$/) ?? [];
      return { kind: rule.where?.match(/^tags\.kind = '([^'\\]+)'$/)?.[1] ?? '', test, property, limit, minutes: minutesOf(rule.for ?? rule.silentFor), ...rule.alarm };
    },
    write: ({ kind, test, property, limit, minutes, severity, title, instruction }) => ({
      where: kind ? `tags.kind = '${kind.replace(/['\\]/g, '\\$&')}'` : undefined,
      ...test === 'silent' ? { silentFor: durationOf(minutes) ?? 'PT0M' } : { when: `properties.reported.${property} ${test} ${limit}`, for: durationOf(minutes) },
      alarm: { severity, title: title || undefined, instruction: instruction || undefined },
    }),
  },
  policies: {
    fields: [
      { key: 'severity', label: 'Alarms', choices: { critical: 'Critical', 'critical major': 'Critical and major', '': 'All' } },
      { key: 'first', label: 'First tell (a role, or an e-mail address)' },
      { key: 'second', label: 'If nobody acknowledges, tell (optional)' },
      { key: 'minutes', label: 'After (minutes)', type: 'number', isShown: ({ second }) => second !== '' },
      { key: 'fallback', label: 'If a step reaches nobody, tell' },
    ],
    read: ({ severity = [], steps: [first, second], fallback }) =>
      ({ severity: ['critical', 'major'].slice(0, severity.length).join(' '), first: nameOf(first.to), second: nameOf(second?.to), minutes: minutesOf(second?.after ?? 'PT15M'), fallback: nameOf(fallback) }),
    write: ({ severity, first, second, minutes, fallback }) => ({
      severity: severity ? severity.split(' ') : undefined,
      steps: [{ to: recipient(first) }, ...second ? [{ after: durationOf(minutes), to: recipient(second) }] : []],
      fallback: recipient(fallback),
    }),
  },
  sinks: {
    fields: [
      { key: 'format', label: 'Receiver', choices: { webhook: 'Webhook', chat: 'Slack or Mattermost', email: 'Mail server', alertmanager: 'Alertmanager', mqtt: 'MQTT broker', heartbeat: 'Heartbeat monitor' } },
      { key: 'url', label: 'URL (smtp://USER:PASSWORD@HOST:587 for a mail server)' },
      { key: 'from', label: 'Sender’s address', isShown: ({ format }) => format === 'email' },
    ],
    read: ({ format, url = '', from = '' }) => ({ format: format === 'influx' ? '' : format, url, from }),
    write: ({ format, url, from }) => ({ format, url: url || undefined, from: format === 'email' ? from : undefined }),
  },
};

/** A text that is equal for equal definitions, however their members are ordered and their durations spelled. @param {unknown} definition */
const canonical = definition => JSON.stringify(definition, (key, value) => ['for', 'silentFor', 'after'].includes(key) && value ? milliseconds(value)
  : value?.constructor === Object ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => a.localeCompare(b))) : value);

/**
 * The fields for a definition; null if they would lose a part of it.
 * @param {string} collection @param {object} definition @param {(definition: object) => void} changed
 */
export function definitionFields(collection, definition, changed) {
  const form = FORMS[collection], values = form?.read(definition);
  if (!form || canonical(form.write(values)) !== canonical(definition)) return null;
  const labels = form.fields.map(({ key, label, choices, type }) => {
    const oninput = (/** @type {any} */ { currentTarget }) => {
      values[key] = currentTarget.value.trim();
      show();
      changed(form.write(values));
    };
    return h('label', label, choices ? h('select', { id: `field-${key}`, oninput }, Object.entries(choices).map(([value, text]) => h('option', { value, selected: value === values[key] }, text)))
      : h('input', { id: `field-${key}`, type, step: type && 'any', value: values[key], oninput, spellcheck: 'false', autocomplete: 'off' }));
  });
  const show = () => form.fields.forEach(({ isShown }, at) => { labels[at].hidden = isShown?.(values) === false; });
  show();
  return h('div', { class: 'fields' }, labels);
}
