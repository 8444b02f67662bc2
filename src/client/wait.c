/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements WAIT and WAITAOF, which count the replicas that have this
 * connection's last write.
 *
 * The task handles one shard after another, and replies with the lowest count. WAIT asks
 * the shard's leader with a series of short timeouts, so that the leader does not wait
 * long for a client that has disconnected. WAITAOF, and WAIT in MODE paxos, poll the
 * replicas instead (route/replica_count.h).
 *
 * If a resharding has replaced the shard of a write, the command instead waits for a
 * position at or after END in each shard that may now have the write. */
#include "base/text.h"
#include "client/client.h"
#include "meta/reshard.h"
#include "route/replica_count.h"
#include "route/request/source_positions.h"
#include "route/request/task.h"

enum {
    LEADER_WAIT_MS_MAX = 2000,
    /* After the timeout of WAIT or WAITAOF has expired, the server waits this much longer
     * for the replies of other servers. */
    GRACE_MS = 250,
};

struct wait_task {
    struct task task;
    bool is_waitaof;
    /* The shards are checked one after another. This is the index in client_ctx.positions
     * of the shard being checked. */
    uint32_t position_index;
    int64_t n_replicas_needed, n_replicas_min;
    /* For WAITAOF: whether the numlocal argument requires the write to be on the leader's disk, and
     * whether the write is there. */
    bool needs_leader_sync, is_synced_at_leader;
    struct instant timeout_at; /* When the command times out, or 0 for never. */
    /* A request was sent to the shard's leader, and its result has not been processed
     * yet. */
    bool awaits_result;
    /* If a resharding has replaced the shard being checked, the next request for a log position
     * goes to the new shard that has this hash slot. */
    uint32_t next_slot;
    bool requests_position; /* The request in flight asks a new shard for its log position. */
    struct replica_poll *poll;
    /* Time at which WAIT or WAITAOF stops waiting for replicas that have not replied
     * whether they have the write. */
    struct instant grace_end;
};

static struct wait_task *wait_task_of(struct task *t)
{
    return (struct wait_task *)(void *)t;
}

static bool has_timed_out(const struct server *s, const struct wait_task *w)
{
    return w->timeout_at.ns != 0 && s->now.ns >= w->timeout_at.ns;
}

/* Makes the result of WAIT or WAITAOF 0 and skips the remaining shards. Used when no
 * replica of some shard is known to have the connection's write. */
static void set_result_to_zero(struct wait_task *w)
{
    w->n_replicas_min = 0;
    w->is_synced_at_leader = false;
    w->position_index = w->task.reply->client_ctx->n_positions;
}

/* ---- querying the leader ---- */

static int64_t next_leader_wait_ms(const struct server *s, const struct wait_task *w)
{
    if (w->timeout_at.ns == 0) return LEADER_WAIT_MS_MAX;
    if (w->timeout_at.ns <= s->now.ns) return 1;
    const uint64_t left_ms = (w->timeout_at.ns - s->now.ns + NS_PER_MS - 1) / NS_PER_MS;
    return left_ms < LEADER_WAIT_MS_MAX ? (int64_t)left_ms : LEADER_WAIT_MS_MAX;
}

/* Submits a request that may wait through an outage, but not long beyond the command's timeout. */
static void submit_wait_request(struct server *s, struct wait_task *w, struct request *r)
{
    const uint64_t end_ns = w->timeout_at.ns + server_timeout_ns(s, GRACE_MS, 2);

    if (w->timeout_at.ns != 0 && end_ns < r->deadline.ns) r->deadline.ns = end_ns;
    r->timeout.ignores_outage = w->awaits_result = true;
    task_submit_request(s, &w->task, r);
}

