/* SPDX-License-Identifier: Apache-2.0 */
/* Begins and ends the attempts of a transaction, and builds their requests. */
#include "txn/attempt.h"

#include <stdlib.h>

#include "route/outage.h"
#include "txn/move.h"

enum { OUT_OF_ORDER_MS = 30 };
/* A plan that is still incomplete after this many attempts counts as a conflict. */
enum { FETCHES_MAX = 3 };

/* Returns how long a PREPARE may wait for locked keys in this shard. Transactions avoid
 * deadlocks by locking shards in group id order. If a shard with a higher id was prepared
 * first, that order is broken, so the wait is short. */
static uint64_t claim_wait_ms(const struct server *s, const struct transaction *x, uint32_t group)
{
    if (!x->is_sequential || x->reserver != NULL) return 0;
    if (group >= x->round->first.v) return ms_until(s, x->ends.ns);
    return server_timeout_ns(s, OUT_OF_ORDER_MS, 2) / NS_PER_MS;
}

static void put_watches(struct request *r, const struct transaction *x, uint32_t i)
{
    const struct plan_part *part = &x->plan->parts[i];

    buf_put(&r->body, part->watches.at, part->watches.len);
    /* FORWARD_EXEC is the second read of a read-only transaction, which checks that no
     * key has changed. Watch each key with the log index of its last change, as the first
     * read (FORWARD_TXN_READ) returned it. */
    if (r->kind == FORWARD_EXEC) {
        struct cursor keys = cursor_of(buf_bytes(&part->keys));
        struct forward f = {.n_watches = part->n_keys, .watches = keys};
        struct cursor changes = cursor_of(buf_bytes(&x->round->of[i].reply));
        changes.at += TXN_LOOK_HEAD;
        for (uint32_t k = 0; k < part->n_keys; k++) {
            struct forward_watch w;
            forward_next_watch(&f, &w);
            const bool there = get_u64(&changes, &w.last_change.v);
            /* look_done() has checked that the reply has a log index for every key. */
            check(there);
            forward_put_watch(&r->body, &w);
        }
    }
    if (r->kind == FORWARD_TXN_READ) buf_put(&r->body, part->keys.at, part->keys.len);
}

int64_t attempt_time_limit_ms(const struct transaction *x)
{
    const struct plan *p = x->plan;
    const bool fixed = p->unknown || x->unstable || p->first_expiry.ms != 0;

    return fixed ? move_latest_time(p, x->wall).ms : 0;
}

static int by_id(const void *a, const void *b)
{
    const uint32_t x = load_u32le(a), y = load_u32le(b);

    return (x > y) - (x < y);
}

/* Appends the shards that shard i must know. The first shard is the hub
 * (shard/txn/txn.h). */
static void put_groups(struct buf *out, const struct transaction *x, uint32_t i)
{
    const struct round *c = x->round;
    const uint32_t n = x->plan->level_4 && c->n > 2 && i > 0 ? 1 : c->n;

    for (uint32_t k = 0; k < n; k++)
        buf_put_u32(out, c->of[k].group.v);
    if (n > TXN_LEVEL_3_GROUPS) qsort(out->at, n, sizeof(uint32_t), by_id);
}

static void put_head(struct server *s, struct request *r, const struct transaction *x, uint32_t i)
{
    uint8_t number[sizeof(uint64_t)];
    struct buf groups = buf_new(s->mem), expects = buf_new(s->mem);
    const struct group_id group = x->plan->parts[i].group;
    const uint64_t reservation = x->reserver != NULL ? reserver_number(x->reserver, group) : 0;

    put_groups(&groups, x, i);
    if (group.v != x->round->first.v || x->plan->unknown) plan_expects(x->plan, i, &expects);
    store_u64le(number, reservation);
    const struct prepare_head head = {
        .txn = {x->round->id, buf_bytes(&groups)},
        .wait_ms = claim_wait_ms(s, x, group.v),
        .asked = x->plan->hash,
        .time_ms = attempt_time_limit_ms(x),
        .expects = buf_bytes(&expects),
        .origins = buf_bytes(&x->plan->parts[i].origins),
        .reservation = {number, reservation != 0 ? sizeof number : 0},
    };
    prepare_head_encode(&r->body, &head);
    buf_free(&groups);
    buf_free(&expects);
}

