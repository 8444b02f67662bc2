/* SPDX-License-Identifier: Apache-2.0 */
/* Computes rates and percentiles from the counters of consecutive polls, and keeps one minute of
 * them. For the time before that minute, the charts use the samples that the server has stored.
 *
 * Subtracting the sums over all servers would give a negative rate when a server drops out, and a
 * spike when that server returns. Each server's counters are therefore compared with that server's
 * previous counters, and only the resulting rates are added up. */

import { META, ofServer } from './api.js';

/**
 * @import {Server, Status, StoredSample, Traffic} from './api.js'
 *
 * @typedef {object} Rates Events per second. The arrays are histograms of durations.
 * @property {number[]} reads
 * @property {number[]} writes
 * @property {number[]} syncs
 * @property {number} errors
 * @property {number} conflicts
 *
 * @typedef {object} Sample
 * @property {number} time When the poll ended, on the clock of performance.now().
 * @property {Rates} cluster
 * @property {Map<string, Rates>} keyspaces
 * @property {Map<string, Rates>} servers
 *
 * @typedef {object} Counters What one server reported in one poll.
 * @property {string} runId
 * @property {number} timeMs
 * @property {number[]} syncs
 * @property {Map<string, Traffic | undefined>} traffic
 *
 * @typedef {'requests' | 'errors' | 'p99_us' | 'read_p99_us' | 'write_p99_us' | 'sync_p99_us'} Measure
 *   A quantity that a chart can show, with its name in /api/history.
 * @typedef {{age: number, ms: number, values: Partial<Record<Measure, number | null>> | undefined}} StoredEntry
 * @typedef {{x: number, value: number | null}} Point `x` is 0 at the start of a chart and 1 now.
 */

/** The time for which the page keeps the rates of its own polls, and the least that a chart covers. */
export const LIVE_MS = 60_000;
const CHART_MS_MAX = 3_600_000;
/** A chart has about this many points at most. */
const CHART_STEPS = 120;
/** The time over which the displayed rates and percentiles are averaged. */
export const RECENT_MS = 5000;
/** Polls that are further apart than this, as after a pause, leave a gap in the charts. */
const GAP_MS = 12_000;

/** @returns {Rates} */
const noRates = () => ({ reads: [], writes: [], syncs: [], errors: 0, conflicts: 0 });

/** @param {number[]} values */
export const sum = (values) => values.reduce((a, b) => a + b, 0);

/**
 * @param {number[]} a
 * @param {number[]} b
 * @param {number} factor
 */
function addBuckets(a, b, factor) {
  return (a.length > b.length ? a : b).map((_, i) => (a[i] ?? 0) + (b[i] ?? 0) * factor);
}

/**
 * Returns a + b * factor.
 * @param {Partial<Rates> | undefined} a
 * @param {Partial<Rates>} b
 * @returns {Rates}
 */
function add(a, b, factor = 1) {
  return {
    reads: addBuckets(a?.reads ?? [], b.reads ?? [], factor),
    writes: addBuckets(a?.writes ?? [], b.writes ?? [], factor),
    syncs: addBuckets(a?.syncs ?? [], b.syncs ?? [], factor),
    errors: (a?.errors ?? 0) + (b.errors ?? 0) * factor,
    conflicts: (a?.conflicts ?? 0) + (b.conflicts ?? 0) * factor,
  };
}

/**
 * Returns the growth of the counters per second, or null if a counter was reset in between.
 * @param {Partial<Rates> | undefined} before
 * @param {Partial<Rates> | undefined} after
 * @param {number} seconds
 */
function growth(before, after, seconds) {
  if (!before || !after) return null;
  const difference = add(after, before, -1);
  const wasReset = Object.values(difference).flat().some((value) => value < 0);
  return wasReset ? null : add(undefined, difference, 1 / seconds);
}

/**
 * @param {Status} status
 * @param {Server} server
 * @returns {Counters | null}
 */
