/* SPDX-License-Identifier: Apache-2.0 */
/* The four modes side by side. Each column shows one keyspace of its mode, or the mode's defaults
 * and the command that creates such a keyspace. */

import { META } from './api.js';
import { bar } from './chart.js';
import { benchCommand, commandBox, createCommand, isBenchable, maySuggestBench } from './command.js';
import { writeDiagram } from './diagram.js';
import { h } from './dom.js';
import { compareNames, latency, plural } from './format.js';
import { LIVE_MS } from './history.js';
import { name, section } from './widgets.js';

/**
 * @import {Keyspace, Mode} from './api.js'
 * @import {Page} from './dashboard.js'
 *
 * @typedef {object} Column
 * @property {Mode} mode
 * @property {Keyspace[]} candidates
 * @property {Keyspace | undefined} keyspace
 * @property {number | null} median
 * @property {number | null} p99
 */

/** @type {Record<Mode, {idea: string, example: string, acks: number}>} `acks` is for three replicas. */
const MODES = {
  raft: { idea: 'A leader orders the writes, and a majority stores them.', example: 'orders', acks: 2 },
  paxos: { idea: 'Any replica asks a majority. There are no elections.', example: 'flags', acks: 2 },
  primary: { idea: 'Leader-follower. You choose how many followers to wait for.', example: 'cache', acks: 1 },
  multi: { idea: 'Multi-master. Every replica accepts writes, even in a partition.', example: 'carts', acks: 1 },
};

/**
 * Picks the keyspace that the user chose, or else the first keyspace that has writes.
 * @param {Page} page
 * @param {Mode} mode
 * @returns {Column}
 */
function columnOf({ status, history, choices }, mode) {
  /** @param {Keyspace} keyspace */
  const hasWrites = (keyspace) => history.keyspace(keyspace.name).entries.some(({ rates }) => rates?.writes.some(Boolean));
  const candidates = status.keyspaces
    .filter((keyspace) => keyspace.mode === mode && keyspace.name !== META)
    .sort((a, b) => compareNames(a.name, b.name));
  const keyspace = candidates.find((candidate) => candidate.name === choices.compared[mode])
    ?? candidates.find(hasWrites)
    ?? candidates.at(0);
  const writes = keyspace && history.keyspace(keyspace.name).mean(LIVE_MS)?.writes;
  return { mode, candidates, keyspace, median: history.percentile(writes, 0.5), p99: history.percentile(writes) };
}

/**
 * @param {Page} page
 * @param {Column} column
 */
function picker({ choices, choose }, { mode, candidates, keyspace }) {
  if (candidates.length < 2) return keyspace && name(keyspace.name);
  /** @param {Event} event */
  function onchange(event) {
    const chosen = candidates[/** @type {HTMLSelectElement} */ (event.target).selectedIndex];
    choose({ compared: { ...choices.compared, [mode]: chosen.name } });
  }
  return h('select', { onchange, 'aria-label': `Keyspace of MODE ${mode}` },
    candidates.map((candidate) => h('option', { key: candidate.name, selected: candidate === keyspace }, candidate.name)));
}

/**
 * @param {Column} column
 * @param {number} longest The latency that fills a bar. All columns share this scale.
 */
function latencyBars({ median, p99 }, longest) {
  if (median === null || p99 === null) return h('p.quiet', {}, 'No writes in the last minute.');
  return h('div.latencies', {},
    h('span.quiet', {}, 'median'), bar(median / longest), h('strong', {}, latency(median)),
    h('span.quiet', {}, 'p99'), bar(p99 / longest), h('span', {}, latency(p99)));
}

/**
 * Shows how much is not replicated at this moment, if the reply does not wait for replication.
 * @param {Keyspace} keyspace
 */
function backlog({ acks, replicas, lag_entries: entries }) {
  if (acks > 1 || replicas === 1 || entries === null) return null;
  return h('small', {}, entries === 0
    ? 'Every reachable replica is up to date.'
    : `The slowest replica lacks ${plural(entries, 'log entry', 'log entries')}.`);
}

/**
 * @param {Page} page
 * @param {Column} column
 * @param {number} longest
 */
function modeColumn(page, column, longest) {
  const { mode, keyspace } = column;
  const { idea, example, acks } = MODES[mode];
  return h('div.column', { key: mode, id: `mode-${mode}` },
    h('div.title', {}, h('h3', {}, mode), picker(page, column)),
    h('p.quiet', {}, idea),
    h('figure', {},
      writeDiagram(keyspace ?? { mode, replicas: 3, acks, synced: true }),
      h('figcaption', {}, keyspace?.guarantee ?? `by default, on ${plural(acks, 'disk')} before OK`)),
    keyspace
      ? [
        h('div.fact', {}, h('h4', {}, 'Write latency'), latencyBars(column, longest)),
        h('div.fact', {}, h('h4', {}, 'A crash now would lose'), h('p', {}, keyspace.crash_loses), backlog(keyspace)),
      ]
      : h('div.unused', {},
        h('h4', {}, 'No keyspace uses this mode'),
        commandBox(page, createCommand(page.status, example, mode))));
}

/** @param {Page} page */
export function compareSection(page) {
  const columns = /** @type {Mode[]} */ (Object.keys(MODES)).map((mode) => columnOf(page, mode));
  const longest = Math.max(...columns.map((column) => column.p99 ?? 0));
  const names = columns.flatMap(({ keyspace }) => (keyspace && isBenchable(keyspace) ? [keyspace.name] : []));
  const lacksWrites = columns.some(({ keyspace, median }) => keyspace && isBenchable(keyspace) && median === null);
  const note = 'The path of one write. Solid replicas must have the write before OK; dashed replicas may get it later.';
  return section('compare', { title: 'Compare the modes', note },
    h('div.columns', {}, columns.map((column) => modeColumn(page, column, longest))),
    lacksWrites && names.length > 1 && maySuggestBench(page.status) && h('div.hint', {},
      h('p', {}, h('strong', {}, 'Measure the modes. '), 'This command writes 1,000 test keys to each keyspace in turn:'),
      commandBox(page, benchCommand(page.status, '--keyspace', names.join(','), '--rate', '500', '--seconds', '5'))));
}
