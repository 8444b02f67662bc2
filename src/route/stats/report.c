/* SPDX-License-Identifier: Apache-2.0 */
/* Builds this server's report on its own replicas, for local use and for other servers.
 * See report.h. */
#include "route/stats/report.h"

#include "meta/former.h"
#include <stdlib.h>

#include "context/users.h"
#include "peer/clocks.h"
#include "route/outage.h"
#include "route/request_run.h"
#include "route/route.h"
#include "shard/evict/limit.h"
#include "shard/mirror_apply.h"
#include "shard/repair.h"

enum {
    DIGESTS_WAIT_MS = 60000,
    /* A status report counts the tombstones (records of deleted keys) in this server's
     * MODE multi replicas. Counting stops at this total over all replicas. */
    TO_FORGET_COUNTED = 100000,
};

struct digest_one {
    struct group_id group;
    /* The hash of the replica's data (digest) is accepted only if it includes the log
     * entries up to this index. */
    struct log_index wanted;
    struct report_row row;
    bool known;
};

struct digests {
    uint32_t keyspace;
    struct digest_one *all;
    uint32_t n, cap;
    struct instant deadline;
    /* The server that requested these hashes of replica data (digests). Not set if this
     * server computes them for its own clients (gather.c). */
    struct server_id peer;
    uint64_t peer_id;
    struct digests *next;
};

static bool is_of(const struct meta_shard *shard, uint32_t keyspace)
{
    return keyspace == REPORT_ALL ? !meta_is_former_shard(shard) : shard->keyspace == keyspace;
}

/* Returns whether the group has a local replica that is not being removed. */
static bool is_kept(const struct group_state *gs)
{
    return gs->shard != NULL &&
           (!gs->withheld || gs->is_site_learner || gs->route->disks.is_withheld ||
            shard_service(gs->shard) == SERVICE_WITHHELD);
}

/* Returns the group's state if is_kept() is true, else NULL. */
static struct group_state *group_state_kept(const struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);

    return gs != NULL && is_kept(gs) ? gs : NULL;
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
static struct local_replicas list_here(const struct server *s, uint32_t keyspace)
{
    struct local_replicas l = {.memory = buf_new(s->mem)};
    bool is_sorted = true;

    l.at = (struct group_state **)(void *)buf_extend(&l.memory, s->n_slots * sizeof *l.at);
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!is_kept(gs)) continue;
        const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
        if (shard == NULL || !is_of(shard, keyspace)) continue;
        is_sorted &= l.n == 0 || l.at[l.n - 1]->group.v < gs->group.v;
        l.at[l.n++] = gs;
    }
    if (!is_sorted) qsort(l.at, l.n, sizeof *l.at, compare_groups);
    if (l.n > REPORT_ROWS_MAX) l.n = REPORT_ROWS_MAX;
    return l;
}

/* ---- replicas ---- */

static enum report_role role_of(const struct raft_info *info, struct server_id self)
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

bool report_is_clock_warning(struct bytes problem)
{
    /* Older releases send the second text. */
    return bytes_equal(problem, BYTES_OF(LEADER_CLOCK_OFF)) ||
           bytes_equal(problem, BYTES_OF("it leads with a clock that is off, for want of another"));
}

/* Returns the reason why this replica would refuse a write, or NULL. Health checks use
 * the reason that the shard's leader reports. A follower also reports a reason if its
 * write-ahead log is full. */
static const char *refusal_here(const struct server *s, const struct group_state *gs)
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
        .log_full = s->wal_full,
        .log_behind = !wal_has_space(s->wal),
        .is_clock_skewed = clocks_off(s, s->identity.server),
    };
    const enum shard_refusal refusal = shard_check_can_write(gs->shard, &write);

    if (disk_state_of(s, s->identity.server) == DISK_HUNG) return REFUSAL_DISK_HUNG;
    if (refusal == SHARD_ACCEPTED && gs->route->disks.quorum_is_full) return REFUSAL_QUORUM_FULL;
    if (refusal == SHARD_THROTTLED && write.log_behind)
        return refusal_report_text(SHARD_BACKLOG_FULL, s->meta.cluster.feature_level);
    if (refusal == SHARD_LOG_CORRUPT && s->meta.n_servers > 1) return NULL;
    if (refusal == SHARD_NOT_READY && shard_is_leaderless(gs->shard))
        return "the replica has just started and is not ready yet";
    const bool is_full = s->wal_full != 0 || disk_state_of(s, s->identity.server) == DISK_FULL;
    const bool yields = refusal == SHARD_NOT_LEADER || gs->route->disks.has_better_replicas;
    return refusal_report_text(yields && is_full ? SHARD_DISK_FULL : refusal,
                               s->meta.cluster.feature_level);
}

