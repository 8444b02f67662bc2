/* SPDX-License-Identifier: Apache-2.0 */
/* The table of servers, with the unreachable ones first. */

import { bar, sparkline } from './chart.js';
import { h } from './dom.js';
import { UNKNOWN, bytes, count, duration, latency, plural, rate, time } from './format.js';
import { LIVE_MS } from './history.js';
import { isEmptyServer } from './problems.js';
import { dashboardUrl, expander, icon, name, section, table } from './widgets.js';

/**
 * @import {Info, Server} from './api.js'
 * @import {Page} from './dashboard.js'
 */

const FIRST_ROWS = 10;
const COLUMNS = ['Server', '>Requests/s', '>Sync p99', 'Disk', 'Memory', '>Clock offset', '>Round trip', '>Clients', '>Uptime', '>Version'];

/**
 * @param {Server} server
 * @param {boolean} servesPage
 */
function nameCell(server, servesPage) {
  const isImpaired = server.state !== 'active' || Boolean(server.broken_links?.length);
  const reachableTone = isImpaired ? 'warning' : 'good';
  const tone = server.reachable ? reachableTone : 'error';
  const label = server.reachable ? server.state : 'unreachable';
  const href = !servesPage && dashboardUrl(server);
  const expiry = server.info?.tls_certificate_expiry_timestamp_seconds
    ?? server.info?.tls_peer_certificate_expiry_timestamp_seconds;
  const details = [
    server.client, server.region, server.zone, server.state !== 'active' && server.state,
    expiry && `certificate until ${new Date(expiry * 1000).toLocaleDateString('en-CA')}`,
  ];
  return h('th', { scope: 'row' },
    h('div.subject', {},
      h('span.state', { class: tone, role: 'img', 'aria-label': label, title: label }, icon(tone)),
      h('div', {},
        href ? h('a', { href, title: 'Open the dashboard of this server' }, name(server.name)) : name(server.name),
        servesPage && h('span.aside', {}, ' serves this page'),
        h('small', {}, details.filter(Boolean).join(' · ')))));
}

/**
 * @param {number} fullPercent
 * @param {number} fraction
 * @param {string} value
 * @param {string} limit
 */
function usageCell(fullPercent, fraction, value, limit) {
  return h('td.usage', { class: 100 * fraction > fullPercent && 'warning' },
    value, h('span.quiet', {}, ` ${limit}`), bar(fraction));
}

/**
 * @param {number} fullPercent
 * @param {Info} info
 */
function usageCells(fullPercent, { disk_free_bytes: free, disk_size_bytes: size, used_memory: used, maxmemory: limit }) {
  return [
    size && typeof free === 'number'
      ? usageCell(fullPercent, 1 - free / size, `${Math.round(100 * (1 - free / size))} % used,`, `${bytes(free)} free`)
      : h('td.quiet', {}, UNKNOWN),
    usageCell(fullPercent, limit ? used / limit : 0, bytes(used), limit ? `of ${bytes(limit)}` : 'no limit'),
  ];
}

/**
 * @param {Page} page
 * @param {Server} server
 * @param {Info} info
 */
function figureCells({ history, status }, server, info) {
  const series = history.server(server.name);
  const sync = history.percentile(series.mean(LIVE_MS)?.syncs);
  const offset = info.clock_offset_ms;
  const hasMixedVersions = status.servers.some((other) => other.version && other.version !== server.version);
  return [
    h('td.number', {}, rate(series.current('requests'))),
    h('td.number', { class: (sync ?? 0) > status.thresholds.sync_us && 'warning' },
      h('div.trend', {}, h('span', {}, latency(sync)), sparkline(series.points('sync_p99_us')))),
    ...usageCells(status.thresholds.used_percent, info),
    h('td.number', { class: (info.clock_state ?? 'ok') !== 'ok' && 'warning' }, `${(offset ?? 0) > 0 ? '+' : ''}${duration(offset)}`),
    h('td.number', {}, server.name === status.server ? UNKNOWN : latency(server.round_trip_us)),
    h('td.number', {}, count(info.connected_clients)),
    h('td.number', {}, info.uptime_in_seconds < 2 ? `${info.uptime_in_seconds} s` : duration(info.uptime_in_seconds * 1000)),
    h('td.number', { class: hasMixedVersions && 'warning' }, server.version ?? UNKNOWN),
  ];
}

/**
 * @param {Page} page
 * @param {Server} server
 */
function missingCell({ status }, { name: server, reachable, last_seen_ms: lastSeen }) {
  const failure = isEmptyServer(status, server) ? 'Running without data' : `Unreachable${lastSeen ? ` since ${time(lastSeen)}` : ''}`;
  const text = reachable ? 'Reachable, but reported no figures. The server is busy or runs an older version.' : failure;
  return h('td.missing', { colspan: COLUMNS.length - 1, class: reachable ? 'quiet' : 'error' }, text);
}

/** @param {Page} page */
export function serversSection(page) {
  const { status: { servers, server: own }, choices: { allServers, allServerFigures }, choose } = page;
  const sorted = [...servers].sort((a, b) => Number(a.reachable) - Number(b.reachable));
  const rows = sorted.slice(0, allServers ? Infinity : FIRST_ROWS).map((server) =>
    h('tr', { key: server.name, class: server.reachable ? !allServerFigures && 'brief' : 'failed' },
      nameCell(server, server.name === own),
      server.info ? figureCells(page, server, server.info) : missingCell(page, server)));
  const note = `${servers.filter((server) => server.reachable).length} of ${servers.length} reachable`;
  // A phone shows only the figures that need attention, so that the whole list is short.
  const tools = h('label.phone-only', {},
    h('input', { type: 'checkbox', onchange: () => choose({ allServerFigures: !allServerFigures }) }),
    'All figures');
  return section('servers', { title: 'Servers', note, tools },
    table('Server list', COLUMNS, rows),
    servers.length > FIRST_ROWS && expander(allServers, plural(servers.length, 'server'), () => choose({ allServers: !allServers })));
}
