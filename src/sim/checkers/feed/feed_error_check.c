/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that each error reply from the change feed has a cause. See feed_error_check.h. */
#include "sim/checkers/feed/feed_error_check.h"

#include "context/context.h"
#include "meta/feed/feed_name.h"
#include "shard/keyspace_error.h"
#include "shard/replica/feed_source.h"
#include "shard/reshard/reshard.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/workload.h"

/* ---- the replicas ---- */

/* Sets of machines, each of which is a subset of the previous one. */
struct replica_sets {
    uint32_t replicas;
    uint32_t reach_cursor; /* Machines whose log reaches back to the cursor. */
    uint32_t sources;      /* Machines that have applied the cursor's entry and a later one. */
};

/* Finds the log index that the cursor names. Returns false if the replica does not know it. */
static bool find_cursor_index(struct shard *s, const struct feed_position *p, struct log_index *out)
{
    if (p->kind == FEED_AT_SUCCESSOR) return shard_reshard_get_import_end(s, out);
    if (p->kind == FEED_IN_LOG) *out = p->entry->index;
    return p->kind == FEED_IN_LOG;
}

static struct replica_sets classify_replicas(const struct world *w,
                                             const struct feed_request_state *q)
{
    const struct feed_position *p = q->position;
    struct replica_sets sets = {0};
    struct log_index cursor;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        struct shard *s = machine_find_replica(m, q->group);
        if (s == NULL) continue;
        sets.replicas |= 1u << i;
        /* A corrupt write-ahead log may fail to return the entries. */
        if (EXEMPT(gone_with_corrupt_log, m->is_disk_corrupt) || m->is_excluded ||
            m->process->id > q->last_process_id || !find_cursor_index(s, p, &cursor) ||
            shard_log_start(s, m->process->server->wal).v > cursor.v)
            continue;
        sets.reach_cursor |= 1u << i;
        if (m->process->is_ready && cursor.v < shard_applied_index(s).v &&
            (p->kind != FEED_IN_LOG || raft_term_at(shard_raft(s), cursor).v == p->entry->term.v))
            sets.sources |= 1u << i;
    }
    return sets;
}

/* Returns the machines that the queried server's metadata lists for the shard. A removed replica
 * may keep its log for a while, but no server reads from it. */
static uint32_t member_machines(const struct world *w, const struct feed_request_state *q)
{
    const struct process *queried = q->machine->process;
    const struct meta_shard *shard = queried == NULL ? NULL
                                                     : meta_shard(&queried->server->meta, q->group);
    uint32_t listed = 0;

    for (uint32_t i = 0; shard != NULL && i < w->plan->machines; i++) {
        const struct process *p = w->machines[i].process;
        if (p != NULL && meta_shard_has_member(shard, p->server->identity.server))
            listed |= 1u << i;
    }
    return listed;
}

/* Returns whether a leader and its server's metadata both lack the epoch of the cursor. */
static bool has_uninformed_leader(const struct world *w, const struct feed_request_state *q)
{
    if (q->position->kind != FEED_IN_LOG) return false;
    const uint32_t epoch = term_epoch(q->position->entry->term);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = machine_find_replica(&w->machines[i], q->group);
        if (s == NULL || shard_raft_status(s).role != RAFT_LEADER ||
            term_epoch(shard_term(s)) >= epoch)
            continue;
        const struct meta_shard *record = meta_shard(&w->machines[i].process->server->meta,
                                                     q->group);
        if (record != NULL && record->epoch < epoch) return true;
    }
    return false;
}

struct feed_request_state feed_request_capture_state(const struct machine *machine,
                                                     struct bytes stream,
                                                     const struct feed_position *position)
{
    const struct world *w = machine->world;
    struct feed_name name;

    check(feed_name_parse_text(stream, &name));
    struct feed_request_state q = {
        .group = name.group,
        .position = position,
        .machine = machine,
        .sent_ns = w->time.now_ns,
        .sent_at = machine_monotonic_time(machine),
        .last_process_id = w->n_incarnations,
        .is_foreign = w->recovered_ns != 0 && machine->process != NULL &&
                      feed_name_is_foreign(&machine->process->server->meta, &name),
    };
    const struct replica_sets sets = classify_replicas(w, &q);
    q.replicas = sets.replicas;
    q.sources = sets.sources & member_machines(w, &q);
    q.has_uninformed_leader = has_uninformed_leader(w, &q);
    return q;
}

/* ---- causes ---- */

/* Returns whether the shard or its keyspace has been dropped. The replicas remain for a
 * moment, but serve no reader. */
