/* SPDX-License-Identifier: Apache-2.0 */
/* Builds this server's report on its own replicas, for local use and for other servers.
 * See report.h. */
#include "route/stats/report.h"

#include "meta/former_shard.h"
#include "route/backpressure/disk_health.h"
#include "route/request/request_queue.h"
#include <stdlib.h>

#include "context/users.h"
#include "peer/clock_sync.h"
#include "route/outage.h"
#include "route/route.h"
#include "shard/evict/limit.h"
#include "shard/mirror/mirror_apply.h"
#include "shard/replica/repair.h"

enum {
    DIGESTS_WAIT_MS = 60000,
    LOAD_SAMPLE_MS = 3000,
    /* A status report counts the tombstones (records of deleted keys) in this server's
     * MODE multi replicas. Counting stops at this total over all replicas. */
    TOMBSTONES_COUNTED_MAX = 100000,
};

struct replica_digest {
    struct group_id group;
    /* The hash of the replica's data (digest) is accepted only if it includes the log
     * entries up to this index. */
    struct log_index min_index;
    struct report_row row;
    bool is_computed;
};

struct digest_job {
    uint32_t keyspace;
    struct replica_digest *replicas;
    uint32_t n;
    struct instant deadline;
    /* The server that requested these hashes of replica data (digests). Not set if this
     * server computes them for its own clients (gather.c). */
    struct server_id peer;
    uint64_t peer_id;
    struct digest_job *next;
};

static bool shard_matches_keyspace(const struct meta_shard *shard, uint32_t keyspace)
{
    return keyspace == REPORT_ALL ? !meta_is_former_shard(shard) : shard->keyspace == keyspace;
}

/* Returns whether the group has a local replica that is not being removed. */
static bool has_reportable_replica(const struct group_state *gs)
{
    return gs->shard != NULL &&
           (!gs->withheld || gs->is_site_learner || gs->route->disks.is_withheld ||
            shard_service(gs->shard) == SERVICE_WITHHELD);
}

/* Returns the group's state if has_reportable_replica() is true, else NULL. */
static struct group_state *find_reportable_group(const struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);

    return gs != NULL && has_reportable_replica(gs) ? gs : NULL;
}

/* Returns whether a replica without a shard record has the server's corrupt or lost cluster
 * metadata. Such a replica is still reported. */
static bool is_lost_meta_replica(const struct group_state *gs)
{
    return gs->group.v == META_GROUP &&
           (shard_is_halted(gs->shard) || raft_is_corrupt(shard_raft(gs->shard)));
}

static int compare_groups(const void *a, const void *b)
{
    const uint32_t x = (*(struct group_state *const *)a)->group.v;
    const uint32_t y = (*(struct group_state *const *)b)->group.v;

    return (x > y) - (x < y);
}

struct local_replicas {
    struct buf memory;
    struct group_state **at; /* Sorted by group id. */
    uint32_t n;              /* At most REPORT_ROWS_MAX. */
};

/* Lists the local replicas of a keyspace. The caller frees the result's `memory`. */
static struct local_replicas list_local_replicas(const struct server *s, uint32_t keyspace)
{
    struct local_replicas l = {.memory = buf_new(s->mem)};
    bool is_sorted = true;

    l.at = (struct group_state **)(void *)buf_extend(&l.memory, s->n_groups * sizeof *l.at);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!has_reportable_replica(gs)) continue;
        const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
        if (shard == NULL ? keyspace != REPORT_ALL || !is_lost_meta_replica(gs)
                          : !shard_matches_keyspace(shard, keyspace))
            continue;
        is_sorted &= l.n == 0 || l.at[l.n - 1]->group.v < gs->group.v;
        l.at[l.n++] = gs;
    }
    if (!is_sorted) qsort(l.at, l.n, sizeof *l.at, compare_groups);
    if (l.n > REPORT_ROWS_MAX) l.n = REPORT_ROWS_MAX;
    return l;
}

/* ---- replicas ---- */