static struct report_row replica_here(const struct server *s, const struct group_state *gs)
{
    const char *refusal = refusal_here(s, gs), *problem = shard_describe_problem(gs->shard);
    const struct raft_info info = shard_raft_status(gs->shard);
    const bool is_site = shard_is_leaderless(gs->shard);
    if (shard_integrity(gs->shard) >= INTEGRITY_HALTED) refusal = NULL;
    if (problem == NULL && info.role == RAFT_LEADER && !is_site &&
        clocks_off(s, s->identity.server))
        problem = LEADER_CLOCK_OFF;
    return (struct report_row){
        .group = gs->group,
        .role = shard_is_acceptor(gs->shard) ? REPORT_ACCEPTOR
                : is_site                    ? REPORT_SITE
                                             : role_of(&info, s->identity.server),
        .leader = info.leader,
        .term = info.term,
        /* See U3 in controller/users.h. */
        .applied = gs->group.v == META_GROUP ? s->users->enforced_index
                                             : shard_applied_index(gs->shard),
        .commit = info.commit,
        .keys = store_key_count(shard_store(gs->shard)),
        .problem = bytes_of_str(refusal != NULL   ? refusal
                                : problem != NULL ? problem
                                                  : ""),
    };
}

static void add_usage(const struct server *s, const struct meta_shard *shard,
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

static void add_mirror(const struct server *s, const struct meta_shard *shard,
                       const struct group_state *gs, struct report_row *row)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);

    if (k != NULL && k->policy.mirror) row->mirror = shard_mirror_progress(gs->shard, s->wall);
}

static void put_site(const struct server *s, const struct group_state *gs, uint64_t count_most,
                     struct buf *out)
{
    const struct shard_site_stats info = shard_get_site_stats(gs->shard, s->wall, count_most);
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

struct report_acceptor report_agreement(const struct server *s, const struct group_state *gs)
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
        .n_waiting = info.n_waiting + request_queues_waiting(gs),
    };
}

static void put_acceptor(const struct server *s, const struct meta_shard *shard,
                         const struct group_state *gs, struct buf *out)
{
    const struct report_acceptor a = report_agreement(s, gs);

    report_put_acceptor(out, &a);
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v != s->identity.server.v && outage_may_ask(s, shard->voters[i]))
            buf_put_u32(out, shard->voters[i].v);
}

uint32_t report_replicas(struct server *s, uint32_t keyspace, struct report_row **rows,
                         struct buf *more)
{
    struct local_replicas here = list_here(s, keyspace);
    const uint32_t n = here.n;

    *rows = n == 0 ? NULL : mem_alloc(s->mem, n * sizeof **rows);
    for (uint32_t i = 0; i < n; i++) {
        const struct group_state *gs = here.at[i];
        const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
        struct report_row *row = &(*rows)[i];
        const size_t at = more->len;
        *row = replica_here(s, gs);
        add_usage(s, shard, gs, row);
        add_mirror(s, shard, gs, row);
        if (row->role == REPORT_SITE)
            put_site(s, gs, TO_FORGET_COUNTED / n, more);
        else if (row->role == REPORT_ACCEPTOR)
            put_acceptor(s, shard, gs, more);
        row->mode_stats.len = more->len - at;
    }
    buf_free(&here.memory);
    size_t at = 0;
    /* Point each entry at its details only now, because appending to the buffer `more` in
     * the loop above may have reallocated it. */
    for (uint32_t i = 0; i < n && more->len > 0; i++) {
        (*rows)[i].mode_stats.at = more->at + at;
        at += (*rows)[i].mode_stats.len;
    }
    return n;
}

void report_rows_free(struct server *s, struct report_row *rows, uint32_t n)
{
    mem_free(s->mem, rows, n * sizeof *rows);
}

/* ---- digests ---- */

static void digest_want(struct server *s, struct group_state *gs)
{
    shard_request_digest(gs->shard);
    group_state_touch(s, gs);
}

struct digests *digests_begin(struct server *s, uint32_t keyspace)
{
    struct digests *d = mem_alloc_zeroed(s->mem, sizeof *d);
    struct local_replicas here = list_here(s, keyspace);

    d->keyspace = keyspace;
    d->deadline.ns = s->now.ns + DIGESTS_WAIT_MS * NS_PER_MS;
    d->cap = here.n;
    if (d->cap > 0) d->all = mem_alloc_zeroed(s->mem, d->cap * sizeof *d->all);
    for (uint32_t i = 0; i < here.n; i++) {
        struct group_state *gs = here.at[i];
        d->all[d->n++] = (struct digest_one){.group = gs->group,
                                             .wanted = shard_applied_index(gs->shard)};
        digest_want(s, gs);
    }
    buf_free(&here.memory);
    return d;
}

/* Checks whether the shard has finished hashing the replica's data (its digest), and
 * stores the result in `one`. Returns true if the digest is known or the replica is
 * gone. */