static void submit_wait_to_leader(struct server *s, struct wait_task *w,
                                  const struct client_position *at)
{
    char wanted[I64_TEXT_MAX], timeout[I64_TEXT_MAX];
    const int64_t ms = next_leader_wait_ms(s, w);
    const struct bytes args[3] = {BYTES_OF("WAIT"),
                                  format_i64_as_bytes(wanted, w->n_replicas_needed),
                                  format_i64_as_bytes(timeout, ms)};
    const struct forward f = {
        .kind = FORWARD_WAIT, .resp_version = 2, .n_watches = 1, .n_commands = 1};
    const struct forward_watch watch = {.last_change = at->last_write.index};
    struct request *r = request_new(s, at->group, &f);
    forward_put_watch(&r->body, &watch);
    forward_put_command(&r->body, args, 3);
    r->position = at->last_write;
    r->reads_only = true;
    r->deadline.ns += (uint64_t)ms * NS_PER_MS;
    submit_wait_request(s, w, r);
}

/* Requests the log position of the next shard that replaces `source` after a resharding. Returns
 * false if there is no further such shard. */
static bool request_successor_position(struct server *s, struct wait_task *w,
                                       struct group_id source)
{
    const struct meta *m = &s->meta;
    const struct group_range successors = meta_reshard_successor_shards(m, source);
    const uint32_t keyspace = meta_reshard_successor_keyspace(m, source);
    /* After a further resharding, any shard of the keyspace may have the write. */
    const bool queries_all = meta_reshard_successor_keyspace(m, successors.first) != 0;
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++) {
        if (shard->slot_last < w->next_slot) continue;
        if (!queries_all && !group_range_has(successors, shard->group)) continue;
        w->requests_position = true;
        submit_wait_request(
            s, w, source_positions_new_request(s, w->task.reply->client_ctx, shard->group, true));
        return true;
    }
    return false;
}

/* Records the position that a new shard has returned as the client's last write there. A shard of
 * MODE paxos returns none, but serves only once a majority of its replicas has synced the keys. */
static void record_successor_position(struct server *s, struct wait_task *w)
{
    const struct task_result *last = &w->task.last_result;
    const struct meta_shard *shard = meta_shard(&s->meta, last->group);

    client_record_position(w->task.reply->client_ctx, last->group, &last->seen, true);
    if (shard == NULL) return;
    w->next_slot = shard->slot_last + 1u;
    if (meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES) &&
        shard->n_voters / 2 < w->n_replicas_min)
        w->n_replicas_min = shard->n_voters / 2;
}

/* Records that the client's write is committed, if the leader's reply shows that. A later leader
 * that no longer has the log entry could otherwise not verify the write for the next WAIT. */
static void record_write_committed(struct wait_task *w)
{
    const struct shard_position *seen = &w->task.last_result.seen;
    struct shard_position *wrote =
        &w->task.reply->client_ctx->positions[w->position_index].last_write;

    if (seen->index.v == wrote->index.v && seen->term.v == wrote->term.v)
        wrote->is_committed |= seen->is_committed;
}

/* Processes the leader's reply to WAIT, which is the number of replicas that have the
 * client's write. Returns true if the command has ended with an error. */
static bool handle_leader_wait_reply(struct server *s, struct wait_task *w)
{
    const struct task_result *last = &w->task.last_result;
    /* A leader replies UNCERTAIN if it loses its leadership while it waits. */
    const bool is_deposed = last->outcome == ERROR_UNCERTAIN ||
                            error_matches_reply(ERROR_UNCERTAIN, last->bytes);
    int64_t n_replicas;
    const bool requested_position = w->requests_position;

    w->awaits_result = w->requests_position = false;
    if (last->outcome == ERROR_CLOSED &&
        meta_reshard_successor_keyspace(&s->meta, last->group) != 0)
        return false;
    if (has_timed_out(s, w) &&
        (is_deposed || last->outcome == ERROR_NOLEADER || last->outcome == ERROR_NOQUORUM)) {
        set_result_to_zero(w);
        return false;
    }
    if (is_deposed) return false; /* Retry at the new leader. */
    if (requested_position && last->outcome == ERROR_NONE && last->bytes.len == 0) {
        record_successor_position(s, w);
        return false;
    }
    if (last->outcome != ERROR_NONE || !reply_read_int(last->bytes, &n_replicas))
        return task_reply_with_last_result(&w->task);
    record_write_committed(w);
    if (n_replicas >= w->n_replicas_needed || has_timed_out(s, w)) {
        if (n_replicas < w->n_replicas_min) w->n_replicas_min = n_replicas;
        w->position_index++;
    }
    return false;
}

