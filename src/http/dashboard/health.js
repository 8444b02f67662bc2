/* SPDX-License-Identifier: Apache-2.0 */
/* The top of the page: the health summary, or the notice that the page's server does not respond. */

import { commandBox, commandCode } from './command.js';
import { h } from './dom.js';
import { asSentence, duration, plural, time } from './format.js';
import { listProblems } from './problems.js';
import { LEVELS, dashboardUrl, icon, name } from './widgets.js';

/**
 * @import {Status} from './api.js'
 * @import {Outage, Page} from './dashboard.js'
 * @import {Content} from './dom.js'
 * @import {Tone} from './widgets.js'
 */

/**
 * @param {string} id
 * @param {Tone} tone
 * @param {Content} label
 * @param {Content} sentence
 * @param {Content[]} content
 */
function banner(id, tone, label, sentence, ...content) {
  return h('section.banner', { id, key: id, class: tone, 'aria-labelledby': `${id}-title` },
    icon(tone),
    h('div', {},
      h('h2', { id: `${id}-title` }, label),
      h('p.sentence', {}, sentence),
      ...content));
}

/**
 * Returns the state of the cluster and the sentence that explains it. A problem such as a stopped
 * backup takes the place of "Healthy".
 * @param {Status} status
 * @returns {{label: string, tone: Tone, sentence: string}}
 */
export function headline(status) {
  const { level, headline: phrase, summary } = status.health;
  const problem = listProblems(status).at(0);
  const sentence = asSentence(status, phrase);
  if (level !== 'healthy' || !problem) return { ...LEVELS[level], sentence };
  // The server's headline covers stopped jobs, but not the other problems.
  return { label: 'Needs attention', tone: 'warning', sentence: phrase === summary ? asSentence(status, problem.text) : sentence };
}

/**
 * Shows the server's advice. A command at its end is set as code, without a full stop.
 * @param {Status} status
 * @param {string} help
 */
function advice(status, help) {
  const [, text, command] = /^(.*: )((?:sennit|sudo|ssh|docker|kubectl) [^;]* --[^;]*)$/.exec(help) ?? [];
  if (!command) return h('p.help', {}, asSentence(status, help));
  return h('p.help', {}, asSentence(status, text).slice(0, -1), commandCode(command));
}

/** @param {Page} page */
export function healthSection(page) {
  const { status } = page;
  const { health } = status;
  const { label, tone, sentence } = headline(status);
  const age = health.since_ms && label === LEVELS[health.level].label ? status.time_ms - health.since_ms : 0;
  const title = [
    page.isStale ? `Last known state: ${label}` : label,
    !page.isStale && age >= 2000 && h('span.quiet', {}, ` for ${duration(age)}`),
  ];
  const problems = listProblems(status).length;
  const [main, ...details] = sentence.split('; ');
  const clauses = [asSentence(status, main), details.length > 0 && h('span', {}, ` ${asSentence(status, details.join('; '))}`)];
  return banner('health', tone, title, clauses,
    health.help && advice(status, health.help),
    health.command && commandBox(page, health.command),
    problems > 0 && h('p.help', {}, h('a', { href: '#problems' }, `See ${plural(problems, 'problem')} below`)));
}

/**
 * @param {Outage} outage
 * @param {Status | null} status The last status that the server sent.
 */
export function outageSentence({ since, refusal }, status) {
  const server = status?.server ?? 'The server';
  if (refusal?.status === 401) return `${server} has refused the password since ${time(since)}. Reload the page to sign in.`;
  if (refusal) return `${server} has replied with HTTP status ${refusal.status} since ${time(since)}.`;
  return `${server} has not responded since ${time(since)}.`;
}

/**
 * @param {Outage} outage
 * @param {Status | null} status
 */
export function outageSection(outage, status) {
  const links = (status?.servers ?? []).flatMap((server) => {
    const href = dashboardUrl(server);
    if (!href || server.name === status?.server) return [];
    return h('li', { key: server.name },
      h('a.button', { href }, name(server.name), h('span.quiet', {}, ` ${server.http}`)));
  });
  return banner('outage', 'error', 'Disconnected', outageSentence(outage, status),
    outage.refusal?.message && h('p.help', {}, outage.refusal.message),
    h('p.help', {},
      status && 'The grey figures below are from that time. ',
      'This page keeps trying to reconnect.',
      links.length > 0 && ' The other servers show the same cluster:'),
    links.length > 0 && h('ul.links', {}, links));
}
