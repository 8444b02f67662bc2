/* SPDX-License-Identifier: Apache-2.0 */
/* The problems that the server reports, and the settings that differ between servers. */

import { h } from './dom.js';
import { asSentence } from './format.js';
import { icon, section } from './widgets.js';

/**
 * @import {Status} from './api.js'
 * @import {Page} from './dashboard.js'
 */

/** The banner and the tables already show these problems. */
const SHOWN_ELSEWHERE = ['keyspace_unwritable', 'keyspace_degraded', 'server_unreachable'];

/**
 * Returns the problems for the list, the most severe first. Notes have their own list.
 * @param {Status} status
 */
export function listProblems(status) {
  return status.problems.filter(({ code, severity }) => severity !== 'info' && !SHOWN_ELSEWHERE.includes(code));
}

/**
 * @param {Status} status
 * @param {string} id
 * @param {{title: string, note?: string}} heading
 * @param {{severity?: 'error' | 'warning' | 'info', text: string}[]} items
 */
function listSection(status, id, heading, items) {
  return items.length > 0 && section(id, heading,
    h('ul.problems', {}, items.map(({ severity = 'info', text }) => h('li', {},
      h('span.state', { class: severity, role: 'img', 'aria-label': severity }, icon(severity)),
      h('p', {}, asSentence(status, text))))));
}

/** @param {Page} page */
export function problemSections({ status }) {
  return [
    listSection(status, 'problems', { title: 'Problems' }, listProblems(status)),
    listSection(status, 'notes', { title: 'Notes' }, status.problems.filter(({ severity }) => severity === 'info')),
    listSection(status, 'settings', { title: 'Settings that differ', note: 'These should be equal on all servers.' },
      status.differing_settings),
  ];
}

/**
 * Returns whether a server is running without its data. Such a server does not report.
 * @param {Status} status
 * @param {string} name
 */
export function isEmptyServer({ problems }, name) {
  return problems.some(({ code, subject }) => code === 'server_empty' && subject === name);
}