function countersOf(status, { name, info, wal_sync: syncs }) {
  const keyspaces = status.keyspaces.filter((keyspace) => keyspace.name !== META);
  return info && syncs && {
    runId: info.run_id,
    timeMs: info.server_time_usec / 1000,
    syncs,
    traffic: new Map(keyspaces.map((keyspace) => [keyspace.name, ofServer(keyspace.traffic, name)])),
  };
}

/**
 * Adds the rates of one server to a sample, unless the two reports are not comparable.
 * @param {Sample} sample
 * @param {string} server
 * @param {Counters} before
 * @param {Counters} after
 */
function addServer(sample, server, before, after) {
  const elapsedMs = after.timeMs - before.timeMs;
  if (after.runId !== before.runId || !(elapsedMs > 0 && elapsedMs <= GAP_MS)) return;
  let total = growth({ syncs: before.syncs }, { syncs: after.syncs }, elapsedMs / 1000) ?? noRates();
  for (const [keyspace, traffic] of after.traffic) {
    const rates = growth(before.traffic.get(keyspace), traffic, elapsedMs / 1000);
    if (!rates) continue;
    sample.keyspaces.set(keyspace, add(sample.keyspaces.get(keyspace), rates));
    total = add(total, rates);
  }
  sample.servers.set(server, total);
  sample.cluster = add(sample.cluster, total);
}

/** @param {Rates[]} all */
const meanOf = (all) => all.reduce((a, b) => add(a, b, 1 / all.length), noRates());

/** The rates of one keyspace, one server or the cluster over time. */
export class Series {
  /**
   * In both lists, the oldest entry is first.
   * @param {History} history
   * @param {{age: number, rates: Rates | undefined}[]} entries From the page's own polls.
   * @param {StoredEntry[]} stored
   */
  constructor(history, entries, stored) {
    this.history = history;
    this.entries = entries;
    this.stored = stored;
  }

  /** Returns the mean rates of the last `ms` milliseconds, or null if there is no sample. */
  mean(ms = RECENT_MS) {
    const recent = this.entries.flatMap(({ age, rates }) => (rates && age < ms ? [rates] : []));
    return recent.length > 0 ? meanOf(recent) : null;
  }

  /**
   * Returns the current value.
   * @param {Measure} measure
   */
  current(measure) {
    const rates = this.mean();
    return rates && this.history.measure(rates, measure);
  }

  /**
   * Averages the polls over steps as long as a chart's points. Otherwise the noise of single polls
   * would set the scale of a chart that covers an hour.
   * @param {Measure} measure
   */
  #liveValues(measure) {
    const stepMs = this.history.chartMs / CHART_STEPS;
    const steps = [...new Set(this.entries.map(({ age }) => Math.floor(age / stepMs)))];
    return steps.map((step) => {
      const entries = this.entries.filter(({ age }) => Math.floor(age / stepMs) === step);
      const rates = entries.flatMap((entry) => entry.rates ?? []);
      const value = rates.length > 0 ? this.history.measure(meanOf(rates), measure) : null;
      return { age: entries[entries.length - 1].age, ms: stepMs, value };
    });
  }

  /**
   * Returns the points of a chart. A point without a value interrupts the line.
   * @param {Measure} measure
   * @returns {Point[]}
   */
  points(measure) {
    const live = this.#liveValues(measure);
    const isCount = measure === 'requests' || measure === 'errors';
    const stored = this.stored
      .filter(({ age }) => age > (live[0]?.age ?? -1))
      .map(({ age, ms, values }) => ({ age, ms, value: isCount ? (1000 * (values?.[measure] ?? 0)) / ms : values?.[measure] ?? null }));
    // The first stored value also applies to the start of its interval.
    const all = [...stored.slice(0, 1).map((first) => ({ ...first, age: first.age + first.ms })), ...stored, ...live];
    return all.flatMap(({ age, ms, value }, i) => {
      const x = Math.max(0, 1 - age / this.history.chartMs);
      const isAfterGap = i > 0 && all[i - 1].age - age > all[i - 1].ms + ms + GAP_MS;
      return isAfterGap ? [{ x, value: null }, { x, value }] : [{ x, value }];
    });
  }
}

