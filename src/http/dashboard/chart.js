/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the small SVG charts. A number beside each chart has the current value, so screen readers
 * skip the charts. Sizes are attributes because the Content-Security-Policy forbids inline styles. */

import { h } from './dom.js';
import { GAP_MS, HISTORY_MS } from './history.js';

/** @import {Point} from './history.js' */

const WIDTH = 120;
const HEIGHT = 30;
const HEADROOM = 4;

/** @param {Point[]} points */
export function peak(points) {
  return Math.max(0, ...points.map((point) => point.value ?? 0));
}

/**
 * Splits the points at missing values and at pauses, and returns the coordinates of each part.
 * @param {Point[]} points
 */
function segments(points) {
  const top = peak(points) || 1;
  /** @type {{x: string, y: string}[][]} */
  const parts = [[]];
  points.forEach(({ age, value }, i) => {
    if (value === null || (i > 0 && points[i - 1].age - age > GAP_MS)) parts.push([]);
    if (value === null) return;
    parts[parts.length - 1].push({
      x: (WIDTH * (1 - age / HISTORY_MS)).toFixed(1),
      y: (HEIGHT - (HEIGHT - HEADROOM) * (value / top)).toFixed(1),
    });
  });
  return parts.filter((part) => part.length > 0);
}

/**
 * Draws the last minute. The vertical axis runs from zero to the highest value.
 * @param {Point[]} points
 */
export function sparkline(points) {
  const parts = peak(points) > 0 ? segments(points) : [];
  // "h0" makes a part with a single point appear as a dot.
  const lines = parts.map((part) => `M${part.map(({ x, y }) => `${x} ${y}`).join('L')}h0`);
  const areas = parts.map((part, i) => `${lines[i]}V${HEIGHT}H${part[0].x}Z`);
  return h('svg.sparkline', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    h('path.axis', { d: `M0 ${HEIGHT}H${WIDTH}` }),
    h('path.area', { d: areas.join('') }),
    h('path.line', { d: lines.join('') }));
}

/**
 * Draws a horizontal bar.
 * @param {number} fraction The filled part, from 0 to 1.
 */
export function bar(fraction) {
  const percent = fraction > 0 ? Math.min(100, Math.max(2, 100 * fraction)) : 0;
  return h('svg.bar', { 'aria-hidden': 'true' }, h('rect', { width: `${percent.toFixed(1)}%`, height: '100%' }));
}
