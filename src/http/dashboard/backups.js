/* SPDX-License-Identifier: Apache-2.0 */
/* The table of the jobs that copy data out of the cluster or into it: continuous backups, standbys,
 * imports and mirrors. The section appears only if there is such a job. */

import { h } from './dom.js';
import { UNKNOWN, duration } from './format.js';
import { icon, name, section, table, timestamp } from './widgets.js';

/**
 * @import {Backup, Keyspace, Thresholds} from './api.js'
 * @import {Page} from './dashboard.js'
 * @import {Tone} from './widgets.js'
 * @typedef {Omit<Backup, 'kind' | 'report_age_ms'> & {kind: string, report_age_ms: number | null}} Job
 */

const COLUMNS = ['Job', 'State', 'Complete up to', '>Lag', '>Last report', 'Verified'];

/** @type {Record<Backup['state'], {label: string, tone: Tone}>} */
const STATES = {
  running: { label: 'Running', tone: 'good' },
  starting: { label: 'Copying existing keys', tone: 'warning' },
  failing: { label: 'Failing', tone: 'error' },
  stopped: { label: 'Stopped', tone: 'error' },
};

/**
 * Describes a keyspace as a job if the keyspace mirrors another cluster.
 * @param {Keyspace} keyspace
 * @returns {Job[]}
 */
function mirrorJobs({ name: keyspace, mirror }) {
  if (!mirror) return [];
  const activeState = mirror.snapshot_shards > 0 ? 'starting' : 'running';
  return [{
    name: keyspace,
    kind: 'mirror',
    state: mirror.stopped ? 'stopped' : activeState,
    time_ms: null,
    lag_ms: mirror.stopped ? null : mirror.lag_ms, // A stopped mirror cannot measure its lag.
    report_age_ms: mirror.contact_ms,
    problem: null,
    warning: null,
    except: null,
    verified_ms: null,
    verification_overdue: false,
  }];
}

/**
 * @param {Job} job
 * @param {Thresholds} thresholds
 */
function jobRow(job, thresholds) {
  const { label, tone } = STATES[job.state];
  // A warning describes an earlier event, so it is not the reason for a failure.
  const notes = [job.problem, tone !== 'error' && job.warning, job.except && `May lack ${job.except}`];
  return h('tr', { key: `${job.kind} ${job.name}`, class: tone === 'error' && 'failed' },
    h('th.prose', { scope: 'row' }, name(job.name), ' ', h('span.mode', {}, job.kind)),
    h('td.prose.wide', {},
      h('div.subject', {},
        h('span.state', { class: tone }, icon(tone)),
        h('div', {}, label, notes.map((text) => text && h('small', {}, name(text)))))),
    h('td', {}, job.time_ms ? timestamp(job.time_ms) : UNKNOWN),
    h('td.number', { class: (job.lag_ms ?? 0) > thresholds.job_lag_ms && 'warning' }, duration(job.lag_ms)),
    h('td.number', {}, job.report_age_ms === null ? UNKNOWN : `${duration(job.report_age_ms)} ago`),
    h('td', { class: job.verification_overdue && 'warning' }, job.verified_ms ? timestamp(job.verified_ms) : UNKNOWN));
}

/** @param {Page} page */
export function backupsSection({ status }) {
  const jobs = [...status.backups, ...status.keyspaces.flatMap(mirrorJobs)];
  if (jobs.length === 0) return null;
  return section('backups', { title: 'Backups, mirrors and imports' }, table('Job list', COLUMNS, jobs.map((job) => jobRow(job, status.thresholds))));
}