void attempt_ask(struct server *s, struct transaction *x, uint32_t i)
{
    struct round *c = x->round;
    const struct plan_part *part = &x->plan->parts[i];
    const bool prepares = c->kind == FORWARD_PREPARE;
    const bool late = prepares && s->config.mutant == MUTANT_txn_late_term;
    struct request *r = request_new(s, c->kind, part->group, x->plan->resp);
    const struct forward f = {
        .kind = c->kind,
        .resp_version = x->plan->resp,
        .n_watches = part->n_watches + (prepares ? 0 : part->n_keys),
        .n_commands = part->n_commands + prepares,
        .caller = buf_bytes(&x->plan->caller),
        .is_import = x->plan->imports,
        .no_touch = x->plan->no_touch,
        .dedup_id = x->plan->writes || x->plan->unknown ? buf_bytes(&x->plan->dedup)
                                                        : (struct bytes){NULL, 0},
    };

    check(!x->plan->stale);
    forward_encode(&r->body, &f);
    put_watches(r, x, i);
    if (prepares) put_head(s, r, x, i);
    buf_put(&r->body, part->commands.at, part->commands.len);
    c->of[i].reply.len = 0;
    r->origin = FROM_SERVER;
    r->database = part->database;
    r->routed = x->plan->made;
    r->done = round_call_done;
    r->ctx = &c->of[i];
    if (!late || !request_term(s, part->group, &r->only)) r->only = c->of[i].term;
    r->writes = prepares;
    r->reads_only = !prepares;
    r->by_sha = true;
    r->routed = x->plan->made;
    r->read = READ_LINEARIZABLE;
    /* The second read of a read-only transaction compares log indexes from the first
     * read. They are valid only if no failover has discarded those entries, so pass the
     * first read's log position for the shard to check. */
    r->position = c->kind == FORWARD_EXEC ? c->of[i].position : part->position;
    c->of[i].request = r;
    c->of[i].sent = true;
    c->n_out++;
    request_submit(s, r);
}

/* Records the current leader term of each shard. Every PREPARE must name a term that was
 * known before the attempt's first PREPARE was sent (X1 in transact.h). Returns false if
 * a leader is unknown. */
static bool know_terms(struct server *s, struct transaction *x, struct round *c)
{
    bool known = true;

    for (uint32_t i = 0; i < c->n; i++) {
        if (request_term(s, c->of[i].group, &c->of[i].term)) continue;
        request_ask_leader(s, c->of[i].group);
        if (outage_lasts(s, server_group_state(s, c->of[i].group))) x->ends.ns = 0;
        known = false;
    }
    return known;
}

void attempt_ask_next(struct server *s, struct transaction *x)
{
    struct round *c = x->round;
    const bool all = x->reserver != NULL && (c->first.v == 0 || c->fitted);

    if (!all) attempt_ask(s, x, (uint32_t)(round_next_call(c) - c->of));
    for (uint32_t i = 0; all && i < c->n; i++)
        if (!c->of[i].sent) attempt_ask(s, x, i);
}

/* Returns the shard to ask first: one whose reply is still unknown, or else the last one
 * that returned an unexpected reply. Returns 0 if there is none. */
static struct group_id first_group(const struct transaction *x)
{
    const struct plan *p = x->plan;

    for (uint32_t i = 0; p->n_parts > 1 && i < p->n_parts; i++)
        if (p->unknown ? p->parts[i].unknown : p->parts[i].group.v == x->mismatched.v)
            return p->parts[i].group;
    return (struct group_id){0};
}

bool attempt_reads_without_locks(const struct transaction *x)
{
    return !x->plan->writes && !x->plan->unknown && x->plan->n_watches == 0 &&
           x->reads < READS_MAX && x->reserver == NULL;
}

static void end_reservations(struct transaction *x)
{
    if (x->reserver != NULL) reserver_end(x->reserver);
    x->reserver = NULL;
}

void attempt_end(struct server *s, struct transaction *x, enum txn_decision end)
{
    struct round *c = x->round;

    x->round = NULL;
    for (uint32_t i = 0; c != NULL && x->reserver != NULL && i < c->n; i++)
        if (call_said_yes(&c->of[i])) reserver_prepared(x->reserver, c->of[i].group);
    if (c != NULL) round_leave(s, c, end);
    end_reservations(x);
}

void attempt_note_conflict(struct transaction *x)
{
    x->reserves = x->plan->level_4 && x->plan->server->config.mutant != MUTANT_txn_unreserved;
    x->is_sequential |= !x->reserves;
    x->renews |= x->reserves && !x->conflicted;
    x->conflicted = true;
}

void attempt_note_fetch(struct transaction *x)
{
    if (!x->plan->level_4) return;
    x->renews |= !x->conflicted;
    if (++x->fetches <= FETCHES_MAX) return;
    x->reads = READS_MAX;
    attempt_note_conflict(x);
}

void attempt_begin(struct server *s, struct transaction *x)
{
    const bool reads = attempt_reads_without_locks(x);
    struct round *c = round_new(s, x->plan, reads ? FORWARD_TXN_READ : FORWARD_PREPARE);

    if (!reads && !know_terms(s, x, c)) {
        round_free(s, c);
        end_reservations(x);
        return;
    }
    x->round = c;
    c->task = &x->task;
    c->begun = s->now;
    if (!reads && x->is_sequential) c->first = first_group(x);
    for (uint32_t i = 0; i < c->n && !x->is_sequential; i++)
        if (x->plan->parts[i].unknown == x->plan->unknown) attempt_ask(s, x, i);
    if (x->is_sequential) attempt_ask_next(s, x);
}
