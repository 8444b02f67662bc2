/* SPDX-License-Identifier: Apache-2.0 */
/* The registered continuous backups and standbys: their table, and a banner for their problems.
 * Both appear only if a job is registered. */

import { h } from './dom.js';
import { UNKNOWN, bytes, duration, plural } from './format.js';
import { banner } from './health.js';
import { icon, name, section, table, timestamp } from './widgets.js';

/**
 * @import {Backup, Server} from './api.js'
 * @import {Page} from './dashboard.js'
 * @import {Tone} from './widgets.js'
 */

/** `sennit status` and the alerts use the same thresholds. */
const RETENTION_WARNING_SHARE = 0.75;
const LAG_WARNING_MS = 60_000;

/** @type {Record<Backup['state'], {label: string, tone: Tone}>} */
const STATES = {
  running: { label: 'Running', tone: 'good' },
  starting: { label: 'Taking a snapshot', tone: 'warning' },
  failing: { label: 'Failing', tone: 'error' },
  stopped: { label: 'Stopped', tone: 'error' },
};

/** @param {Backup} job */
function jobProblems(job) {
  const subject = `The ${job.kind} “${job.name}”`;
  if (job.state === 'stopped') return [`${subject} has not reported for ${duration(job.report_age_ms)}.`];
  if (job.state === 'failing') return [`${subject} reports a problem.`];
  if ((job.lag_ms ?? 0) > LAG_WARNING_MS)
      return [ `${subject} is ${duration(job.lag_ms)} behind.` ];
  return job.warning ? [ `${subject} reports a warning.` ] : [];
}

/** @param {Server} server */
function retentionProblems({ name: server, info }) {
  const size = info?.wal_retained_bytes ?? 0;
  const limit = info?.wal_retained_limit_bytes ?? 0;
  const moved = info?.former_replicas ?? 0;
  return [
    size > 0 && size >= RETENTION_WARNING_SHARE * limit
      && `${server} retains ${bytes(size)} of log. Beyond ${bytes(limit)}, the slowest job needs a new snapshot.`,
    moved > 0 && `${server} keeps the logs of ${plural(moved, 'moved replica')}. Do not stop it until the jobs have caught up.`,
  ].filter(Boolean);
}

/**
 * Lists the problems of the jobs and of their retained logs. The result is empty if there are none.
 * @param {Page} page
 */
export function backupProblemSections({ status }) {
  const problems = [...status.backups.flatMap(jobProblems), ...status.servers.flatMap(retentionProblems)];
  if (problems.length === 0) return [];
  const tone = status.backups.some((job) => STATES[job.state].tone === 'error') ? 'error' : 'warning';
  return [banner('backup-problems', tone, 'Backup problems', 'Recent writes may not survive a disaster.',
    ...problems.map((problem) => h('p.help', {}, problem)))];
}

/** @param {Backup} job */
function jobRow(job) {
  const { label, tone } = STATES[job.state];
  return h('tr', {key : job.name},
           h('th', {scope : 'row'}, name(job.name), ' ', h('span.mode', {}, job.kind)),
           h('td.prose', {},
             h('div.subject', {}, h('span.state', {class : tone}, icon(tone)),
               h('div', {}, label, job.problem && h('small', {}, name(job.problem)),
                 job.warning && h('small', {}, name(job.warning))))),
           h('td', {}, job.time_ms ? timestamp(job.time_ms) : UNKNOWN),
           h('td.number', {class : (job.lag_ms ?? 0) > LAG_WARNING_MS && 'warning'},
             duration(job.lag_ms)),
           h('td.number', {}, `${duration(job.report_age_ms)} ago`));
}

/** @param {Page} page */
export function backupsSection({ status }) {
  if (status.backups.length === 0) return null;
  return section('backups', { title: 'Backups and standbys' },
    table('Continuous backups and standbys', ['Job', 'State', 'Restorable to', '>Lag', '>Last report'], status.backups.map(jobRow)));
}
