/* SPDX-License-Identifier: Apache-2.0 */
/* Implements KEYSPACE CHECK. The client's server takes a few shards at a time through
 * these phases, by polling their replicas with QUERY (controller/reconcile/integrity.h):
 *
 *    SCRUB     Each replica verifies the checksums of all its records.
 *    REPAIR    The replicas that are corrupt repair themselves.
 *    COMPARE   In MODE raft and primary, the leader compares the digests.
 *    CONVERGE  The replicas that have diverged repair themselves.
 *
 * A phase has no time limit while the replicas reply, so a shard may take any time. Only a
 * repair that does not end is given up after REPAIR_MAX_MS. */
#include "admin/health/keyspace_check.h"

#include "route/request/task.h"

enum { CONCURRENT_SHARDS_MAX = 4, POLL_MS = 50, COMPARISONS_MAX = 3, REPAIR_MAX_MS = 3600000 };

enum check_phase { CHECK_SCRUB = 0, CHECK_REPAIR, CHECK_COMPARE, CHECK_CONVERGE };

struct checked_replica {
    struct server_id server;
    struct integrity_scrub_probe probe;
    struct integrity_status status; /* The last reply. */
    struct instant last_reply_at;
    /* When the replica was last healthy or able to repair itself. */
    struct instant last_unblocked_at;
    bool has_replied; /* The replica has replied in the current phase. */
    bool was_corrupt, had_diverged;
    uint64_t corrupt_records;
};

struct checked_shard {
    struct group_id group;
    bool compares_digests;
    enum check_phase phase;
    uint64_t id; /* The id of the requests, which changes with the phase. */
    struct instant phase_started_at, poll_at;
    /* The leader that was asked to compare, or NULL, and the number of that comparison. */
    struct checked_replica *leader;
    uint64_t comparison_number;
    uint32_t attempts;
    enum integrity_outcome outcome;
    uint32_t n_replicas;
    struct checked_replica replicas[];
};

struct keyspace_check_task {
    struct task task;
    uint32_t keyspace;
    uint32_t next_shard; /* The index of the next shard in the keyspace. */
    struct checked_shard *shards[CONCURRENT_SHARDS_MAX];
    struct buf rows;
    uint32_t n_rows;
};

/* ---- replies of the replicas ---- */

static void record_replica_status(const struct server *s, struct checked_shard *c,
                                  struct checked_replica *r, const struct integrity_status *status)
{
    const bool is_same_process = status->incarnation == r->status.incarnation;
    const uint64_t state = status->state;

    r->was_corrupt |= state == INTEGRITY_CORRUPT || state == INTEGRITY_HALTED ||
                      state == INTEGRITY_REBUILDING ||
                      (is_same_process && status->corruptions > r->status.corruptions);
    r->had_diverged |= state == INTEGRITY_DIVERGED ||
                       (is_same_process && status->divergences > r->status.divergences);
    if (status->corrupt_records > r->corrupt_records) r->corrupt_records = status->corrupt_records;
    if (!status->is_blocked) r->last_unblocked_at = s->now;
    if (!is_same_process && c->leader == r) c->leader = NULL;
    if (!r->probe.has_ended) integrity_probe_update(&r->probe, status);
    r->status = *status;
    r->last_reply_at = s->now;
    r->has_replied = true;
}

/* ---- one shard ---- */

static void enter_check_phase(struct server *s, struct checked_shard *c, enum check_phase phase)
{
    c->phase = phase;
    c->id = prng_next(&s->prng) | 1;
    c->phase_started_at = c->poll_at = s->now;
    for (uint32_t i = 0; i < c->n_replicas; i++)
        c->replicas[i].has_replied = false;
}

static struct checked_shard *start_shard_check(struct server *s, const struct meta_shard *record)
{
    struct meta_target target;

    meta_get_target_members(&s->meta, record, &target);
    const uint32_t members = target.n_voters + target.n_learners;
    const uint32_t n = members + record->n_withdrawn;
    struct checked_shard *c = mem_alloc_zeroed(s->mem, sizeof *c + n * sizeof *c->replicas);
    c->group = record->group;
    c->compares_digests = meta_shard_has_capability(&s->meta, record, CAPABILITY_DIGEST_COMPARISON);
    for (uint32_t i = 0; i < n; i++)
        c->replicas[c->n_replicas++] = (struct checked_replica){
            .server = i < target.n_voters ? target.voters[i]
                      : i < members       ? target.learners[i - target.n_voters]
                                          : record->withdrawn[i - members],
            .last_reply_at = s->now,
            .last_unblocked_at = s->now};
    enter_check_phase(s, c, CHECK_SCRUB);
    return c;
}

static void free_shard_check(struct server *s, struct checked_shard **c)
{
    mem_free(s->mem, *c, sizeof **c + (*c)->n_replicas * sizeof *(*c)->replicas);
    *c = NULL;
}

