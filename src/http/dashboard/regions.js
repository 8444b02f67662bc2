/* SPDX-License-Identifier: Apache-2.0 */
/* The table of regions: a column for each region, and for each keyspace what the loss of that
 * region would mean in addition to the current failures. The section appears only if a server has a region. */

import { h } from './dom.js';
import { latency, plural } from './format.js';
import { listedKeyspaces } from './keyspaces.js';
import { icon, name, section, table } from './widgets.js';

/**
 * @import {Keyspace, RegionLoss, Status} from './api.js'
 * @import {Page} from './dashboard.js'
 * @import {Tone} from './widgets.js'
 */

/** @type {Record<RegionLoss, {label: string, tone: Tone}>} */
const LOSSES = {
  'no-effect': { label: 'No effect', tone: 'good' },
  failover: { label: 'Automatic failover', tone: 'good' },
  'loses-recent-writes': { label: 'Continues, loses recent writes', tone: 'good' },
  'needs-force': { label: 'Writes stop until a forced failover', tone: 'warning' },
  'needs-recover': { label: 'Writes stop until sennit recover', tone: 'warning' },
  'loses-all-data': { label: 'Loses all data', tone: 'error' },
};

/**
 * @param {Status} status
 * @param {string} region
 */
function serversCell(status, region) {
  const servers = status.servers.filter((server) => server.region === region);
  const reachable = servers.filter((server) => server.reachable);
  const trips = reachable.flatMap((server) => server.round_trip_us ?? []);
  const isLocal = servers.some((server) => server.name === status.server);
  const shortfallTone = reachable.length === 0 ? 'error' : 'warning';
  return h('td', { class: (reachable.length === 0 || reachable.length < servers.length) && shortfallTone },
    `${reachable.length} of ${servers.length} reachable`,
    isLocal ? h('small', {}, 'serves this page') : trips.length > 0 && h('small', {}, `${latency(Math.min(...trips))} round trip`));
}

/**
 * @param {Keyspace} keyspace
 * @param {Keyspace['regions'][number]} region
 * @returns {{label: string, tone: Tone}}
 */
function outcome(keyspace, region) {
  if (region.down) return { label: 'Region is down', tone: 'error' };
  if (!keyspace.health.writable) return { label: 'Writes already fail', tone: 'error' };
  return LOSSES[region.if_lost];
}

/**
 * @param {Keyspace} keyspace
 * @param {string} region
 */
function lossCell(keyspace, region) {
  const row = keyspace.regions.find((candidate) => candidate.name === region);
  if (!row) return h('td');
  const { label, tone } = outcome(keyspace, row);
  const isHome = row === keyspace.regions[0] && keyspace.mode !== 'multi' && keyspace.mode !== 'paxos';
  const details = [plural(row.replicas_wanted, 'replica'), isHome && 'home', row.replicas_missing > 0 && `${row.replicas_missing} missing`];
  return h('td', { class: row.down && 'failed' },
    h('div.subject', {},
      h('span.state', { class: tone }, icon(tone)),
      h('div', {}, label,
        row.replicas_wanted > 0 && h('small', { class: row.replicas_missing > 0 && 'warning' }, details.filter(Boolean).join(', ')))));
}

/** @param {Page} page */
export function regionsSection(page) {
  const { status } = page;
  const { keyspaces, more } = listedKeyspaces(page);
  const regions = [...new Set([
    ...status.servers.map((server) => server.region),
    ...keyspaces.flatMap((keyspace) => keyspace.regions.map((row) => row.name)),
  ])];
  if (!regions.some(Boolean)) return null;
  const rows = keyspaces.map((keyspace) => h('tr', { key: keyspace.name },
    h('th', { scope: 'row' }, name(keyspace.name), ' ', h('span.mode', {}, keyspace.mode),
      keyspace.misplaced_shards > 0 && h('small.warning', {}, `${plural(keyspace.misplaced_shards, 'shard')} still in other regions`)),
    regions.map((region) => lossCell(keyspace, region))));
  const servers = h('tr', { key: ' servers' },
    h('th', { scope: 'row' }, 'Servers'), regions.map((region) => serversCell(status, region)));
  return section('regions', { title: 'Regions', note: 'What happens to each keyspace if a region fails now.' },
    table('Region failures', ['Keyspace', ...regions.map((region) => region || 'no region')], [servers, ...rows]),
    more);
}
