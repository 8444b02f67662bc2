/* SPDX-License-Identifier: Apache-2.0 */
/* Begins and ends the attempts of a transaction, and builds their requests. */
#include "txn/attempt.h"

#include <stdlib.h>

#include "base/in_steps.h"
#include "base/mutation.h"
#include "route/outage.h"
#include "route/request/task_compute.h"
#include "txn/move.h"

enum { OUT_OF_ORDER_WAIT_MS = 30 };
/* A transaction is treated as conflicting if its plan still lacks replies after this many attempts
 * to fetch them. */
enum { FETCHES_MAX = 3 };
/* The bytes before the commands of a PREPARE without watched keys or expected replies. */
enum { USUAL_HEADER_BYTES = 160 };

/* Returns how long a PREPARE may wait for locked keys in this shard. Transactions avoid
 * deadlocks by locking shards in group id order. If a shard with a higher id was prepared
 * first, that order is broken, so the wait is short. */
static uint64_t lock_wait_ms(const struct server *s, const struct txn_coordinator *x,
                             uint32_t group)
{
    if (!x->is_sequential || x->reserver != NULL) return 0;
    if (group >= x->round->first_group.v) return ms_until(s, x->deadline.ns);
    return server_timeout_ns(s, OUT_OF_ORDER_WAIT_MS, 2) / NS_PER_MS;
}

static void encode_watches(struct buf *out, const struct txn_coordinator *x, uint32_t i)
{
    const struct plan_part *part = &x->plan->parts[i];

    buf_put_in_steps(out, buf_bytes(&part->watches));
    /* FORWARD_EXEC is the second read of a read-only transaction, which checks that no
     * key has changed. Watch each key with the log index of its last change, as the first
     * read (FORWARD_TXN_READ) returned it. */
    if (x->round->kind == FORWARD_EXEC) {
        struct cursor keys = cursor_of(buf_bytes(&part->keys));
        struct forward_watch w;
        struct cursor changes = cursor_of(buf_bytes(&x->round->participants[i].reply));
        changes.at += TXN_READ_HEADER_BYTES;
        while (forward_get_watch(&keys, &w)) {
            /* on_first_read_done() has checked that the reply has a log index for every key. */
            check(get_u64(&changes, &w.last_change.v));
            forward_put_watch(out, &w);
            coroutine_charge(out->mem, 2);
        }
    }
    if (x->round->kind == FORWARD_TXN_READ) buf_put_in_steps(out, buf_bytes(&part->keys));
}

int64_t attempt_latest_eval_time_ms(const struct txn_coordinator *x)
{
    const struct txn_plan *p = x->plan;
    const bool fixed = p->has_unknown_reply || x->has_unstable_reply || p->first_expiry.ms != 0;

    return fixed ? move_latest_eval_time(p, x->start_time).ms : 0;
}

static int compare_group_ids(const void *a, const void *b)
{
    const uint32_t x = load_u32le(a), y = load_u32le(b);

    return (x > y) - (x < y);
}

/* Appends the list of participating shards for the PREPARE of shard i. The first shard (the hub,
 * see shard/txn/txn.h) gets the full list; the others may get only the hub. */
static void encode_participants(struct buf *out, const struct txn_coordinator *x, uint32_t i)
{
    const struct txn_round *c = x->round;
    const uint32_t n = x->plan->supports_reservations && c->n > 2 && i > 0 ? 1 : c->n;

    for (uint32_t k = 0; k < n; k++)
        buf_put_u32(out, c->participants[k].group.v);
    if (n > TXN_LEVEL_3_GROUPS) qsort(out->at, n, sizeof(uint32_t), compare_group_ids);
}