static bool digest_look(struct server *s, struct digest_one *one)
{
    struct group_state *gs = group_state_kept(s, one->group);
    struct store_digest d;

    if (one->known || gs == NULL) return true;
    if (!shard_get_digest(gs->shard, &d)) return false;
    one->known = d.index.v >= one->wanted.v;
    one->row = (struct report_row){
        .group = one->group, .applied = {d.position}, .digest = d.hash, .keys = d.keys};
    /* The shard's hash of its data was computed for an earlier request and lacks log
     * entries that this request needs. Ask the shard for a new hash. */
    if (!one->known) digest_want(s, gs);
    return one->known;
}

bool digests_ready(struct server *s, struct digests *d)
{
    bool all = true;

    for (uint32_t i = 0; i < d->n; i++)
        all = digest_look(s, &d->all[i]) && all;
    return all || s->now.ns >= d->deadline.ns;
}

uint32_t digests_rows(struct server *s, const struct digests *d, struct report_row **rows)
{
    uint32_t cap = 0, n = 0;

    for (uint32_t i = 0; i < d->n; i++)
        cap += d->all[i].known;
    *rows = cap == 0 ? NULL : mem_alloc(s->mem, cap * sizeof **rows);
    for (uint32_t i = 0; n < cap; i++)
        if (d->all[i].known) (*rows)[n++] = d->all[i].row;
    return n;
}

void digests_free(struct server *s, struct digests *d)
{
    mem_free(s->mem, d->all, d->cap * sizeof *d->all);
    mem_free(s->mem, d, sizeof *d);
}

/* ---- replying to other servers ---- */

bool report_send(struct server *s, struct server_id to, const struct report *head,
                 const struct report_row *rows)
{
    size_t start;
    struct buf *body = peer_say(s, to, (struct group_id){META_GROUP}, MESSAGE_REPORT, &start);

    if (body == NULL) return false;
    report_encode(body, head);
    for (uint32_t i = 0; i < head->n_rows; i++)
        report_put_row(body, head->kind, &rows[i]);
    peer_said(s, to, start);
    return true;
}

static void say_replicas(struct server *s, struct server_id to, const struct report *ask,
                         struct bytes figures)
{
    struct report_row *rows;
    struct buf more = buf_new(s->mem);
    const uint32_t n = report_replicas(s, ask->keyspace, &rows, &more);
    const struct report head = {.kind = ask->kind == REPORT_GET_REPLICAS ? REPORT_REPLICAS
                                                                         : REPORT_STATUS,
                                .id = ask->id,
                                .records = figures,
                                .n_rows = n};

    /* If the report cannot be sent, the server that requested it will time out. */
    (void)report_send(s, to, &head, rows);
    report_rows_free(s, rows, n);
    buf_free(&more);
}

static void say_digests(struct server *s, const struct digests *d)
{
    struct report_row *rows;
    const uint32_t n = digests_rows(s, d, &rows);

    (void)report_send(
        s, d->peer, &(struct report){.kind = REPORT_DIGESTS, .id = d->peer_id, .n_rows = n}, rows);
    report_rows_free(s, rows, n);
}

/* Starts to hash the data of this server's replicas at the request of server `from`. A
 * server has at most one such request per keyspace at a time. So an older request from
 * `from` for the same keyspace is dropped: that server has abandoned it or has
 * restarted. */
static void take_digests(struct server *s, struct server_id from, const struct report *ask)
{
    struct digests **at = &s->route->digests;

    while (*at != NULL) {
        struct digests *old = *at;
        if (old->peer.v == from.v && old->keyspace == ask->keyspace) {
            *at = old->next;
            digests_free(s, old);
        } else {
            at = &old->next;
        }
    }
    *at = digests_begin(s, ask->keyspace);
    (*at)->peer = from;
    (*at)->peer_id = ask->id;
    (void)report_send(s, from, &(struct report){.kind = REPORT_DIGESTS_STARTED, .id = ask->id},
                      NULL);
}

void report_handle(struct server *s, struct server_id from, const struct report *r,
                   struct bytes figures)
{
    if (r->kind == REPORT_GET_REPLICAS || r->kind == REPORT_GET_STATUS ||
        r->kind == REPORT_GET_ACTIVITY)
        say_replicas(s, from, r, figures);
    else if (r->kind == REPORT_GET_DIGESTS)
        take_digests(s, from, r);
    else
        gather_answer(s, from, r);
}

void reports_on_iteration(struct server *s)
{
    struct digests **at = &s->route->digests;

    while (*at != NULL) {
        struct digests *d = *at;
        if (!digests_ready(s, d)) {
            at = &d->next;
            continue;
        }
        *at = d->next;
        say_digests(s, d);
        digests_free(s, d);
    }
}

void reports_free(struct server *s)
{
    while (s->route->digests != NULL) {
        struct digests *d = s->route->digests;
        s->route->digests = d->next;
        digests_free(s, d);
    }
}
