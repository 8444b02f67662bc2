/* SPDX-License-Identifier: Apache-2.0 */
/* The two lists that show key names: slow commands and resolved conflicts. */

import { h } from './dom.js';
import { latency } from './format.js';
import { name, section, table, timestamp } from './widgets.js';

/** @import {Page} from './dashboard.js' */

/**
 * Shows a key or an argument. Quotes mark where the text ends if that would be unclear.
 * @param {string} text
 */
function argument(text) {
  return name(text === '' || /[ "]/.test(text) ? `"${text.replaceAll('"', '\\"')}"` : text);
}

/** @param {Page} page */
export function slowSection({ status }) {
  const rows = status.slow_commands.map((slow) => h('tr', { key: `${slow.time_ms} ${slow.server} ${slow.duration_us}` },
    h('td', {}, timestamp(slow.time_ms)),
    h('td.prose', {}, h('code', {}, slow.command.flatMap((word) => [argument(word), ' ']))),
    h('td', {}, name(slow.server)),
    h('td.number', {}, latency(slow.duration_us))));
  return section('slow', { title: 'Slow commands' },
    rows.length > 0
      ? table('Latest slow commands', ['Time', 'Command', 'Server', '>Duration'], rows)
      : h('p.empty', {}, 'No command has exceeded ', h('code', {}, 'slowlog-log-slower-than'), '.'));
}

/** @param {Page} page */
export function conflictsSection({ status }) {
  const rows = status.conflicts.map((conflict) => h('tr', { key: `${conflict.time_ms} ${conflict.server} ${conflict.key}` },
    h('td', {}, timestamp(conflict.time_ms)),
    h('td.prose', {}, h('code', {}, name(conflict.key))),
    h('td.prose', {}, conflict.resolution),
    h('td', {}, name(conflict.server))));
  const empty = status.keyspaces.some((keyspace) => keyspace.mode === 'multi')
    ? 'No two replicas have written the same key concurrently.'
    : 'Only MODE multi accepts conflicting writes, and no keyspace uses that mode.';
  return section('conflicts', { title: 'Conflicts' },
    rows.length > 0
      ? table('Latest conflicts', ['Time', 'Key', 'Resolution', 'Server'], rows)
      : h('p.empty', {}, empty));
}
