/* SPDX-License-Identifier: Apache-2.0 */
/* The building blocks that several sections share. */

import { h } from './dom.js';
import { time } from './format.js';

/**
 * @import {Level, Server} from './api.js'
 * @import {Content, View} from './dom.js'
 * @typedef {'good' | 'warning' | 'error'} Tone The CSS class that colours a state.
 */

/** @type {Record<Level, {label: string, tone: Tone}>} The most severe level is first. */
export const LEVELS = {
  unavailable: { label: 'Unavailable', tone: 'error' },
  'at-risk': { label: 'At risk', tone: 'warning' },
  healthy: { label: 'Healthy', tone: 'good' },
};

const CIRCLE = 'M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13z';
const SMALL_CIRCLE = 'M8 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8z';

/** Every state and every role has its own shape, so that no meaning depends on colour. */
const ICONS = {
  good: `${CIRCLE}M5.2 8.2l2 2 3.6-4`,
  warning: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01',
  error: 'M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3zM5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4',
  info: 'M8 5.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5z',
  leader: 'M8 3l5 5-5 5-5-5z',
  follower: SMALL_CIRCLE,
  replica: 'M4.5 4.5h7v7h-7z',
  learner: 'M8 3.5l4.5 8.5h-9z',
  candidate: 'M8 3l5 5-5 5-5-5z',
  lost: 'M4.5 4.5l7 7M11.5 4.5l-7 7',
  pause: 'M5.5 3.5v9M10.5 3.5v9',
  resume: 'M5 3.5l7.5 4.5L5 12.5z',
};

/** @param {keyof typeof ICONS} shape */
export function icon(shape) {
  return h('svg.icon', { class: `icon-${shape}`, viewBox: '0 0 16 16', 'aria-hidden': 'true' },
    h('path', { d: ICONS[shape] }));
}

/**
 * Shows a name that a user chose. Right-to-left names do not affect the text around them.
 * @param {string} text
 */
export function name(text) {
  return h('bdi.name', {}, text);
}

/** @param {number} unixMs */
export function timestamp(unixMs) {
  return h('time', { datetime: new Date(unixMs).toISOString() }, time(unixMs));
}

/**
 * Returns the URL of a server's dashboard, or null if the server has none.
 * @param {Server} server
 */
export function dashboardUrl({ http }) {
  const parts = /^(https:\/\/)?((?:[\w.-]+|\[[\da-f:.]+\]):\d+)$/i.exec(http ?? '');
  return parts && `${parts[1] ?? 'http://'}${parts[2]}/`;
}

/**
 * @param {string} id
 * @param {{title: string, note?: string, tools?: Content}} heading
 * @param {Content[]} content
 */
export function section(id, { title, note, tools }, ...content) {
  return h('section.card', { id, key: id, 'aria-labelledby': `${id}-title` },
    h('div.heading', {}, h('h2', { id: `${id}-title` }, title), note && h('p', {}, note), tools),
    ...content);
}

/**
 * Lets wide or long content scroll inside its section, also by keyboard.
 * @param {string} label
 * @param {View} content
 */
export function scroller(label, content) {
  return h('div.scroller', { role: 'group', 'aria-label': label, tabindex: 0 }, content);
}

/**
 * @param {string} label
 * @param {string[]} columns A column title that starts with ">" is aligned to the right.
 * @param {View[]} rows
 */
export function table(label, columns, rows) {
  const titles = columns.map((column) => column.replace(/^>/, ''));
  const headers = titles.map((title, i) => h('th', { scope: 'col', class: title !== columns[i] && 'number' }, title));
  // On a phone, each row becomes a block in which the style sheet puts the titles above the values.
  for (const row of rows) {
    row.children.forEach((cell, i) => {
      if (typeof cell === 'object' && !cell.attributes.colspan) cell.attributes['data-title'] = titles[i];
    });
  }
  return scroller(label,
    h('table.records', { 'aria-label': label }, h('thead', {}, h('tr', {}, headers)), h('tbody', {}, rows)));
}

/**
 * Shows the button that switches between the start of a list and the whole list.
 * @param {boolean} isExpanded
 * @param {string} all Such as "200 keyspaces".
 * @param {() => void} onclick
 */
export function expander(isExpanded, all, onclick) {
  return h('div.footer', {}, h('button', { type: 'button', onclick }, isExpanded ? 'Show fewer' : `Show all ${all}`));
}
