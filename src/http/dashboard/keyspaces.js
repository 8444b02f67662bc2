/* SPDX-License-Identifier: Apache-2.0 */
/* The table of keyspaces. Its filter and its order also apply to the topology. */

import { META } from './api.js';
import { bar, sparkline } from './chart.js';
import { benchCommand, commandBox, maySuggestBench } from './command.js';
import { h, visible } from './dom.js';
import { UNKNOWN, bytes, compareNames, count, duration, latency, plural, rate } from './format.js';
import { LIVE_MS, requestRate } from './history.js';
import { chartSpan, errorTone } from './overview.js';
import { LEVELS, expander, icon, name, section, table } from './widgets.js';

/**
 * @import {Keyspace, Thresholds} from './api.js'
 * @import {Page} from './dashboard.js'
 */

const FIRST_ROWS = 10;
const COLUMNS = ['Keyspace', 'Mode', 'Guarantee', '>Requests/s', '>p99', '>Errors/s', '>May fail', '>Lag', '>Conflicts'];

/**
 * Puts unhealthy keyspaces first. The order ignores the traffic, so that rows stay in place.
 * @param {Keyspace} a
 * @param {Keyspace} b
 */
function compareKeyspaces(a, b) {
  const levels = Object.keys(LEVELS);
  return levels.indexOf(a.health.level) - levels.indexOf(b.health.level)
    || Number(a.name === META) - Number(b.name === META)
    || compareNames(a.name, b.name);
}

/**
 * Returns the keyspaces to display, and the button that displays the rest.
 * @param {Page} page
 */
export function listedKeyspaces({ status, choices, choose }) {
  const filter = choices.filter.trim().toLowerCase();
  const matches = status.keyspaces
    .filter((keyspace) => visible(keyspace.name).toLowerCase().includes(filter) || keyspace.mode === filter)
    .sort(compareKeyspaces);
  return {
    keyspaces: choices.allKeyspaces ? matches : matches.slice(0, FIRST_ROWS),
    more: matches.length > FIRST_ROWS && expander(choices.allKeyspaces, plural(matches.length, 'keyspace'),
      () => choose({ allKeyspaces: !choices.allKeyspaces })),
  };
}

/**
 * Describes the data size and the evictions of a keyspace with MAXMEMORY or EVICT.
 * @param {Keyspace} keyspace
 */
function usage({ data_bytes: size, data_limit_bytes: limit, evicted_keys: evicted }) {
  if (typeof size !== 'number') return null;
  return h('small', {}, bytes(size), limit ? ` of ${bytes(limit)}` : null, evicted ? `, ${count(evicted)} evicted` : null);
}

/**
 * Describes how far a mirror of another cluster is behind its source.
 * @param {Keyspace} keyspace
 * @param {Thresholds} thresholds
 */
function mirrorProgress({ mirror }, thresholds) {
  if (!mirror) return null;
  const { snapshot_shards: copying, lag_ms: lag, contact_ms: contact } = mirror;
  if (mirror.stopped) return h('small.error', {}, 'mirror: stopped');
  const isBehind = copying > 0 || Math.max(lag ?? 0, contact ?? 0) > thresholds.mirror_delay_ms;
  return h('small', { class: isBehind && 'warning' },
    copying ? `mirror: copying ${plural(copying, 'shard')}` : `mirror: lag ${duration(lag)}`,
    contact === null ? null : `, contact ${duration(contact)} ago`);
}

/**
 * @param {Keyspace} keyspace
 * @param {Thresholds} thresholds
 */
function nameCell(keyspace, thresholds) {
  const { label, tone } = LEVELS[keyspace.health.level];
  const size = keyspace.name === META
    ? 'cluster metadata'
    : [keyspace.keys !== null && plural(keyspace.keys, 'key'), plural(keyspace.shards, 'shard')].filter(Boolean).join(', ');
  return h('th', { scope: 'row' },
    h('div.subject', {},
      h('span.state', { class: tone, role: 'img', 'aria-label': label, title: label }, icon(tone)),
      h('div', {}, name(keyspace.name), h('small', {}, size), usage(keyspace), mirrorProgress(keyspace, thresholds))));
}

/** @param {Keyspace} keyspace */
function toleranceCell({ health: { writable, failures_tolerated: tolerated } }) {
  if (!writable) return h('td.number.error', {}, 'no writes');
  if (tolerated === null || tolerated < 0) return h('td.number.quiet', {}, UNKNOWN);
  return h('td.number', { class: tolerated === 0 && 'warning' }, tolerated === 0 ? 'none' : plural(tolerated, 'server'));
}

/**
 * @param {Keyspace} keyspace
 * @param {Thresholds} thresholds
 */
function lagCell({ lag_ms: ms, lag_entries: entries }, thresholds) {
  // A replica that is down reports no lag in time, but the others know how many entries it lacks.
  if (!ms && entries) return h('td.number', {}, plural(entries, 'entry', 'entries'));
  return h('td.number', { class: (ms ?? 0) > thresholds.replica_lag_ms ? 'warning' : !ms && 'quiet' },
    duration(ms),
    entries ? h('small', {}, plural(entries, 'entry', 'entries')) : null);
}

