/* SPDX-License-Identifier: Apache-2.0 */
/* The problems that do not affect reads and writes yet: stopped jobs, retained logs, certificates,
 * and settings that differ between servers. */

import { h } from './dom.js';
import { asSentence, bytes, duration, plural } from './format.js';
import { icon, section } from './widgets.js';

/**
 * @import {Server, Status} from './api.js'
 * @import {Page} from './dashboard.js'
 * @typedef {{severity: 'error' | 'warning' | 'info', text: string}} Problem
 */

/** `sennit status` and the alerts use the same threshold. */
const RETENTION_WARNING_SHARE = 0.75;
/** Version 0.3.0 does not report when a renewal is overdue. */
const DEFAULT_RENEWAL_SECONDS = 14 * 86_400;
const CERTIFICATES = {
  certificate: 'the certificate',
  authority: 'a certificate authority',
  peer_certificate: 'the peer certificate',
  peer_authority: 'a peer certificate authority',
};
const SEVERITIES = ['error', 'warning', 'info'];

/**
 * @param {Server} server
 * @param {number} nowMs
 * @returns {Problem[]}
 */
function certificateProblems({ name, info }, nowMs) {
  const fields = new Map(Object.entries(info ?? {}));
  return Object.entries(CERTIFICATES).flatMap(([use, subject]) => {
    const expiry = Number(fields.get(`tls_${use}_expiry_timestamp_seconds`) ?? Infinity);
    const renewal = Number(fields.get(`tls_${use}_renewal_timestamp_seconds`) ?? expiry - DEFAULT_RENEWAL_SECONDS);
    const leftMs = expiry * 1000 - nowMs;
    if (nowMs < renewal * 1000) return [];
    return leftMs > 0
      ? { severity: 'warning', text: `${subject} of ${name} expires in ${duration(leftMs)}` }
      : { severity: 'error', text: `${subject} of ${name} expired ${duration(-leftMs)} ago` };
  });
}

/**
 * Lists a server's failed reloads, and the problems of the logs that it retains for backups.
 * @param {Server} server
 * @returns {Problem[]}
 */
function fileProblems({ name, info }) {
  const texts = Object.entries(info ?? {})
    .filter(([field]) => field.endsWith('_reload_error'))
    .map(([, error]) => `${name} failed to reload a file and keeps its old content: ${error}`);
  const { wal_retained_bytes: size = 0, wal_retained_limit_bytes: limit = 0, former_replicas: moved = 0 } = info ?? {};
  if (size > 0 && size >= RETENTION_WARNING_SHARE * limit) {
    texts.push(`${name} retains ${bytes(size)} of log. Beyond ${bytes(limit)}, the slowest backup or standby needs a new snapshot`);
  }
  if (moved > 0) {
    texts.push(`${name} keeps the logs of ${plural(moved, 'moved replica')}. Do not stop it until the backups and standbys have caught up`);
  }
  return texts.map((text) => ({ severity: 'warning', text }));
}

/**
 * Returns the problems as sentences, the most severe first.
 * @param {Status} status
 * @returns {Problem[]}
 */
export function listProblems(status) {
  /** @type {Problem[]} */
  const problems = [
    ...status.problems,
    ...status.servers.flatMap((server) => [...certificateProblems(server, status.time_ms), ...fileProblems(server)]),
    ...status.differing_settings.map(({ text }) => /** @type {Problem} */ ({ severity: 'info', text })),
  ];
  return problems
    .map(({ severity, text }) => ({ severity, text: asSentence(status, text) }))
    .sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

/**
 * @param {string} id
 * @param {{title: string, note?: string}} heading
 * @param {Problem[]} problems
 */
function listSection(id, heading, problems) {
  return problems.length > 0 && section(id, heading,
    h('ul.problems', {}, problems.map(({ severity, text }) => h('li', {},
      h('span.state', { class: severity, role: 'img', 'aria-label': severity }, icon(severity)),
      h('p', {}, text)))));
}

/** @param {Page} page */
export function problemSections({ status }) {
  const all = listProblems(status);
  return [
    listSection('problems', { title: 'Problems' }, all.filter(({ severity }) => severity !== 'info')),
    listSection('settings', { title: 'Settings that differ', note: 'These should be equal on all servers.' },
      all.filter(({ severity }) => severity === 'info')),
  ];
}
