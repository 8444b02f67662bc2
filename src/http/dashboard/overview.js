/* SPDX-License-Identifier: Apache-2.0 */
/* The totals of the whole cluster. */

import { peak, sparkline } from './chart.js';
import { h } from './dom.js';
import { latency, rate } from './format.js';
import { requestRate } from './history.js';

/**
 * @import {Page} from './dashboard.js'
 * @import {Measure, Rates} from './history.js'
 */

/**
 * Returns the class that marks errors.
 * @param {Rates | null} rates
 * @param {import('./api.js').Thresholds} thresholds
 */
export function errorTone(rates, thresholds) {
  if (!rates?.errors) return null;
  return 100 * rates.errors > thresholds.errors_percent * requestRate(rates) ? 'error' : 'warning';
}

/**
 * Formats the time that the charts cover.
 * @param {Page['history']} history
 */
export function chartSpan({ chartMs }) {
  const minutes = Math.round(chartMs / 60_000);
  return minutes < 60 ? `${minutes}\u00a0min` : '1\u00a0h';
}

/** @param {Page} page */
export function overviewSection({ history, status }) {
  const series = history.cluster();
  const span = chartSpan(history);
  /**
   * @param {string} title
   * @param {Measure} measure
   * @param {(value: number | null) => string} format
   * @param {string | null} [tone]
   */
  function tile(title, measure, format, tone) {
    const points = series.points(measure);
    return h('div.tile', { class: tone },
      h('dt', {}, title),
      h('dd.value', {}, format(series.current(measure))),
      h('dd.peak', {}, peak(points) > 0 && `peak ${format(peak(points))}`),
      h('dd.chart', {}, sparkline(points)),
      h('dd.times', { 'aria-hidden': 'true' }, h('span', {}, `${span} ago`), h('span', {}, 'now')));
  }
  return h('section.card', { id: 'overview', key: 'overview', 'aria-label': `Cluster totals of the last ${span}` },
    h('dl', {},
      tile('Requests/s', 'requests', rate),
      tile('Write latency, p99', 'write_p99_us', latency),
      tile('Read latency, p99', 'read_p99_us', latency),
      tile('Errors/s', 'errors', rate, errorTone(series.mean(), status.thresholds))));
}
