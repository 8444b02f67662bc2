/* SPDX-License-Identifier: Apache-2.0 */
/* The problems of servers and jobs that the server reports, and the settings that differ between
 * servers. */

import { h } from './dom.js';
import { asSentence } from './format.js';
import { icon, section } from './widgets.js';

/**
 * @import {Status} from './api.js'
 * @import {Page} from './dashboard.js'
 * @typedef {{severity: 'error' | 'warning' | 'info', text: string}} Problem
 */

/**
 * Returns the problems as sentences, the most severe first.
 * @param {Status} status
 * @returns {Problem[]}
 */
export function listProblems(status) {
  /** @type {Problem[]} */
  const problems = [
    ...status.problems,
    ...status.differing_settings.map(({ text }) => /** @type {Problem} */ ({ severity: 'info', text })),
  ];
  return problems.map(({ severity, text }) => ({ severity, text: asSentence(status, text) }));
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

/**
 * Returns whether a server is running without its data. Such a server does not report.
 * @param {Status} status
 * @param {string} name
 */
export function isEmptyServer({ problems }, name) {
  return problems.some(({ code, subject }) => code === 'server_empty' && subject === name);
}