static enum report_role report_role_of(const struct raft_info *info, struct server_id self)
{
    switch (info->role) {
    case RAFT_LEADER: return REPORT_LEADER;
    case RAFT_PRECANDIDATE:
    case RAFT_CANDIDATE: return REPORT_CANDIDATE;
    case RAFT_FOLLOWER: break;
    }
    return raft_members_has_voter(&info->config, self) ? REPORT_FOLLOWER : REPORT_LEARNER;
}

#define LEADER_CLOCK_OFF                                                                           \
    "its clock is off, but it remains leader because no other replica can take over"

#define FETCHES_WRITES "the replica has just started and is fetching the writes that it has missed"

bool report_is_warning(struct bytes problem)
{
    if (bytes_equal(problem, BYTES_OF(FETCHES_WRITES))) return true;
    /* Older releases describe the wrong clock with the second text below. */
    return bytes_equal(problem, BYTES_OF(LEADER_CLOCK_OFF)) ||
           bytes_equal(problem, BYTES_OF("it leads with a clock that is off, for want of another"));
}

/* Returns the reason why this replica would refuse a write, or NULL. Health checks use
 * the reason that the shard's leader reports. A follower also reports a reason if its
 * write-ahead log is full. */
static const char *local_write_refusal_text(const struct server *s, const struct group_state *gs)
{
    static const struct bytes set[] = {
        {(const uint8_t *)"SET", 3}, {(const uint8_t *)"k", 1}, {(const uint8_t *)"v", 1}};
    const struct command *const command = command_by_id(COMMAND_SET);
    const struct bytes *const args = set;
    const uint32_t n_args = 3;
    const struct shard_request write = {
        .commands = &command,
        .args = &args,
        .n_args = &n_args,
        .n_commands = 1,
        .pressure = s->route->throttle.pressure & PRESSURE_FULL,
        .log_full = s->wal_errno != 0 || s->is_low_on_space,
        .log_behind = !wal_has_space(s->wal),
        .is_clock_skewed = clock_sync_is_skewed(s, s->identity.server),
    };
    const enum shard_refusal refusal = shard_check_can_write(gs->shard, &write);

    if (disk_state_of(s, s->identity.server) == DISK_HUNG) return REFUSAL_DISK_HUNG;
    if (refusal == SHARD_ACCEPTED && gs->route->disks.quorum_needs_full_disk)
        return REFUSAL_QUORUM_FULL;
    if (refusal == SHARD_THROTTLED && write.log_behind)
        return refusal_report_text(SHARD_BACKLOG_FULL, s->meta.cluster.feature_level);
    if (refusal == SHARD_LOG_CORRUPT && s->meta.n_servers > 1) return NULL;
    if (refusal == SHARD_NOT_READY && shard_is_leaderless(gs->shard))
        return "the replica has just started and is not ready yet";
    const bool is_full = s->wal_errno != 0 || disk_state_of(s, s->identity.server) == DISK_FULL;
    const bool another_replica_leads = refusal == SHARD_NOT_LEADER ||
                                       gs->route->disks.has_better_replicas;
    return refusal_report_text(another_replica_leads && is_full ? SHARD_DISK_FULL : refusal,
                               s->meta.cluster.feature_level);
}

static struct report_row build_replica_row(const struct server *s, const struct group_state *gs)
{
    const char *refusal = local_write_refusal_text(s, gs),
               *problem = shard_describe_problem(gs->shard);
    const struct raft_info info = shard_raft_status(gs->shard);
    const enum mode_column mode = shard_column(gs->shard);
    if (shard_integrity(gs->shard) >= INTEGRITY_HALTED) refusal = NULL;
    if (problem == NULL && info.role == RAFT_LEADER && !shard_is_leaderless(gs->shard) &&
        clock_sync_is_skewed(s, s->identity.server))
        problem = LEADER_CLOCK_OFF;
    if (problem == NULL && shard_awaits_first_resync(gs->shard)) problem = FETCHES_WRITES;
    return (struct report_row){
        .group = gs->group,
        .role = BY_MODE(mode, report_role_of(&info, s->identity.server), REPORT_SITE,
                        REPORT_ACCEPTOR),
        .leader = info.leader,
        .term = info.term,
        /* For the meta shard, report only the index up to which changes of ACL users are enforced,
         * because ACL SETUSER waits for this value (U3 in controller/users.h). */
        .applied = gs->group.v == META_GROUP ? s->users->enforced_index
                                             : shard_applied_index(gs->shard),
        .commit = info.commit,
        .keys = store_key_count(shard_store(gs->shard)),
        .problem = bytes_of_str(refusal != NULL   ? refusal
                                : problem != NULL ? problem
                                                  : ""),
    };
}

