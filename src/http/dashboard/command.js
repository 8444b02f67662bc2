/* SPDX-License-Identifier: Apache-2.0 */
/* Builds shell commands for this cluster, and shows them with a copy button. */

import { META } from './api.js';
import { h } from './dom.js';

/**
 * @import {Keyspace, Mode, Status} from './api.js'
 * @import {Page} from './dashboard.js'
 */

const DEFAULT_ADDRESS = '127.0.0.1:6379';
const LOOPBACK_ADDRESS = /^(127(\.\d+){3}|\[::1\]|localhost):\d+$/;
/** The suggested benchmarks write 1,000 keys each. */
const TRIAL_KEYS_MAX = 2500;
const FEEDBACK_MS = 2000;

/** @param {string} word */
function quote(word) {
  return /^[\w.,:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Joins words to a command, and adds the server's TLS options, which are already quoted.
 * @param {Status} status
 * @param {string[]} words
 */
function connectCommand(status, words) {
  return [...words.map(quote), ...(status.tls_options ? [status.tls_options] : [])].join(' ');
}

/** @param {Status} status */
function clientAddress(status) {
  return status.servers.find((server) => server.name === status.server)?.client ?? DEFAULT_ADDRESS;
}

/**
 * Returns whether `sennit bench --keyspace` can reach the keyspace, which needs a key prefix.
 * @param {Keyspace} keyspace
 */
export function isBenchable({ name, policy }) {
  return name !== META && policy?.database === undefined;
}

/**
 * Returns whether the cluster is evidently a trial, like that of `sennit up`: only its own machine
 * can reach it, nothing protects it, and it has almost no data.
 * @param {Status} status
 */
function isTrial({ password, tls_options: tls, servers, backups, keyspaces, keyspaces_omitted: omitted }) {
  return !password && !tls && backups.length === 0 && omitted === 0
    && servers.every(({ client }) => LOOPBACK_ADDRESS.test(client))
    && keyspaces.every(({ name, keys, mirror }) => name === META || (!mirror && keys !== null && keys <= TRIAL_KEYS_MAX));
}

/**
 * Returns whether the page may suggest a benchmark. A benchmark writes keys, which would be wrong
 * in production and during an incident.
 * @param {Status} status
 */
export function maySuggestBench(status) {
  return isTrial(status) && status.health.level !== 'unavailable' && status.servers.every((server) => server.reachable);
}

/**
 * @param {Status} status
 * @param {string[]} options
 */
export function benchCommand(status, ...options) {
  const address = clientAddress(status);
  return connectCommand(status, [
    'sennit', 'bench', ...options, '--keys', '1000',
    ...(address === DEFAULT_ADDRESS ? [] : ['--server', address]),
  ]);
}

/**
 * @param {Status} status
 * @param {string} example The name of the new keyspace. A number is appended if the name is taken.
 * @param {Mode} mode
 */
export function createCommand(status, example, mode) {
  const taken = new Set(status.keyspaces.map((keyspace) => keyspace.name));
  let name = example;
  for (let i = 2; taken.has(name); i++) name = `${example}${i}`;
  const [, host = '127.0.0.1', port = '6379'] = /^\[?(.*?)\]?:(\d+)$/.exec(clientAddress(status)) ?? [];
  const connect = status.redis_cli ?? connectCommand(status, [
    'redis-cli',
    ...(host === '127.0.0.1' ? [] : ['-h', host]),
    ...(port === '6379' ? [] : ['-p', port]),
    ...(status.password ? ['--askpass'] : []),
  ]);
  return `${connect} KEYSPACE CREATE ${quote(name)} MODE ${mode}`;
}

/**
 * Copies the text of an element, and returns whether that worked. If not, the text is selected.
 * @param {Element} element
 */
async function copy(element) {
  try {
    await navigator.clipboard.writeText(element.textContent ?? '');
    return true;
  } catch {
    // Browsers provide navigator.clipboard only on HTTPS and localhost.
    getSelection()?.selectAllChildren(element);
    return document.execCommand('copy');
  }
}

/**
 * Shows a command. A span for each word prevents a line break within an option such as --server.
 * @param {string} command
 */
export function commandCode(command) {
  return h('code', {}, command.split(/( +)/).map((word) => (word.trim() ? h('span', {}, word) : word)));
}

/**
 * @param {Page} page
 * @param {string} command
 */
export function commandBox({ choices, choose, announce }, command) {
  /** @param {Event} event */
  async function onclick(event) {
    const code = /** @type {Element} */ (/** @type {Element} */ (event.currentTarget).previousElementSibling);
    const copied = { command, label: await copy(code) ? 'Copied' : 'Press Ctrl+C' };
    choose({ copied });
    announce(copied.label);
    setTimeout(() => choices.copied === copied && choose({ copied: null }), FEEDBACK_MS);
  }
  const label = choices.copied?.command === command ? choices.copied.label : 'Copy';
  return h('div.command', {},
    commandCode(command),
    h('button', { type: 'button', onclick, 'aria-label': `${label}: ${command}` }, label));
}