static void encode_prepare_header(struct server *s, struct buf *out,
                                  const struct txn_coordinator *x, uint32_t i)
{
    uint8_t number[sizeof(uint64_t)];
    struct buf groups = buf_new(s->mem), expects = buf_new(s->mem);
    const struct group_id group = x->plan->parts[i].group;
    const uint64_t reservation = x->reserver != NULL
                                     ? reserver_reservation_number(x->reserver, group)
                                     : 0;

    encode_participants(&groups, x, i);
    if (group.v != x->round->first_group.v || x->plan->has_unknown_reply)
        txn_plan_encode_expected(x->plan, i, &expects);
    store_u64le(number, reservation);
    const struct prepare_header head = {
        .txn = {x->round->id, buf_bytes(&groups)},
        .wait_ms = lock_wait_ms(s, x, group.v),
        .fingerprint = x->plan->hash,
        .time_ms = attempt_latest_eval_time_ms(x),
        .expects = buf_bytes(&expects),
        .origins = buf_bytes(&x->plan->parts[i].origins),
        .reservation = {number, reservation != 0 ? sizeof number : 0},
    };
    prepare_header_encode(out, &head);
    buf_free(&groups);
    buf_free(&expects);
}

struct body_source {
    struct txn_coordinator *x;
    uint32_t part;
};

static void encode_body(void *source)
{
    struct txn_coordinator *x = ((struct body_source *)source)->x;
    const uint32_t i = ((struct body_source *)source)->part;
    const struct bytes commands = buf_bytes(&x->plan->parts[i].commands);

    buf_reserve(&x->body, USUAL_HEADER_BYTES + commands.len);
    encode_watches(&x->body, x, i);
    if (x->round->kind == FORWARD_PREPARE) encode_prepare_header(x->plan->server, &x->body, x, i);
    buf_put_in_steps(&x->body, commands);
}

void attempt_send_request(struct server *s, struct txn_coordinator *x, uint32_t i)
{
    struct txn_round *c = x->round;
    const struct plan_part *part = &x->plan->parts[i];
    const bool prepares = c->kind == FORWARD_PREPARE;
    const bool late = prepares && IS_MUTANT(s->config.mutant, txn_late_term);
    const struct forward f = {
        .kind = c->kind,
        .resp_version = x->plan->resp,
        .n_watches = part->n_watches + (prepares ? 0 : part->n_keys),
        .n_commands = part->n_commands + prepares,
        .caller = buf_bytes(&x->plan->caller),
        .is_import = x->plan->imports,
        .no_touch = x->plan->no_touch,
        .dedup_id = x->plan->writes || x->plan->has_unknown_reply ? buf_bytes(&x->plan->request_id)
                                                                  : (struct bytes){NULL, 0},
    };

    check(!x->plan->is_stale);
    (void)task_compute(&x->task, encode_body, &(struct body_source){x, i});
    struct request *r = request_new(s, part->group, &f);
    request_append(s, r, &x->body);
    c->participants[i].reply.len = 0;
    r->database = part->database;
    r->routed_meta_version = x->plan->meta_version;
    r->on_done = round_on_reply;
    r->ctx = &c->participants[i];
    if (!late || !request_get_leader_term(s, part->group, &r->required_term))
        r->required_term = c->participants[i].term;
    r->writes = prepares;
    r->reads_only = !prepares;
    r->may_use_script_sha = x->plan->has_script;
    /* The second read of a read-only transaction compares log indexes from the first
     * read. They are valid only if no failover has discarded those entries, so pass the
     * first read's log position for the shard to check. */
    r->position = c->kind == FORWARD_EXEC ? c->participants[i].position : part->position;
    c->participants[i].request = r;
    c->participants[i].is_sent = true;
    c->n_in_flight++;
    request_submit(s, r);
}

/* Records the current leader term of each shard. Every PREPARE must name a term that was
 * known before the attempt's first PREPARE was sent (X1 in coordinator.h). Returns false if
 * a leader is unknown. */