static void add_usage_to_row(const struct server *s, const struct meta_shard *shard,
                             const struct group_state *gs, struct report_row *row)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);

    row->has_usage = k != NULL && policy_has_memory_options(&k->policy);
    if (!row->has_usage) return;
    row->usage = (struct report_usage){
        .data_bytes = shard_data_size(gs->shard).bytes,
        .limit_bytes = shard_reported_limit(gs->shard),
        .evicted = keyspace_stats_of(s, k->id)->shards.evicted,
    };
}

static void add_mirror_to_row(const struct server *s, const struct meta_shard *shard,
                              const struct group_state *gs, struct report_row *row)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);

    if (k != NULL && k->policy.mirror) row->mirror = shard_mirror_progress(gs->shard, s->wall);
}

static void encode_site_details(const struct server *s, const struct group_state *gs,
                                uint64_t count_max, struct buf *out)
{
    const struct shard_site_stats info = shard_get_site_stats(gs->shard, s->wall, count_max);
    struct causal_peer_status other;

    report_put_site(out, &(struct report_site){
                             .n_tombstones = info.n_tombstones,
                             .oldest_tombstone_ms = info.oldest_tombstone_ms,
                             .waits_for = info.waits_for,
                             .conflicts = info.conflicts,
                             .recent_conflicts = info.recent_conflicts,
                         });
    for (uint32_t i = 0; shard_get_site_status(gs->shard, i, s->now, s->wall, &other); i++)
        report_put_peer_progress(
            out,
            &(struct report_peer_progress){
                .to = other.id,
                .missing_writes = other.last_contact.ns == 0 ? REPORT_UNKNOWN : other.n_to_send,
                .lag_ms = other.lag_ns / NS_PER_MS,
                .sent_bytes = other.bytes_sent,
            });
}

struct report_acceptor report_paxos_stats(const struct server *s, const struct group_state *gs)
{
    const struct paxos_info info = shard_paxos_info(gs->shard, s->now);

    return (struct report_acceptor){
        .slots_owned = info.slots_owned,
        .slots_acquired = info.counts.slots_acquired,
        .ballot_conflicts = info.counts.ballot_conflicts,
        .ballot_conflicts_recent = info.ballot_conflicts_recent,
        .writes = info.counts.writes,
        .round_trips = info.counts.round_trips,
        .reads = info.counts.reads,
        .read_retries = info.counts.read_retries,
        .n_waiting = info.n_waiting + request_queues_count_waiting(gs),
    };
}

static void encode_acceptor_details(const struct server *s, const struct meta_shard *shard,
                                    const struct group_state *gs, struct buf *out)
{
    const struct report_acceptor a = report_paxos_stats(s, gs);

    report_put_acceptor(out, &a);
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v != s->identity.server.v &&
            outage_may_send_request(s, shard->voters[i]))
            buf_put_u32(out, shard->voters[i].v);
}

void report_sample_load(struct server *s)
{
    const uint64_t elapsed_ms = (s->now.ns - s->route->load_sampled_at.ns) / NS_PER_MS;

    if (elapsed_ms < LOAD_SAMPLE_MS) return;
    s->route->load_sampled_at = s->now;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        const uint64_t n = gs->shard != NULL ? shard_command_count(gs->shard) : 0;
        /* The count starts again if the replica is replaced. */
        const uint64_t before = n < gs->route->n_sampled_commands ? 0
                                                                  : gs->route->n_sampled_commands;
        gs->route->commands_per_s = (uint32_t)((n - before) * 1000 / elapsed_ms);
        gs->route->n_sampled_commands = n;
    }
}

