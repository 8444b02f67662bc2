/* SPDX-License-Identifier: Apache-2.0 */
/* The top of the page: the health summary, or the notice that the page's server does not respond. */

import { commandBox } from './command.js';
import { h } from './dom.js';
import { duration, time } from './format.js';
import { LEVELS, dashboardUrl, icon, name } from './widgets.js';

/**
 * @import {Server, Status} from './api.js'
 * @import {Outage, Page} from './dashboard.js'
 * @import {Content} from './dom.js'
 * @import {Tone} from './widgets.js'
 */

const CERTIFICATE_WARNING_MS = 14 * 86_400_000;

/**
 * @param {string} id
 * @param {Tone} tone
 * @param {Content} label
 * @param {string} sentence
 * @param {Content[]} content
 */
export function banner(id, tone, label, sentence, ...content) {
  const [main, ...details] = sentence.split(/(?<=;) /);
  return h('section.banner', { id, key: id, class: tone, 'aria-labelledby': `${id}-title` },
    icon(tone),
    h('div', {},
      h('h2', { id: `${id}-title` }, label),
      h('p.sentence', {}, main, details.length > 0 && h('span', {}, ` ${details.join(' ')}`)),
      ...content));
}

/**
 * Turns a phrase from the server into a sentence. A name at the start keeps its case.
 * @param {Status} status
 * @param {string} phrase
 */
function asSentence({ servers, keyspaces }, phrase) {
  const names = ['sennit', 'redis-cli', ...[...servers, ...keyspaces].map((named) => named.name)];
  const first = phrase.split(/[ ,:]/)[0];
  const text = names.includes(first) ? phrase : phrase.replace(/^./, (letter) => letter.toUpperCase());
  return text.endsWith('.') ? text : `${text}.`;
}

/** @param {Status} status */
export function healthSentence(status) {
  return asSentence(status, status.health.summary);
}

/** @param {Page} page */
export function healthSection(page) {
  const { health, time_ms: now } = page.status;
  const { label, tone } = LEVELS[health.level];
  const age = health.since_ms ? now - health.since_ms : 0;
  const title = [
    page.isStale ? `Last known state: ${label}` : label,
    !page.isStale && age >= 2000 && h('span.quiet', {}, ` for ${duration(age)}`),
  ];
  return banner('health', tone, title, healthSentence(page.status),
    health.help && h('p.help', {}, asSentence(page.status, health.help)),
    health.command && commandBox(page, health.command));
}

/**
 * Returns a sentence for each failed reload and each expiring certificate of a server.
 * @param {Server} server
 * @param {number} now
 */
function credentialProblems({ name: server, info }, now) {
  const reloads = Object.entries(info ?? {})
    .filter(([field]) => field.endsWith('_reload_error'))
    .map(([, error]) => `${server} failed to reload a file and keeps its old content: ${error}.`);
  /** @type {[string, number | undefined][]} */
  const certificates = [
    ['The certificate', info?.tls_certificate_expiry_timestamp_seconds],
    ['A certificate authority', info?.tls_authority_expiry_timestamp_seconds],
  ];
  return reloads.concat(certificates.flatMap(([what, expiry]) => {
    const left = (expiry ?? Infinity) * 1000 - now;
    if (left >= CERTIFICATE_WARNING_MS) return [];
    return `${what} of ${server} ${left > 0 ? `expires in ${duration(left)}` : `expired ${duration(-left)} ago`}.`;
  }));
}

/**
 * Lists the problems with certificates and secret files. The result is empty if there are none.
 * @param {Page} page
 */
export function credentialSections({ status }) {
  const problems = status.servers.flatMap((server) => credentialProblems(server, status.time_ms));
  if (problems.length === 0) return [];
  return [banner('credentials', 'warning', 'Certificates and secrets', 'Replace the files listed below.',
    ...problems.map((problem) => h('p.help', {}, problem)))];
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
