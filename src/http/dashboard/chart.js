/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the small SVG charts. A number beside each chart has the current value, so screen readers
 * skip the charts. Sizes are attributes because the Content-Security-Policy forbids inline styles. */

import { h } from './dom.js';

/** @import {Point} from './history.js' */

const WIDTH = 120;
const HEIGHT = 30;
const HEADROOM = 4;

/** @param {Point[]} points */
export function peak(points) {
  return Math.max(0, ...points.map((point) => point.value ?? 0));
}

/**
 * Splits the points at missing values, and returns the coordinates of each part.
 * @param {Point[]} points
 */
function segments(points) {
  const top = peak(points) || 1;
  /** @type {{x: string, y: string}[][]} */
  const parts = [[]];
  for (const { x, value } of points) {
    if (value === null) parts.push([]);
    else parts[parts.length - 1].push({ x: (WIDTH * x).toFixed(1), y: (HEIGHT - (HEIGHT - HEADROOM) * (value / top)).toFixed(1) });
  }
  return parts.filter((part) => part.length > 0);
}

/**
 * Draws a line chart. The vertical axis runs from zero to the highest value.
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