static bool is_dropped(const struct world *w, struct group_id group)
{
    const struct meta_keyspace *k = keyspace_of_group(reshard_newest_meta(w), group);

    return k == NULL || k->state != KEYSPACE_ACTIVE;
}

/* Returns whether the queried server may have stopped waiting for a replica that it could not
 * reach. That takes `request-timeout`, on a clock that may be fast or may have skipped that time. */
static bool may_have_timed_out(const struct world *w, const struct feed_request_state *q)
{
    const uint64_t waited_ns = w->time.now_ns - q->sent_ns;
    const uint64_t timeout_ns = q->machine->limits.request_timeout_ns;

    if (machine_monotonic_time(q->machine).ns >= q->sent_at.ns + waited_ns + timeout_ns)
        return true;
    return waited_ns >= timeout_ns / 2 && !workload_is_fault_free_since(w, q->sent_ns);
}

/* Returns whether a GONE reply can be justified. A server replies GONE if no replica's log still
 * has the requested entries, or if the reader requests a snapshot or $ from a shard that a
 * resharding has replaced. */
static bool may_have_expired_cursor(const struct world *w, const struct feed_request_state *q)
{
    const enum feed_position_kind kind = q->position->kind;

    if (is_dropped(w, q->group)) return true;
    if (kind != FEED_IN_LOG && kind != FEED_AT_SUCCESSOR)
        return reshard_has_replaced_shard(w, q->group);
    const struct replica_sets now = classify_replicas(w, q);
    if ((q->replicas | now.replicas) == now.reach_cursor) return false;
    return (q->sources & now.sources & member_machines(w, q)) == 0 ||
           EXEMPT(gone_after_timeout, may_have_timed_out(w, q));
}

static bool may_have_lost_cursor(const struct world *w, const struct feed_request_state *q)
{
    const struct feed_position *p = q->position;

    /* After a resharding, a forced failover may discard the entry at which the new shard's stream
     * starts. */
    if (p->kind == FEED_AT_SUCCESSOR)
        return EXEMPT(lost_at_new_shard, checks_newest_epoch(w, q->group) > 0);
    return p->kind == FEED_IN_LOG && feed_log_is_replaced(w, q->group, p->entry);
}

static bool is_temporary_error(const struct world *w, struct bytes error)
{
    if (bytes_start_with(error, "-CORRUPT"))
        return EXEMPT(corrupt_reply, flipped_byte_was_injected(w)) ||
               (w->plan->workload == &workload_flipped_bytes &&
                w->report.marks[MARK_bit_flips] > 0);
    return bytes_start_with(error, "-NOLEADER") || bytes_start_with(error, "-TRYAGAIN") ||
           bytes_start_with(error, "-FULL") || bytes_start_with(error, "-LOADING");
}

bool feed_check_error(struct world *w, const struct feed_request_state *q, struct bytes error)
{
    bool has_cause, is_final = true;

    if (bytes_start_with(error, "-GONE")) {
        /* The checker does not follow the old cluster after `sennit recover`. */
        has_cause = EXEMPT(feed_of_old_cluster, q->machine->is_excluded) ||
                    may_have_expired_cursor(w, q);
        w->report.marks[MARK_feed_gone]++;
    } else if (bytes_start_with(error, "-LOST")) {
        has_cause = may_have_lost_cursor(w, q);
        w->report.marks[MARK_feed_lost]++;
    } else if (bytes_start_with(error, "-NOKEYSPACE")) {
        has_cause = q->is_foreign || EXEMPT(feed_of_old_cluster, q->machine->is_excluded) ||
                    is_dropped(w, q->group);
    } else if (bytes_start_with(error, "-FUTURE")) {
        /* A leader of an older epoch may continue after FAILOVER FORCE, until it has reconnected. */
        enum { RECONNECT_MS_MAX = 5000 };
        const bool may_be_cut_off = !w->is_quiet_period ||
                                    w->time.now_ns <
                                        w->quiet_since_ns + RECONNECT_MS_MAX * NS_PER_MS;
        has_cause = EXEMPT(future_from_replaced_leader,
                           may_be_cut_off &&
                               (q->has_uninformed_leader || has_uninformed_leader(w, q)));
        is_final = false;
    } else {
        has_cause = is_temporary_error(w, error);
        is_final = false;
    }
    if (has_cause) return is_final;
    struct buf state = buf_new(&w->mem);
    checks_describe_cluster(w, &state);
    world_fail(w, "feed of group %u, cursor %s: no fault explains %.*s (FD6)\n%.*s", q->group.v,
               q->position->id, (int)error.len - 2, error.at, (int)state.len, state.at);
}