static bool record_leader_terms(struct server *s, struct txn_coordinator *x, struct txn_round *c)
{
    bool known = true;

    for (uint32_t i = 0; i < c->n; i++) {
        if (request_get_leader_term(s, c->participants[i].group, &c->participants[i].term))
            continue;
        request_discover_leader(s, c->participants[i].group);
        if (outage_is_ongoing(s, server_group_state_ensure(s, c->participants[i].group)))
            x->deadline.ns = 0;
        known = false;
    }
    return known;
}

void attempt_send_next(struct server *s, struct txn_coordinator *x)
{
    struct txn_round *c = x->round;
    const bool all = x->reserver != NULL && (c->first_group.v == 0 || c->is_replanned);

    if (!all) attempt_send_request(s, x, (uint32_t)(round_next_participant(c) - c->participants));
    for (uint32_t i = 0; all && i < c->n; i++)
        if (!c->participants[i].is_sent) attempt_send_request(s, x, i);
}

/* Returns the shard to prepare first: a shard with a reply that the plan has not fetched yet, or
 * else the last shard that returned an unexpected reply. Returns 0 if there is none. */
static struct group_id group_to_prepare_first(const struct txn_coordinator *x)
{
    const struct txn_plan *p = x->plan;

    for (uint32_t i = 0; p->n_parts > 1 && i < p->n_parts; i++)
        if (p->has_unknown_reply ? p->parts[i].has_unknown_reply
                                 : p->parts[i].group.v == x->mismatched_group.v)
            return p->parts[i].group;
    return (struct group_id){0};
}

bool attempt_reads_without_locks(const struct txn_coordinator *x)
{
    return !x->plan->writes && !x->plan->has_unknown_reply && x->plan->n_watches == 0 &&
           x->n_lock_free_reads < LOCK_FREE_READS_MAX && x->reserver == NULL;
}

static void end_reservations(struct txn_coordinator *x)
{
    if (x->reserver != NULL) reserver_end(x->reserver);
    x->reserver = NULL;
}

void attempt_end(struct server *s, struct txn_coordinator *x, enum txn_decision end)
{
    struct txn_round *c = x->round;

    x->round = NULL;
    for (uint32_t i = 0; c != NULL && x->reserver != NULL && i < c->n; i++)
        if (participant_voted_yes(&c->participants[i]))
            reserver_on_prepared(x->reserver, c->participants[i].group);
    if (c != NULL) round_detach(s, c, end);
    end_reservations(x);
}

void attempt_on_conflict(struct txn_coordinator *x)
{
    x->must_reserve = x->plan->supports_reservations &&
                      !IS_MUTANT(x->plan->server->config.mutant, txn_unreserved);
    x->is_sequential |= !x->must_reserve;
    x->restarts_deadline |= x->must_reserve && !x->has_conflicted;
    x->has_conflicted = true;
}

void attempt_count_fetch(struct txn_coordinator *x)
{
    if (!x->plan->supports_reservations) return;
    x->restarts_deadline |= !x->has_conflicted;
    if (++x->n_fetches <= FETCHES_MAX) return;
    x->n_lock_free_reads = LOCK_FREE_READS_MAX;
    attempt_on_conflict(x);
}

void attempt_begin(struct server *s, struct txn_coordinator *x)
{
    const bool reads = attempt_reads_without_locks(x);
    struct txn_round *c = round_new(s, x->plan, reads ? FORWARD_TXN_READ : FORWARD_PREPARE);

    if (!reads && !record_leader_terms(s, x, c)) {
        round_free(s, c);
        end_reservations(x);
        return;
    }
    x->round = c;
    c->task = &x->task;
    c->started_at = s->now;
    if (!reads && x->is_sequential) c->first_group = group_to_prepare_first(x);
    for (uint32_t i = 0; i < c->n && !x->is_sequential; i++)
        if (x->plan->parts[i].has_unknown_reply == x->plan->has_unknown_reply)
            attempt_send_request(s, x, i);
    if (x->is_sequential) attempt_send_next(s, x);
}