/* ---- polling the replicas ---- */

static bool needs_replica_poll(const struct server *s, const struct wait_task *w,
                               struct group_id group)
{
    return w->is_waitaof || w->poll != NULL ||
           group_has_capability(s, group, CAPABILITY_QUORUM_WRITES);
}

/* Polls the replicas of one shard for whether they have the connection's last write.
 * Returns true when the poll has ended. */
static bool continue_replica_poll(struct server *s, struct wait_task *w,
                                  const struct client_position *at)
{
    if (w->poll == NULL) {
        w->poll = replica_poll_start(s, at->group, at->last_write, w->is_waitaof);
        w->grace_end.ns = s->now.ns + server_timeout_ns(s, GRACE_MS, 2);
    }
    const struct replica_count found = replica_poll_count(s, w->poll);
    const int64_t others = found.n - found.includes_leader;
    const bool enough = others >= w->n_replicas_needed &&
                        (found.includes_leader || !w->needs_leader_sync);
    const bool complete = found.all_replied || s->now.ns >= w->grace_end.ns;
    const bool wants_any = w->n_replicas_needed > 0 || w->needs_leader_sync;

    if (!found.is_write_lost && !(enough && wants_any) &&
        !(complete && (enough || has_timed_out(s, w)))) {
        task_schedule_wakeup(s, found.next_poll_at);
        return false;
    }
    if (found.is_write_lost) (void)task_fail(&w->task, ERROR_LOST);
    if (others < w->n_replicas_min) w->n_replicas_min = others;
    w->is_synced_at_leader = w->is_synced_at_leader && found.includes_leader;
    replica_poll_free(s, w->poll);
    w->poll = NULL;
    return true;
}

/* ---- the task ---- */

/* For each shard that a resharding has replaced, converts the position of the client's last write
 * into positions in the new shards. Returns false while a request is in flight. */
static bool map_writes_to_new_shards(struct server *s, struct wait_task *w, struct client_ctx *c)
{
    for (uint32_t i = 0; w->position_index < c->n_positions && i < c->n_positions; i++) {
        const struct client_position at = c->positions[i];
        if (at.last_write.index.v == 0 || meta_reshard_successor_keyspace(&s->meta, at.group) == 0)
            continue;
        replica_poll_free(s, w->poll);
        w->poll = NULL;
        if (request_successor_position(s, w, at.group)) return false;
        c->positions[i].last_write = (struct shard_position){0};
        w->next_slot = w->position_index = 0;
    }
    return true;
}

static bool wait_step(struct server *s, struct task *t)
{
    struct wait_task *w = wait_task_of(t);
    struct client_ctx *c = t->reply->client_ctx;
    struct reply reply = {&t->reply->bytes, t->resp};

    if (w->awaits_result && handle_leader_wait_reply(s, w)) return true;
    if (c->last_uncertain_command != 0) set_result_to_zero(w);
    if (s->meta.n_cutovers > 0 && !map_writes_to_new_shards(s, w, c)) return false;
    for (; w->position_index < c->n_positions; w->position_index++) {
        const struct client_position at = c->positions[w->position_index];
        if (at.last_write.index.v == 0) continue;
        if (!needs_replica_poll(s, w, at.group)) {
            submit_wait_to_leader(s, w, &at);
            return false;
        }
        if (!continue_replica_poll(s, w, &at)) return false;
        if (t->failure != ERROR_NONE) return true;
    }
    if (w->is_waitaof) {
        reply_array(&reply, 2);
        reply_int(&reply, w->is_synced_at_leader);
    }
    reply_int(&reply, w->n_replicas_min);
    return true;
}