static void poll_replicas(struct server *s, struct checked_shard *c)
{
    struct group_state *gs = server_group_state_ensure(s, c->group);

    c->poll_at.ns = s->now.ns + POLL_MS * NS_PER_MS;
    for (uint32_t i = 0; i < c->n_replicas; i++) {
        struct checked_replica *r = &c->replicas[i];
        struct integrity_message m = {.kind = INTEGRITY_QUERY, .id = c->id};
        if (!r->probe.has_ended) m.query.scrubs = r->probe.scrub_number;
        if (c->leader == r) m.query.comparisons = c->comparison_number;
        integrity_send(s, r->server, c->group, &m);
        if (r->server.v != s->identity.server.v) continue;
        const struct integrity_status own = integrity_execute_query(s, gs, &m.query);
        record_replica_status(s, c, r, &own);
    }
}

static bool is_reachable(const struct server *s, const struct checked_replica *r)
{
    return (r->server.v == s->identity.server.v ||
            peer_feature_level(s, r->server) >= META_FEATURE_REPAIR) &&
           s->now.ns < r->last_reply_at.ns + integrity_reply_timeout_ns(s);
}

static bool is_being_repaired(const struct server *s, const struct checked_replica *r)
{
    return (integrity_needs_repair((enum integrity_state)r->status.state) ||
            r->status.state == INTEGRITY_REBUILDING) &&
           s->now.ns < r->last_unblocked_at.ns + integrity_reply_timeout_ns(s);
}

/* Returns whether the current phase waits for a reply, a scrub or a repair. */
static bool is_waiting_for_replica(const struct server *s, const struct checked_shard *c)
{
    const bool repairs = (c->phase == CHECK_REPAIR || c->phase == CHECK_CONVERGE) &&
                         s->now.ns < c->phase_started_at.ns + REPAIR_MAX_MS * NS_PER_MS;

    for (uint32_t i = 0; i < c->n_replicas; i++) {
        const struct checked_replica *r = &c->replicas[i];
        if (is_reachable(s, r) &&
            (!r->has_replied || !r->probe.has_ended || (repairs && is_being_repaired(s, r))))
            return true;
    }
    return false;
}

/* Asks the leader for a comparison. Returns true once there is an outcome. */
static bool poll_digest_comparison(struct server *s, struct checked_shard *c)
{
    const struct checked_replica *leader = c->leader;

    if (leader != NULL && is_reachable(s, leader) && leader->status.is_leader &&
        leader->status.comparisons_ended < c->comparison_number)
        return false;
    c->outcome = OUTCOME_INCOMPLETE;
    if (leader != NULL) {
        if (leader->status.comparisons_ended >= c->comparison_number)
            c->outcome = (enum integrity_outcome)leader->status.outcome;
        if (c->outcome != OUTCOME_INCOMPLETE || ++c->attempts == COMPARISONS_MAX) return true;
        c->leader = NULL;
        c->phase_started_at = s->now;
    }
    for (uint32_t i = 0; i < c->n_replicas; i++) {
        struct checked_replica *r = &c->replicas[i];
        if (!is_reachable(s, r) || !r->status.is_leader) continue;
        c->leader = r;
        c->comparison_number = r->status.comparisons_started + 1;
        c->poll_at = s->now;
        return false;
    }
    return s->now.ns >= c->phase_started_at.ns + integrity_reply_timeout_ns(s);
}

/* Continues the check of one shard. Returns true when the check is complete. */
static bool continue_shard_check(struct server *s, struct checked_shard *c)
{
    if (s->now.ns >= c->poll_at.ns) poll_replicas(s, c);
    if (is_waiting_for_replica(s, c)) return false;
    if (c->phase == CHECK_COMPARE && !poll_digest_comparison(s, c)) return false;
    if (c->phase == (c->compares_digests ? CHECK_CONVERGE : CHECK_REPAIR)) return true;
    enter_check_phase(s, c, c->phase + 1);
    return false;
}

/* ---- the reply ---- */

/* Returns the result for one replica, and sets `problem` to an explanation or to "". */
static const char *replica_check_result(const struct server *s, const struct checked_shard *c,
                                        const struct checked_replica *r, const char **problem)
{
    const enum integrity_state state = (enum integrity_state)r->status.state;

    *problem = integrity_problem(state) != NULL ? integrity_problem(state) : "";
    if (!is_reachable(s, r) || !r->probe.has_ended) {
        *problem = "the server is unreachable, or runs a version without this check";
        return "unchecked";
    }
    if (state == INTEGRITY_DISPUTED) return "disputed";
    if (state == INTEGRITY_REBUILDING) *problem = "the replica is still being rebuilt";
    if (integrity_needs_repair(state) && c->n_replicas == 1)
        *problem = "the only replica is corrupt; sennit status shows what to do";
    if (state != INTEGRITY_HEALTHY && state != INTEGRITY_ABSENT) return "unrepaired";
    if (state == INTEGRITY_ABSENT)
        *problem = "the replica has not received its data yet";
    else if (r->was_corrupt || r->had_diverged)
        return "repaired";
    else if (c->compares_digests && c->outcome == OUTCOME_INCOMPLETE)
        *problem = "the checksums are valid, but too few digests could be compared";
    return **problem != 0 ? "unchecked" : "healthy";
}

