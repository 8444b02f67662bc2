/* SPDX-License-Identifier: Apache-2.0 */
/* The topology: a column for each server, grouped by region and zone, and a line that joins the
 * replicas of each shard. If the server lists only the unhealthy shards, each keyspace gets one line
 * with the numbers of its replicas, followed by the lines of its unhealthy shards. */

import { ofServer } from './api.js';
import { h } from './dom.js';
import { count, plural } from './format.js';
import { listedKeyspaces } from './keyspaces.js';
import { isEmptyServer } from './problems.js';
import { icon, name, scroller, section } from './widgets.js';

/**
 * @import {Keyspace, Role, Server, Shard, Status} from './api.js'
 * @import {Page} from './dashboard.js'
 * @import {Content, View} from './dom.js'
 */

/** @type {Record<Role, string>} */
const ROLES = {
  leader: 'executes the writes',
  follower: 'copies the leader',
  replica: 'accepts writes, no leader',
  learner: 'copies, but does not vote',
  candidate: 'asks for votes',
  lost: 'its server does not respond',
};
const ROLE_NAMES = /** @type {Role[]} */ (Object.keys(ROLES));

/** Up to this number of shards, the server lists every shard. */
const LISTED_SHARDS_MAX = 48;
const FIRST_UNHEALTHY_SHARDS = 5;

/**
 * Names a role. The API says "lost" for a replica on an unreachable server, whose data may be intact.
 * @param {Role} role
 */
const roleLabel = (role) => (role === 'lost' ? 'unreachable' : role);

/**
 * @param {Role} role
 * @param {string} [label]
 */
function marker(role, label = roleLabel(role), isLagging = false) {
  return h('span.marker', { key: role, class: isLagging ? `${role} lagging` : role }, icon(role), label);
}

/**
 * Returns whether server `i` is the first of its region and zone.
 * @param {Server[]} servers
 * @param {number} i
 */
function startsGroup(servers, i) {
  return servers[i].zone !== servers[i - 1]?.zone || servers[i].region !== servers[i - 1]?.region;
}

/** @param {Server} server */
function groupLabel({ region, zone }) {
  if (!region) return zone ? ['zone ', name(zone)] : 'no zone';
  return ['region ', name(region), ...(zone ? [', zone ', name(zone)] : [])];
}

/**
 * Returns one cell for each server. A line runs from the first to the last cell that has content.
 * @param {Server[]} servers
 * @param {(server: string) => View[]} contentOf
 */
function cells(servers, contentOf) {
  const contents = servers.map((server) => contentOf(server.name));
  const used = contents.flatMap((content, i) => (content.length > 0 ? [i] : []));
  const [first, last] = [Math.min(...used), Math.max(...used)];
  return servers.map((server, i) => {
    const classes = [
      i > first && i <= last && 'line-left',
      i >= first && i < last && 'line-right',
      !server.reachable && 'failed',
      startsGroup(servers, i) && 'zone-start',
    ];
    return h('td', { key: server.name, class: classes.filter(Boolean).join(' ') }, h('div.markers', {}, contents[i]));
  });
}

/**
 * @param {Keyspace} keyspace
 * @param {Content} detail
 */
function keyspaceLabel(keyspace, detail) {
  return h('div.label', {}, h('span', {}, name(keyspace.name), ' ', h('span.mode', {}, keyspace.mode)), detail);
}

/**
 * @param {Status} status
 * @param {Server[]} servers
 * @param {Shard} shard
 * @param {Keyspace | null} keyspace Set if this row names the keyspace.
 */
function shardRow({ thresholds }, servers, shard, keyspace) {
  const number = h('span.shard', {}, `shard ${shard.shard}`);
  const isProblemVisible = Object.values(shard.replicas).some((replica) => replica.role === 'lost');
  return h('tr', { key: shard.shard },
    h('th', { scope: 'row' },
      keyspace
        ? keyspaceLabel(keyspace, number)
        : h('div.label', {}, h('span', {}, h('span.unseen', {}, shard.keyspace)), number),
      !isProblemVisible && shard.problem && h('small.problem', {}, shard.problem)),
    cells(servers, (server) => {
      const replica = ofServer(shard.replicas, server);
      if (!replica) return [];
      const lag = replica.lag_entries ?? 0;
      const isLagging = lag >= thresholds.replica_lag_entries && replica.role !== 'lost';
      return [marker(replica.role, isLagging ? `${replica.role}, ${count(lag)} behind` : roleLabel(replica.role), isLagging)];
    }));
}

/**
 * @param {Server[]} servers
 * @param {Keyspace} keyspace
 */
