/* SPDX-License-Identifier: Apache-2.0 */
/* The totals of the whole cluster, below the health summary. */

import { peak, sparkline } from './chart.js';
import { h } from './dom.js';
import { latency, rate } from './format.js';
import { requestRate } from './history.js';

/**
 * @import {Page} from './dashboard.js'
 * @import {Rates} from './history.js'
 */

/**
 * Returns the class that marks errors. The alert WritesRefused also uses the threshold of 1 %.
 * @param {Rates | null} rates
 */
export function errorTone(rates) {
  if (!rates?.errors) return null;
  return rates.errors > 0.01 * requestRate(rates) ? 'error' : 'warning';
}

/** @param {Page} page */
export function overviewSection({ history }) {
  const series = history.cluster();
  const now = series.mean();
  /**
   * @param {string} title
   * @param {(rates: Rates) => number | null} measure
   * @param {(value: number | null) => string} format
   * @param {string | null} [tone]
   */
  function tile(title, measure, format, tone) {
    const points = series.points(measure);
    return h('div.tile', { class: tone },
      h('dt', {}, title),
      h('dd.value', {}, format(now && measure(now))),
      h('dd.peak', {}, peak(points) > 0 && `peak ${format(peak(points))}`),
      h('dd.chart', {}, sparkline(points)));
  }
  return h('section.card', { id: 'overview', key: 'overview', 'aria-label': 'Cluster totals of the last minute' },
    h('dl', {},
      tile('Requests/s', requestRate, rate),
      tile('Write latency, p99', (rates) => history.percentile(rates.writes), latency),
      tile('Read latency, p99', (rates) => history.percentile(rates.reads), latency),
      tile('Errors/s', (rates) => rates.errors, rate, errorTone(now))));
}
