/* SPDX-License-Identifier: Apache-2.0 */
/* Describes and fetches the server's JSON documents. Unknown values are null. Times that end
 * in _ms are Unix milliseconds. Histograms are counts per bucket, with one more bucket than
 * `bucket_limits_us` has limits. */

/**
 * @typedef {'healthy' | 'at-risk' | 'unavailable'} Level
 * @typedef {'raft' | 'paxos' | 'primary' | 'multi'} Mode
 * @typedef {'leader' | 'follower' | 'replica' | 'learner' | 'candidate' | 'lost'} Role
 * @typedef {'no-effect' | 'failover' | 'loses-recent-writes' | 'needs-force' | 'needs-recover' | 'loses-all-data'} RegionLoss
 *
 * @typedef {object} Health
 * @property {Level} level
 * @property {string} summary
 * @property {string | null} help
 * @property {string | null} command
 * @property {number | null} since_ms
 *
 * @typedef {object} Info The INFO fields that the page uses.
 * @property {string} run_id
 * @property {number} server_time_usec
 * @property {number} uptime_in_seconds
 * @property {number} connected_clients
 * @property {number} used_memory
 * @property {number} maxmemory
 * @property {number} [disk_free_bytes]
 * @property {number} [disk_size_bytes]
 * @property {number} [clock_offset_ms]
 * @property {string} [clock_state]
 * @property {number} [tls_certificate_expiry_timestamp_seconds]
 * @property {number} [tls_peer_certificate_expiry_timestamp_seconds]
 *
 * @typedef {object} Server
 * @property {string} name
 * @property {string} region Empty if the server has none.
 * @property {string | null} zone
 * @property {string} state
 * @property {boolean} reachable
 * @property {number | null} last_seen_ms
 * @property {string} client
 * @property {string | null} http
 * @property {string | null} version
 * @property {string[] | null} broken_links
 * @property {number | null} round_trip_us
 * @property {number[] | null} wal_sync
 * @property {Info | null} info
 *
 * @typedef {object} Traffic The counters of one keyspace on one server.
 * @property {number[]} reads
 * @property {number[]} writes
 * @property {number} errors
 * @property {number} conflicts
 *
 * @typedef {object} Keyspace
 * @property {string} name
 * @property {Mode} mode
 * @property {Record<string, string | number> | null} policy
 * @property {string} guarantee
 * @property {string} crash_loses
 * @property {number} replicas
 * @property {number} acks Replicas that must have a write before the reply.
 * @property {boolean} synced Whether those replicas must have the write on disk.
 * @property {number} shards
 * @property {number | null} keys
 * @property {number | null} data_bytes Only with MAXMEMORY or EVICT.
 * @property {number | null} data_limit_bytes
 * @property {number} evicted_keys
 * @property {Mirror | null} mirror
 * @property {Health & {writable: boolean, failures_tolerated: number | null}} health
 * @property {number | null} lag_ms
 * @property {number | null} lag_entries
 * @property {number | null} conflicts
 * @property {Record<string, Partial<Record<Role, number>>>} placement
 * @property {{name: string, replicas_wanted: number, replicas_missing: number, if_lost: RegionLoss, down: boolean}[]} regions
 * @property {number} misplaced_shards
 * @property {Record<string, Traffic>} traffic
 *
 * @typedef {object} Shard
 * @property {string} keyspace
 * @property {number} shard
 * @property {boolean} healthy
 * @property {string | null} problem
 * @property {Record<string, {role: Role, lag_entries: number | null}>} replicas
 *
 * @typedef {{time_ms: number, server: string, duration_us: number, command: string[]}} SlowCommand
 * @typedef {{time_ms: number, server: string, keyspace: string, key: string, resolution: string}} Conflict
 *
 * @typedef {object} Mirror The worst values over the shards of a mirror of another cluster.
 * @property {boolean} stopped
 * @property {number} snapshot_shards
 * @property {number | null} lag_ms
 * @property {number | null} contact_ms
 *
 * @typedef {object} Backup A registered continuous backup, standby or import.
 * @property {string} name
 * @property {'backup' | 'standby' | 'import'} kind
 * @property {'starting' | 'running' | 'failing' | 'stopped'} state
 * @property {number | null} time_ms The newest restorable time.
 * @property {number | null} lag_ms A duration.
 * @property {number} report_age_ms A duration.
 * @property {string | null} problem
 * @property {string | null} warning
 * @property {string | null} except The writes before time_ms that the copy may lack.
 * @property {number | null} verified_ms The start of the last successful verification.
 * @property {boolean} verification_overdue
 *
 * @typedef {object} Resharding
 * @property {string} keyspace
 * @property {string} source The keyspace that the keys come from. This is `default` for ADOPT.
 * @property {number} shards
 * @property {string | null} mode The new mode, if the keyspace is changing its mode.
 * @property {string | null} waiting_for A server without which the cutover cannot begin.
 * @property {'copying' | 'sealing' | 'cleaning'} phase
 * @property {number} progress A percentage.
 * @property {number} lag_bytes
 * @property {number} attempt
 * @property {string | null} last_failure
 *
 * @typedef {Record<'replica_lag_entries' | 'replica_lag_ms' | 'job_lag_ms' | 'mirror_delay_ms' | 'sync_us' | 'used_percent' | 'errors_percent', number>} Thresholds
 *
 * @typedef {object} Status
 * @property {number} time_ms
 * @property {string} server The server that serves the page.
 * @property {string | null} cluster_id
 * @property {number} feature_level
 * @property {boolean} password Whether clients need a password.
 * @property {string | null} redis_cli The command that opens the admin socket, if a login needs a user.
 * @property {string} tls_options The quoted TLS options for sennit and redis-cli.
 * @property {Health & {headline: string}} health
 * @property {Thresholds} thresholds The limits beyond which a figure is marked.
 * @property {{code: string, severity: 'error' | 'warning' | 'info', subject: string, text: string, remedy: string}[]} problems
 * @property {{name: string, text: string}[]} differing_settings
 * @property {number[]} bucket_limits_us
 * @property {Server[]} servers
 * @property {Keyspace[]} keyspaces
 * @property {number} keyspaces_omitted
 * @property {Shard[]} shards
 * @property {number} shards_omitted
 * @property {Resharding | null} resharding
 * @property {Backup[]} backups
 * @property {SlowCommand[]} slow_commands
 * @property {Conflict[]} conflicts
 *
 * @typedef {object} ClusterEvent
 * @property {number} id
 * @property {number} time_ms
 * @property {string} kind
 * @property {'info' | 'warning' | 'error'} severity
 * @property {string} text
 *
 * @typedef {object} StoredSample The traffic of one interval, from /api/history.
 * @property {number} time_ms The end of the interval.
 * @property {number} duration_ms
 * @property {{requests: number, errors: number, read_p99_us: number | null, write_p99_us: number | null}} cluster
 * @property {{name: string, requests: number, p99_us: number | null}[]} keyspaces
 * @property {{name: string, sync_p99_us: number | null}[]} servers
 */