function summaryRow(servers, keyspace) {
  return h('tr', { key: 'summary' },
    h('th', { scope: 'row' }, keyspaceLabel(keyspace, h('span.shard', {}, plural(keyspace.shards, 'shard')))),
    cells(servers, (server) => ROLE_NAMES.flatMap((role) => {
      const n = ofServer(keyspace.placement, server)?.[role];
      if (!n) return [];
      if (keyspace.shards === 1) return marker(role);
      return marker(role, role === 'lost' ? `${count(n)} unreachable` : plural(n, role));
    })));
}

/**
 * @param {Page} page
 * @param {Server[]} servers
 * @param {Keyspace} keyspace
 */
function keyspaceRows({ status, choices, choose }, servers, keyspace) {
  const shards = status.shards.filter((shard) => shard.keyspace === keyspace.name).sort((a, b) => a.shard - b.shard);
  const isSmallCluster = status.shards.length + status.shards_omitted <= LISTED_SHARDS_MAX;
  if (shards.length > 0 && (isSmallCluster || keyspace.shards === 1)) {
    return shards.map((shard, i) => shardRow(status, servers, shard, i === 0 ? keyspace : null));
  }
  const isExpanded = choices.expandedKeyspace === keyspace.name;
  const onclick = () => choose({ expandedKeyspace: isExpanded ? null : keyspace.name });
  return [
    summaryRow(servers, keyspace),
    ...shards.slice(0, isExpanded ? Infinity : FIRST_UNHEALTHY_SHARDS).map((shard) => shardRow(status, servers, shard, null)),
    shards.length > FIRST_UNHEALTHY_SHARDS && h('tr', { key: 'more' },
      h('td.more', {}, h('button', { type: 'button', onclick },
        isExpanded ? 'Show fewer' : `Show ${plural(shards.length - FIRST_UNHEALTHY_SHARDS, 'more shard')}`)),
      cells(servers, () => [])),
  ];
}

/**
 * @param {Page} page
 * @param {Server} server
 * @param {boolean} startsZone
 */
function serverHeader({ status }, server, startsZone) {
  const broken = server.broken_links ?? [];
  const classes = [!server.reachable && 'failed', startsZone && 'zone-start'];
  return h('th.server', { key: server.name, scope: 'col', class: classes.filter(Boolean).join(' ') },
    name(server.name),
    !server.reachable && h('small.error', {}, isEmptyServer(status, server.name) ? 'empty' : 'unreachable'),
    server.state !== 'active' && h('small', {}, server.state),
    server.reachable && broken.length > 0 && h('small.warning', {}, `no link to ${broken.join(', ')}`));
}

/**
 * @param {Page} page
 * @param {Server[]} servers Sorted by region and zone.
 */
function header(page, servers) {
  const starts = servers.flatMap((_, i) => (startsGroup(servers, i) ? [i] : []));
  const sizes = starts.map((start, i) => (starts[i + 1] ?? servers.length) - start);
  const hasGroups = servers.some((server) => server.region || server.zone);
  return [
    h('colgroup'),
    ...sizes.map((span) => h('colgroup', { span })),
    h('thead', {},
      hasGroups && h('tr.zones', {}, h('td'), starts.map((start, i) =>
        h('th.zone-start', { scope: 'colgroup', colspan: sizes[i] }, groupLabel(servers[start])))),
      h('tr', {},
        h('th', { scope: 'col' }, 'Keyspace'),
        servers.map((server, i) => serverHeader(page, server, startsGroup(servers, i))))),
  ];
}

/** @param {Keyspace[]} keyspaces */
function legend(keyspaces) {
  const placements = keyspaces.flatMap((keyspace) => Object.values(keyspace.placement));
  const roles = ROLE_NAMES.filter((role) => placements.some((placement) => placement[role]));
  return h('ul.legend', { 'aria-label': 'Roles' },
    roles.map((role) => h('li', { key: role }, marker(role), ` ${ROLES[role]}`)));
}

/** @param {Page} page */
export function topologySection(page) {
  const { servers, shards_omitted: omitted } = page.status;
  const { keyspaces, more } = listedKeyspaces(page);
  const note = omitted > 0
    ? 'Replicas on each server. Only unhealthy shards are listed one by one.'
    : 'Each line joins the replicas of one shard.';
  if (keyspaces.length === 0) return section('topology', { title: 'Topology' }, h('p.empty', {}, 'No keyspace to show.'));
  return section('topology', { title: 'Topology', note },
    scroller('Replicas by server', h('table', { 'aria-label': 'Replicas by server' },
      header(page, servers),
      keyspaces.map((keyspace) => h('tbody', { key: keyspace.name }, keyspaceRows(page, servers, keyspace))))),
    more,
    legend(keyspaces));
}
