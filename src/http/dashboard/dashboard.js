/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point of the dashboard. It polls the server, holds the state of the page, and draws
 * every section again when that state changes. A section is a function from a Page to a
 * description of elements (dom.js), and has no state of its own. */

import { EventFeed, HttpError, fetchHistory, fetchStatus } from './api.js';
import { backupsSection } from './backups.js';
import { peak } from './chart.js';
import { compareSection } from './compare.js';
import { h, render, visible } from './dom.js';
import { compareNames, time } from './format.js';
import { headline, healthSection, outageSection, outageSentence } from './health.js';
import { History, sum } from './history.js';
import { keyspacesSection } from './keyspaces.js';
import { overviewSection } from './overview.js';
import { problemSections } from './problems.js';
import { regionsSection } from './regions.js';
import { serversSection } from './servers.js';
import { conflictsSection, slowSection } from './slow_and_conflicts.js';
import { timelineSection } from './timeline.js';
import { topologySection } from './topology.js';
import { icon } from './widgets.js';

/**
 * @import {Mode, Status} from './api.js'
 *
 * @typedef {object} Outage
 * @property {number} since The time of the last reply, or of the first attempt.
 * @property {HttpError | null} refusal Null if the server did not respond.
 *
 * @typedef {object} Page
 * @property {Status} status Its servers are sorted by region, zone and name.
 * @property {boolean} isStale Whether the last poll failed.
 * @property {History} history
 * @property {EventFeed['events']} events
 * @property {Readonly<typeof choices>} choices
 * @property {typeof choose} choose
 * @property {typeof announce} announce
 */

const POLL_MS = 1000;
const POLL_MAX_MS = 4000;
/** The server stores a sample at this interval, and the page keeps its own polls for longer. */
const HISTORY_POLL_MS = 30_000;
/** With more servers, the topology needs the full width of the page. */
const NARROW_TOPOLOGY_SERVERS = 4;

/** What the user has chosen with the controls of the page. */
const choices = {
  isPaused: false,
  filter: '',
  allServers: false,
  allServerFigures: false,
  allKeyspaces: false,
  allEvents: false,
  onlyProblems: false,
  expandedKeyspace: /** @type {string | null} */ (null),
  compared: /** @type {Partial<Record<Mode, string>>} */ ({}),
  copied: /** @type {{command: string, label: string} | null} */ (null),
};
const history = new History();
const feed = new EventFeed();
/** @type {Status | null} */
let status = null;
/** @type {Outage | null} */
let outage = null;
let repliedAt = Date.now();
let historyFetchedAt = -Infinity;
let announcedState = '';
let isPolling = false;
let timer = 0;

/** @param {Partial<typeof choices>} changes */
function choose(changes) {
  Object.assign(choices, changes);
  draw();
}

/**
 * Has screen readers speak the text.
 * @param {string} text
 */
function announce(text) {
  render('announcement', text);
}

/** Shows the health in the browser tab, and announces the health when it changes. */
function reportHealth() {
  const health = outage ? { label: 'Disconnected', sentence: outageSentence(outage, status) } : status && headline(status);
  if (!health) return;
  const { label, sentence } = health;
  document.title = visible([label, status?.server, 'sennit'].filter(Boolean).join(' · '));
  // A sentence in which only a number changes would otherwise be spoken at every poll.
  const state = `${label} ${sentence.replace(/\d+/g, '')}`;
  if (state !== announcedState) announce(`${label}. ${sentence}`);
  announcedState = state;
}

function controls() {
  const isLive = !choices.isPaused && !outage;
  function onclick() {
    choose({ isPaused: !choices.isPaused });
    poll();
  }
  return [
    status && h('p.freshness', { class: isLive ? 'live' : 'warning' },
      isLive ? 'Live' : `As of ${time(repliedAt)}`, h('span.quiet', {}, ` from ${status.server}`)),
    h('button', { type: 'button', id: 'pause', onclick },
      icon(choices.isPaused ? 'resume' : 'pause'), choices.isPaused ? 'Resume' : 'Pause'),
  ];
}

/** @param {Page} page */
function sections(page) {
  const { servers, keyspaces, cluster_id: clusterId, feature_level: featureLevel } = page.status;
  // A server that is starting or waits for `sennit cluster init` has only its health to report.
  if (keyspaces.length === 0) return [healthSection(page), ...problemSections(page)];
  // During an outage, the page omits the cards that have nothing to report.
  const isCalm = page.status.health.level !== 'unavailable' && servers.every((server) => server.reachable);
  const lists = [
    (isCalm || page.status.slow_commands.length > 0) && slowSection(page),
    (isCalm || page.status.conflicts.length > 0) && conflictsSection(page),
  ].filter(Boolean);
  return [
    healthSection(page),
    serversSection(page),
    ...problemSections(page),
    (isCalm || peak(history.cluster().points('requests')) > 0) && overviewSection(page),
    keyspacesSection(page),
    regionsSection(page),
    backupsSection(page),
    h('div.pair', { key: 'layout', class: servers.length > NARROW_TOPOLOGY_SERVERS ? 'stacked' : 'uneven' },
      topologySection(page), timelineSection(page)),
    lists.length > 0 && h('div.pair', { key: 'keys', class: lists.length === 1 && 'stacked' }, lists),
    isCalm && compareSection(page),
    h('p.colophon', {},
      `Cluster ${clusterId} · feature level ${featureLevel} · times in ${Intl.DateTimeFormat().resolvedOptions().timeZone} · `,
      h('a', { href: 'metrics' }, 'Prometheus metrics'), ' · ', h('a', { href: 'api/status' }, 'JSON')),
  ];
}

function draw() {
  const isStale = outage !== null;
  render('controls', controls());
  render('page',
    outage && outageSection(outage, status),
    status && h('div.sections', { class: isStale && 'stale' },
      sections({ status, isStale, history, events: feed.events, choices, choose, announce })),
    !status && !outage && h('p.empty', {}, 'Loading…'));
  reportHealth();
}

async function refreshHistory() {
  if (!outage && performance.now() < historyFetchedAt + HISTORY_POLL_MS) return;
  history.stored = await fetchHistory();
  historyFetchedAt = performance.now();
}

/** Fetches the server's documents. A reply that arrives during a pause is not displayed. */
async function refresh() {
  const isFirst = status === null;
  try {
    const fresh = await fetchStatus();
    await Promise.all([feed.update(), refreshHistory()]);
    if (choices.isPaused) return;
    fresh.servers.sort((a, b) => compareNames(a.region, b.region)
      || compareNames(a.zone ?? '', b.zone ?? '') || compareNames(a.name, b.name));
    history.record(fresh, performance.now());
    [status, outage, repliedAt] = [fresh, null, Date.now()];
  } catch (error) {
    outage = { since: repliedAt, refusal: error instanceof HttpError ? error : null };
  }
  draw();
  // The target of a link such as /#compare did not exist when the page loaded.
  if (isFirst) document.getElementById(location.hash.slice(1))?.scrollIntoView();
}

/** Polls now and then repeatedly, until the user pauses or the tab is hidden. */
async function poll() {
  clearTimeout(timer);
  if (isPolling || choices.isPaused || document.hidden) return;
  isPolling = true;
  try {
    await refresh();
  } finally {
    isPolling = false;
    // Each poll makes every server report every shard, so each shard adds a millisecond of rest.
    const shards = sum(status?.keyspaces.map((keyspace) => keyspace.shards) ?? []);
    timer = setTimeout(poll, Math.min(POLL_MS + shards, POLL_MAX_MS));
  }
}

document.addEventListener('visibilitychange', poll);
draw();
poll();