static void wait_task_cleanup(struct server *s, struct task *t)
{
    replica_poll_free(s, wait_task_of(t)->poll);
}

/* ---- the commands ---- */

/* Returns the lowest number of reachable followers among the shards of the default
 * keyspace. This is the result of WAIT for a connection that has written nothing. */
static int64_t min_reachable_followers(const struct server *s)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));
    const struct meta_shard *shard;
    struct server_id up[2 * META_REPLICAS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; k != NULL && (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL;
         i++) {
        const uint32_t members = admin_list_reachable_members(s, shard, up);
        if (i == 0 || members < n) n = members;
    }
    return n == 0 ? 0 : n - 1; /* Do not count the leader. */
}

static bool has_written(const struct client_ctx *c)
{
    for (uint32_t i = 0; i < c->n_positions; i++)
        if (c->positions[i].last_write.index.v != 0) return true;
    return false;
}

static struct wait_task *wait_task_new(struct server *s, struct client_ctx *c, int64_t wanted,
                                       int64_t ms)
{
    static const struct task_kind wait = {
        .size = sizeof(struct wait_task), .step = wait_step, .cleanup = wait_task_cleanup};
    struct wait_task *w = task_new(s, c, &wait);

    w->n_replicas_needed = wanted > 0 ? wanted : 0;
    w->n_replicas_min = has_written(c) ? INT64_MAX : min_reachable_followers(s);
    w->is_synced_at_leader = true;
    w->timeout_at.ns = ms == 0 ? 0 : s->now.ns + (uint64_t)ms * NS_PER_MS;
    return w;
}

void wait_command(struct server *s, struct client_ctx *c, const struct bytes *args)
{
    int64_t wanted, ms;

    if (!parse_i64(args[1], &wanted) || !parse_i64(args[2], &ms) || ms > INT64_MAX / 1000000)
        client_reply_error_code(s, c, ERROR_NOT_INT);
    else if (ms < 0)
        client_reply_error(s, c, "ERR timeout is negative");
    else
        task_start(s, &wait_task_new(s, c, wanted, ms)->task);
}

/* Parses numlocal, numreplicas and timeout. Returns the error that Redis gives, or
 * NULL. */
static const char *parse_waitaof_args(const struct bytes *args, int64_t *local, int64_t *wanted,
                                      int64_t *ms)
{
    if (!parse_i64(args[1], local)) return error_by_code(ERROR_NOT_INT)->text;
    if (*local < 0 || *local > 1) return "ERR value is out of range, value must between 0 and 1";
    if (!parse_i64(args[2], wanted) || *wanted < 0)
        return "ERR value is out of range, must be positive";
    if (!parse_i64(args[3], ms)) return error_by_code(ERROR_X_BLOCK)->text;
    if (*ms < 0) return "ERR timeout is negative";
    return *ms > INT64_MAX / 1000000 ? "ERR timeout is out of range" : NULL;
}

void waitaof_command(struct server *s, struct client_ctx *c, const struct bytes *args)
{
    int64_t local = 0, wanted = 0, ms = 0;
    const char *error = parse_waitaof_args(args, &local, &wanted, &ms);

    if (error == NULL && s->meta.cluster.feature_level < META_FEATURE_COPIES)
        error = "ERR WAITAOF needs feature level 4; upgrade the remaining servers first";
    if (error != NULL) {
        client_reply_error(s, c, error);
        return;
    }
    struct wait_task *w = wait_task_new(s, c, wanted, ms);
    w->is_waitaof = true;
    w->needs_leader_sync = local == 1;
    task_start(s, &w->task);
}