uint32_t report_local_replicas(struct server *s, uint32_t keyspace, struct report_row **rows,
                               struct buf *details)
{
    struct local_replicas local = list_local_replicas(s, keyspace);
    const uint32_t n = local.n;

    *rows = mem_alloc(s->mem, n * sizeof **rows);
    for (uint32_t i = 0; i < n; i++) {
        const struct group_state *gs = local.at[i];
        const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
        struct report_row *row = &(*rows)[i];
        const size_t at = details->len;
        *row = build_replica_row(s, gs);
        if (shard == NULL) continue;
        if (s->meta.cluster.feature_level >= REPORT_LOAD_FEATURE)
            row->commands_per_s = gs->route->commands_per_s;
        add_usage_to_row(s, shard, gs, row);
        add_mirror_to_row(s, shard, gs, row);
        if (row->role == REPORT_SITE)
            encode_site_details(s, gs, TOMBSTONES_COUNTED_MAX / n, details);
        else if (row->role == REPORT_ACCEPTOR)
            encode_acceptor_details(s, shard, gs, details);
        row->mode_stats.len = details->len - at;
    }
    buf_free(&local.memory);
    size_t at = 0;
    /* Point each entry at its details only now, because appending to the buffer `details` in
     * the loop above may have reallocated it. */
    for (uint32_t i = 0; i < n && details->len > 0; i++) {
        (*rows)[i].mode_stats.at = details->at + at;
        at += (*rows)[i].mode_stats.len;
    }
    return n;
}

void report_rows_free(struct server *s, struct report_row *rows, uint32_t n)
{
    mem_free(s->mem, rows, n * sizeof *rows);
}

/* ---- digests ---- */

static void request_shard_digest(struct server *s, struct group_state *gs)
{
    shard_request_digest(gs->shard);
    group_state_mark_dirty(s, gs);
}

struct digest_job *digest_job_start(struct server *s, uint32_t keyspace)
{
    struct digest_job *d = mem_alloc_zeroed(s->mem, sizeof *d);
    struct local_replicas local = list_local_replicas(s, keyspace);

    d->keyspace = keyspace;
    d->deadline.ns = s->now.ns + DIGESTS_WAIT_MS * NS_PER_MS;
    d->replicas = mem_alloc(s->mem, local.n * sizeof *d->replicas);
    for (uint32_t i = 0; i < local.n; i++) {
        struct group_state *gs = local.at[i];
        d->replicas[d->n++] = (struct replica_digest){.group = gs->group,
                                                      .min_index = shard_applied_index(gs->shard)};
        request_shard_digest(s, gs);
    }
    buf_free(&local.memory);
    return d;
}

/* Checks whether the shard has finished hashing the replica's data (its digest), and stores the
 * result in `replica`. Returns true if the digest is known or the replica was removed. */
static bool poll_replica_digest(struct server *s, struct replica_digest *replica)
{
    struct group_state *gs = find_reportable_group(s, replica->group);
    struct store_digest d;

    if (replica->is_computed || gs == NULL) return true;
    if (!shard_get_digest(gs->shard, &d)) return false;
    replica->is_computed = d.index.v >= replica->min_index.v;
    replica->row = (struct report_row){
        .group = replica->group, .applied = {d.position}, .digest = d.hash, .keys = d.keys};
    /* The shard's hash of its data was computed for an earlier request and lacks log entries that
     * this request needs. Request a new hash. */
    if (!replica->is_computed) request_shard_digest(s, gs);
    return replica->is_computed;
}

bool digest_job_poll(struct server *s, struct digest_job *d)
{
    bool all_done = true;

    for (uint32_t i = 0; i < d->n; i++)
        all_done = poll_replica_digest(s, &d->replicas[i]) && all_done;
    return all_done || s->now.ns >= d->deadline.ns;
}