export class History {
  /** @type {StoredSample[]} The last reply of /api/history. */
  stored = [];
  /** @type {Sample[]} */
  #samples = [];
  /** @type {Map<string, Counters>} */
  #previous = new Map();
  /** @type {number[]} */
  #limits = [];
  #now = 0;
  #serverNowMs = 0;

  /** The time that the charts cover: an hour, or less if the server has started since then. */
  get chartMs() {
    const oldest = this.stored.at(0);
    const storedMs = oldest ? this.#serverNowMs - oldest.time_ms + oldest.duration_ms : 0;
    return Math.min(Math.max(storedMs, LIVE_MS), CHART_MS_MAX);
  }

  /**
   * @param {Status} status
   * @param {number} time
   */
  record(status, time) {
    /** @type {Sample} */
    const sample = { time, cluster: noRates(), keyspaces: new Map(), servers: new Map() };
    const previous = this.#previous;
    this.#previous = new Map();
    for (const server of status.servers) {
      const before = previous.get(server.name);
      const after = countersOf(status, server);
      if (before && after) addServer(sample, server.name, before, after);
      const latest = after ?? before;
      if (latest) this.#previous.set(server.name, latest);
    }
    if (sample.servers.size > 0) this.#samples.push(sample);
    this.#samples = this.#samples.filter((old) => time - old.time <= LIVE_MS);
    this.#limits = status.bucket_limits_us;
    this.#now = time;
    this.#serverNowMs = status.time_ms;
  }

  /**
   * @param {(sample: Sample) => Rates | undefined} pick
   * @param {(sample: StoredSample) => StoredEntry['values']} pickStored
   */
  #series(pick, pickStored) {
    const entries = this.#samples.map((sample) => ({ age: this.#now - sample.time, rates: pick(sample) }));
    const stored = this.stored
      .map((sample) => ({ age: this.#serverNowMs - sample.time_ms, ms: sample.duration_ms, values: pickStored(sample) }))
      .filter(({ age }) => age >= 0 && age <= CHART_MS_MAX);
    return new Series(this, entries, stored);
  }

  cluster() {
    return this.#series((sample) => sample.cluster, (sample) => sample.cluster);
  }

  /** @param {string} name */
  keyspace(name) {
    return this.#series((sample) => sample.keyspaces.get(name), (sample) => sample.keyspaces.find((row) => row.name === name));
  }

  /** @param {string} name */
  server(name) {
    return this.#series((sample) => sample.servers.get(name), (sample) => sample.servers.find((row) => row.name === name));
  }

  /**
   * @param {Rates} rates
   * @param {Measure} measure
   */
  measure(rates, measure) {
    if (measure === 'requests') return requestRate(rates);
    if (measure === 'errors') return rates.errors;
    const histograms = { p99_us: requests(rates), read_p99_us: rates.reads, write_p99_us: rates.writes, sync_p99_us: rates.syncs };
    return this.percentile(histograms[measure]);
  }

  /**
   * Estimates a percentile in microseconds by interpolating within its bucket, as Prometheus does.
   * Returns null for an empty histogram.
   * @param {number[] | undefined} buckets
   * @param {number} fraction 0.99 for p99.
   */
  percentile(buckets = [], fraction = 0.99) {
    let rank = sum(buckets) * fraction;
    for (const [i, inBucket] of buckets.entries()) {
      if (inBucket > 0 && rank <= inBucket) {
        const low = this.#limits[i - 1] ?? 0;
        return low + ((this.#limits[i] ?? low) - low) * (rank / inBucket);
      }
      rank -= inBucket;
    }
    return null;
  }
}

/**
 * Returns the histogram of reads and writes together.
 * @param {Rates} rates
 */
const requests = (rates) => addBuckets(rates.reads, rates.writes, 1);

/** @param {Rates} rates */
export const requestRate = (rates) => sum(requests(rates));