/**
 * Returns the cause in a keyspace's summary, which has the form "effect: cause; details".
 * @param {Keyspace} keyspace
 */
function causeOf({ health: { level, summary } }) {
  return level !== 'healthy' && summary.replace(/^.*?: /, '').split('; ')[0];
}

/**
 * @param {Page} page
 * @param {Keyspace} keyspace
 * @param {Keyspace[]} listed Only the first of these keyspaces with a given cause shows that cause.
 */
function row({ history, status }, keyspace, listed) {
  const series = history.keyspace(keyspace.name);
  const now = series.mean();
  const isIdle = !now || requestRate(now) === 0;
  const { level } = keyspace.health;
  const cause = causeOf(keyspace);
  const problem = cause && !status.health.headline.includes(cause)
    && listed.find((other) => causeOf(other) === cause) === keyspace && cause;
  return h('tr', { key: keyspace.name, class: level === 'unavailable' && 'failed' },
    nameCell(keyspace, status.thresholds),
    h('td', {}, h('span.mode', {}, keyspace.mode)),
    h('td.prose', {}, keyspace.guarantee, problem && h('small', { class: LEVELS[level].tone }, problem)),
    h('td.number', { class: isIdle && 'quiet' },
      h('div.trend', {}, h('span', {}, rate(series.current('requests'))), sparkline(series.points('requests')))),
    h('td.number', { class: isIdle && 'quiet' },
      h('div.trend', {}, h('span', {}, latency(series.current('p99_us'))), sparkline(series.points('p99_us')))),
    h('td.number', { class: errorTone(now, status.thresholds) ?? 'quiet' }, rate(now?.errors)),
    toleranceCell(keyspace),
    lagCell(keyspace, status.thresholds),
    h('td.number', { class: !keyspace.conflicts && 'quiet' },
      keyspace.mode === 'multi' || keyspace.conflicts ? count(keyspace.conflicts) : UNKNOWN,
      Boolean(now?.conflicts) && h('small', {}, `${rate(now?.conflicts)}/s`)));
}

/** @param {import('./api.js').Resharding} resharding */
function reshardingProgress(resharding) {
  const { keyspace, source, shards, mode, phase, progress, lag_bytes: lag, attempt } = resharding;
  const { waiting_for: awaited, last_failure: failure } = resharding;
  const verb = mode ? 'Changing ' : 'Resharding ';
  const state = {
    copying: `${progress}% copied, ${bytes(lag)} of new writes pending`,
    sealing: 'cutting over',
    cleaning: 'deleting the old copies of the keys',
  }[phase];
  return h('div.resharding', {},
    h('p', {},
      h('strong', {}, keyspace === source ? verb : ['Moving keys from ', name(source), ' to '], name(keyspace)),
      mode ? ` to MODE ${mode}: ${state}` : ` into ${plural(shards, 'new shard')}: ${state}`),
    bar(progress / 100),
    awaited && h('small.warning', {}, `The cutover is waiting for server ${awaited}, which may have writes that no other server has.`),
    failure && h('small.warning', {}, `This is attempt ${attempt}. The previous attempt ended because ${failure}.`));
}

/** @param {Page} page */
function filterField({ choose }) {
  return h('input', {
    type: 'search',
    placeholder: 'Filter by name or mode',
    'aria-label': 'Filter keyspaces by name or mode',
    oninput: (event) => choose({ filter: /** @type {HTMLInputElement} */ (event.target).value }),
  });
}

/** @param {Page} page */
export function keyspacesSection(page) {
  const { status, history, choices } = page;
  const { keyspaces, more } = listedKeyspaces(page);
  const lastMinute = history.cluster().mean(LIVE_MS);
  const note = status.keyspaces_omitted > 0
    ? `The page and its totals omit ${plural(status.keyspaces_omitted, 'more keyspace')}. Unhealthy keyspaces come first.`
    : `Charts show the last ${chartSpan(history)}.`;
  const tools = (status.keyspaces.length > FIRST_ROWS || choices.filter !== '') && filterField(page);
  return section('keyspaces', { title: 'Keyspaces', note, tools },
    status.resharding && reshardingProgress(status.resharding),
    keyspaces.length > 0
      ? table('Keyspace list', COLUMNS, keyspaces.map((keyspace) => row(page, keyspace, keyspaces)))
      : h('p.empty', {}, 'No keyspace matches the filter.'),
    more,
    lastMinute && requestRate(lastMinute) === 0 && maySuggestBench(status) && h('div.hint', {},
      h('p', {}, h('strong', {}, 'No traffic right now. '), 'This command writes and reads 1,000 test keys for a minute:'),
      commandBox(page, benchCommand(status, '--mix', 'get,set', '--rate', '2000', '--seconds', '60'))));
}