uint32_t digest_job_get_rows(struct server *s, const struct digest_job *d, struct report_row **rows)
{
    uint32_t cap = 0, n = 0;

    for (uint32_t i = 0; i < d->n; i++)
        cap += d->replicas[i].is_computed;
    *rows = mem_alloc(s->mem, cap * sizeof **rows);
    for (uint32_t i = 0; n < cap; i++)
        if (d->replicas[i].is_computed) (*rows)[n++] = d->replicas[i].row;
    return n;
}

void digest_job_free(struct server *s, struct digest_job *d)
{
    mem_free(s->mem, d->replicas, d->n * sizeof *d->replicas);
    mem_free(s->mem, d, sizeof *d);
}

/* ---- replying to other servers ---- */

bool report_send(struct server *s, struct server_id to, const struct report *head,
                 const struct report_row *rows)
{
    struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP}, MESSAGE_REPORT);

    if (body == NULL) return false;
    report_encode(body, head);
    for (uint32_t i = 0; i < head->n_rows; i++)
        report_put_row(body, head->kind, &rows[i]);
    peer_message_end(s, to);
    return true;
}

static void send_replica_report(struct server *s, struct server_id to, const struct report *request,
                                struct bytes status_records)
{
    struct report_row *rows;
    struct buf details = buf_new(s->mem);
    const uint32_t n = report_local_replicas(s, request->keyspace, &rows, &details);
    const struct report head = {.kind = request->kind == REPORT_GET_REPLICAS ? REPORT_REPLICAS
                                                                             : REPORT_STATUS,
                                .id = request->id,
                                .records = status_records,
                                .n_rows = n};

    /* If the report cannot be sent, the server that requested it will time out. */
    (void)report_send(s, to, &head, rows);
    report_rows_free(s, rows, n);
    buf_free(&details);
}

static void send_digest_report(struct server *s, const struct digest_job *d)
{
    struct report_row *rows;
    const uint32_t n = digest_job_get_rows(s, d, &rows);

    (void)report_send(
        s, d->peer, &(struct report){.kind = REPORT_DIGESTS, .id = d->peer_id, .n_rows = n}, rows);
    report_rows_free(s, rows, n);
}

/* Starts to hash the data of this server's replicas at the request of server `from`. A
 * server has at most one such request per keyspace at a time. So an older request from
 * `from` for the same keyspace is dropped: that server has abandoned it or has
 * restarted. */
static void handle_digest_request(struct server *s, struct server_id from,
                                  const struct report *request)
{
    struct digest_job **at = &s->route->digests;

    while (*at != NULL) {
        struct digest_job *old = *at;
        if (old->peer.v == from.v && old->keyspace == request->keyspace) {
            *at = old->next;
            digest_job_free(s, old);
        } else {
            at = &old->next;
        }
    }
    *at = digest_job_start(s, request->keyspace);
    (*at)->peer = from;
    (*at)->peer_id = request->id;
    (void)report_send(s, from, &(struct report){.kind = REPORT_DIGESTS_STARTED, .id = request->id},
                      NULL);
}

void report_on_message(struct server *s, struct server_id from, const struct report *r,
                       struct bytes status_records)
{
    if (r->kind == REPORT_GET_REPLICAS || r->kind == REPORT_GET_STATUS ||
        r->kind == REPORT_GET_ACTIVITY)
        send_replica_report(s, from, r, status_records);
    else if (r->kind == REPORT_GET_DIGESTS)
        handle_digest_request(s, from, r);
    else
        gather_on_report(s, from, r);
}

void reports_on_iteration(struct server *s)
{
    struct digest_job **at = &s->route->digests;

    while (*at != NULL) {
        struct digest_job *d = *at;
        if (!digest_job_poll(s, d)) {
            at = &d->next;
            continue;
        }
        *at = d->next;
        send_digest_report(s, d);
        digest_job_free(s, d);
    }
}

void reports_free(struct server *s)
{
    while (s->route->digests != NULL) {
        struct digest_job *d = s->route->digests;
        s->route->digests = d->next;
        digest_job_free(s, d);
    }
}
