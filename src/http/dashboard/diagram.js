/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the path of one write. Time runs from left to right, and the client and each replica have
 * a lane. The replicas in the shaded part store the write before the client receives OK, and the
 * other replicas store the write later. The lengths are schematic. */

import { h } from './dom.js';

/** @typedef {Pick<import('./api.js').Keyspace, 'mode' | 'replicas' | 'acks' | 'synced'>} WritePath */

const WIDTH = 260;
const LANE_HEIGHT = 28;
const TOP = 14;
const START = 62; // The lane labels are left of this position.
const HOP = 24; // The width of one message.
const STORE = 34; // The width of the box in which a replica stores the write.

const LANE_NAMES = {
  raft: ['leader', 'follower'],
  paxos: ['replica', 'replica'],
  primary: ['primary', 'follower'],
  multi: ['replica', 'replica'],
};

/** @param {number} lane The client has lane 0. */
const laneY = (lane) => TOP + lane * LANE_HEIGHT;

/**
 * Draws an arrow that starts at (x, y1).
 * @param {number} x
 * @param {number} y1
 * @param {number} y2
 */
function message(x, y1, y2) {
  const degrees = Math.atan2(y2 - y1, HOP) * (180 / Math.PI);
  return h('g.message', {},
    h('path', { d: `M${x} ${y1}L${x + HOP} ${y2}` }),
    h('path.head', { d: 'M1 0l-7-3v6z', transform: `translate(${x + HOP} ${y2}) rotate(${degrees.toFixed()})` }));
}

/**
 * @param {number} x
 * @param {number} lane
 * @param {boolean} synced
 * @param {'awaited' | 'later'} timing
 */
function store(x, lane, synced, timing) {
  return h('g.store', { class: timing },
    h('rect', { x, y: laneY(lane) - 8, width: STORE, height: 16, rx: 4 }),
    h('text', { x: x + STORE / 2, y: laneY(lane) }, synced ? 'disk' : 'RAM'));
}

/** @param {WritePath} path */
function describe({ replicas, acks, synced }) {
  const later = replicas - acks;
  return `The client receives OK when ${acks} of ${replicas} replicas ${acks === 1 ? 'has' : 'have'} the write`
    + ` ${synced ? 'on disk' : 'in memory'}.${later > 0 ? ` The client does not wait for the other ${later}.` : ''}`;
}

/** @param {WritePath} path */
export function writeDiagram(path) {
  const { mode, acks, synced } = path;
  const replicas = Math.max(path.replicas, acks);
  const received = START + HOP;
  const forwarded = received + 8;
  const replied = acks > 1 ? forwarded + HOP + STORE + HOP : received + STORE;
  const ok = replied + HOP;
  const lanes = Array.from({ length: replicas + 1 }, (_, lane) => lane);
  const height = laneY(replicas) + TOP;
  const laterX = ok + 12;
  return h('svg.diagram', { viewBox: `0 0 ${WIDTH} ${height}`, role: 'img', 'aria-label': describe({ ...path, replicas }) },
    h('rect.waiting', { x: START, y: 0, width: ok - START, height, rx: 6 }),
    lanes.map((lane) => h('g.lane', {},
      h('text', { x: 0, y: laneY(lane) }, lane === 0 ? 'client' : LANE_NAMES[mode][Math.min(lane - 1, 1)]),
      h('path', { d: `M${START - 6} ${laneY(lane)}H${WIDTH}` }))),
    lanes.slice(acks + 1).map((lane) => h('g.unawaited', {},
      h('path', { d: `M${forwarded} ${laneY(1)}V${laneY(lane) - 8}q0 8 8 8H${laterX}` }),
      store(laterX, lane, synced, 'later'))),
    message(START, laneY(0), laneY(1) - 2),
    lanes.slice(2, acks + 1).map((lane) => h('g', {},
      message(forwarded, laneY(1) + 8, laneY(lane) - 2),
      store(forwarded + HOP, lane, synced, 'awaited'),
      message(replied - HOP, laneY(lane), laneY(1) + 1))),
    store(received, 1, synced, 'awaited'),
    message(replied, laneY(1), laneY(0) + 9),
    h('g.ok', {},
      h('rect', { x: ok - 14, y: laneY(0) - 9, width: 28, height: 17, rx: 8.5 }),
      h('text', { x: ok, y: laneY(0) - 0.5 }, 'OK')));
}
