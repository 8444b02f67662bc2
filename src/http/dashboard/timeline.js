/* SPDX-License-Identifier: Apache-2.0 */
/* The timeline of the cluster's events, newest first. */

import { h } from './dom.js';
import { plural } from './format.js';
import { expander, icon, scroller, section, timestamp } from './widgets.js';

/** @import {Page} from './dashboard.js' */

const FIRST_EVENTS = 100;

/** @param {Page['events'][number]} event */
function item({ key, severity, time_ms: timeMs, kind, text }) {
  return h('li', { key },
    timestamp(timeMs),
    h('span.state', { class: severity, role: 'img', 'aria-label': severity }, icon(severity)),
    h('p', {}, h('span.kind', {}, `${kind.replaceAll('-', ' ')} `), text));
}

/** @param {Page} page */
export function timelineSection({ events, choices, choose }) {
  const matches = events.filter((event) => !choices.onlyProblems || event.severity !== 'info');
  const listed = choices.allEvents ? matches : matches.slice(0, FIRST_EVENTS);
  const tools = h('label', {},
    h('input', { type: 'checkbox', onchange: () => choose({ onlyProblems: !choices.onlyProblems }) }),
    'Problems only');
  return section('timeline', { title: 'Timeline', tools },
    listed.length > 0
      ? scroller('Events', h('ol.events', {}, listed.map(item)))
      : h('p.empty', {}, `No ${choices.onlyProblems ? 'problems' : 'events'} have been recorded.`),
    matches.length > FIRST_EVENTS
      && expander(choices.allEvents, plural(matches.length, 'event'), () => choose({ allEvents: !choices.allEvents })));
}