/** The name under which the server lists the shard that stores the cluster metadata. */
export const META = '(meta)';

const TIMEOUT_MS = 5000;
const EVENTS_MAX = 1000;

/** The server replied, but with an HTTP error. */
export class HttpError extends Error {
  /**
   * @param {number} status
   * @param {string} explanation The body of the reply if that is plain text, otherwise empty.
   */
  constructor(status, explanation) {
    super(explanation);
    this.status = status;
  }
}

/** @param {string} path */
async function get(path) {
  const url = new URL(path, location.href);
  url.username = url.password = ''; // fetch() refuses a URL that contains credentials.
  const response = await fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.ok) return response.json();
  const isText = response.headers.get('Content-Type')?.startsWith('text/plain');
  throw new HttpError(response.status, isText ? (await response.text()).trim() : '');
}

/** @returns {Promise<Status>} */
export function fetchStatus() {
  return get('api/status');
}

/** @returns {Promise<StoredSample[]>} */
export async function fetchHistory() {
  return (await get('api/history')).samples;
}

/** Collects the server's events. */
export class EventFeed {
  /** @type {(ClusterEvent & {key: string})[]} The newest event is first. */
  events = [];
  #runId = '';
  #lastId = 0;

  /** Fetches the events that are new since the last call. */
  async update() {
    /** @type {{run_id: string, events: ClusterEvent[]}} */
    let reply = await get(`api/events?after=${this.#lastId}`);
    if (reply.run_id !== this.#runId && this.#lastId > 0) {
      reply = await get('api/events?after=0'); // The ids restart with the server.
      this.#lastId = 0;
      this.events = []; // A restarted server gets the earlier events from another server.
    }
    this.#runId = reply.run_id;
    this.#lastId = reply.events.at(-1)?.id ?? this.#lastId;
    const added = reply.events.map((event) => ({ ...event, key: `${reply.run_id}/${event.id}` }));
    // Events that other servers report can arrive after later events.
    this.events = [...added.reverse(), ...this.events].sort((a, b) => b.time_ms - a.time_ms).slice(0, EVENTS_MAX);
  }
}

/**
 * Looks up a server name in a JSON object. A server may be named "constructor".
 * @template T
 * @param {Record<string, T>} byServer
 * @param {string} name
 */
export function ofServer(byServer, name) {
  return Object.hasOwn(byServer, name) ? byServer[name] : undefined;
}