static void append_result_rows(const struct server *s, struct keyspace_check_task *k,
                               const struct checked_shard *c)
{
    struct reply out = {&k->rows, k->task.resp};

    for (uint32_t i = 0; i < c->n_replicas; i++, k->n_rows++) {
        const struct checked_replica *r = &c->replicas[i];
        const char *problem, *result = replica_check_result(s, c, r, &problem);
        reply_map(&out, 7);
        reply_map_field_int(&out, "shard", c->group.v);
        reply_map_field_int(&out, "server", r->server.v);
        reply_map_field_str(&out, "name", meta_server_name(&s->meta, r->server));
        reply_map_field_str(&out, "found",
                            r->was_corrupt    ? "corruption"
                            : r->had_diverged ? "divergence"
                                              : "nothing");
        reply_map_field_int(&out, "corrupt_records", (int64_t)r->corrupt_records);
        reply_map_field_str(&out, "result", result);
        reply_map_field_str(&out, "problem", problem);
    }
}

/* ---- the task ---- */

static bool keyspace_check_step(struct server *s, struct task *t)
{
    struct keyspace_check_task *k = (struct keyspace_check_task *)(void *)t;
    bool is_busy = false;

    if (k->keyspace != 0 && meta_keyspace(&s->meta, k->keyspace) == NULL)
        return task_fail(t, ERROR_NOKEYSPACE);
    for (uint32_t i = 0; i < CONCURRENT_SHARDS_MAX; i++) {
        struct checked_shard **c = &k->shards[i];
        if (*c != NULL && continue_shard_check(s, *c)) {
            append_result_rows(s, k, *c);
            free_shard_check(s, c);
        }
        const struct meta_shard *next = meta_keyspace_shard_at(&s->meta, k->keyspace,
                                                               k->next_shard);
        if (*c == NULL && next != NULL) {
            *c = start_shard_check(s, next);
            k->next_shard++;
        }
        if (*c != NULL) task_schedule_wakeup(s, (*c)->poll_at);
        is_busy |= *c != NULL;
    }
    if (is_busy) return false;
    reply_array(&(struct reply){&t->reply->bytes, t->resp}, k->n_rows);
    buf_put(&t->reply->bytes, k->rows.at, k->rows.len);
    return true;
}

static void free_keyspace_check(struct server *s, struct task *t)
{
    struct keyspace_check_task *k = (struct keyspace_check_task *)(void *)t;

    for (uint32_t i = 0; i < CONCURRENT_SHARDS_MAX; i++)
        if (k->shards[i] != NULL) free_shard_check(s, &k->shards[i]);
    buf_free(&k->rows);
}

static const struct task_kind keyspace_check_kind = {.size = sizeof(struct keyspace_check_task),
                                                     .step = keyspace_check_step,
                                                     .cleanup = free_keyspace_check};

static void deliver_status_to_tasks(const struct server *s, const struct dlist *list,
                                    struct server_id from, const struct integrity_message *m)
{
    for (struct dlist_link *link = list->first; link != NULL; link = link->next) {
        struct task *t = CONTAINER_OF(link, struct task, link);
        for (uint32_t i = 0; t->kind == &keyspace_check_kind && i < CONCURRENT_SHARDS_MAX; i++) {
            struct checked_shard *c = ((struct keyspace_check_task *)(void *)t)->shards[i];
            for (uint32_t k = 0; c != NULL && c->id == m->id && k < c->n_replicas; k++)
                if (c->replicas[k].server.v == from.v)
                    record_replica_status(s, c, &c->replicas[k], &m->status);
        }
    }
}

static void on_replica_status(struct server *s, struct server_id from,
                              const struct integrity_message *m)
{
    deliver_status_to_tasks(s, &s->route->tasks.polling, from, m);
    deliver_status_to_tasks(s, &s->route->tasks.runnable, from, m);
}

void admin_keyspace_check_command(struct server *s, struct client_ctx *c, struct bytes name)
{
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, name);

    if (keyspace == NULL && !bytes_equal(name, bytes_of_str(HEALTH_META_NAME))) {
        client_reply_error_code(s, c, ERROR_NOKEYSPACE);
        return;
    }
    struct keyspace_check_task *k = task_new(s, c, &keyspace_check_kind);
    k->keyspace = keyspace == NULL ? 0 : keyspace->id;
    k->rows = buf_new(s->mem);
    s->controller->on_check_status = on_replica_status;
    task_start_deferred(s, &k->task);
}
