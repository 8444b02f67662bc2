/* SPDX-License-Identifier: Apache-2.0 */
/* Reserves the keys of a transaction. See reserve.h. */
#include "txn/reserve.h"

#include <stdlib.h>

#include "base/sort.h"
#include "route/request/request_wait.h"
#include "route/request/task_compute.h"
#include "route/route.h"
#include "txn/coordinator.h"

enum {
    BATCH_GROWTH = 4,
    /* At least this many rounds of reads from the shards are allowed, even after the wait time has
     * run out. One command needs at most three (compute.h). */
    READS_MIN = 4,
};

struct reserve_target {    /* One shard in which keys are reserved. */
    struct group_id group; /* Must be first, for sort_compare_u32(). */
    struct reserver *reserver;
    /* The sixth argument of the request: the reservation's number and the claims. */
    struct buf argument;
    uint64_t reservation_number; /* The reservation that the shard may hold, or 0. */
    uint64_t read_commands_hash; /* Hash of the commands that the shard has last evaluated, or 0. */
    bool is_in_flight;
    bool has_unhandled_reply; /* `reply` has not been handled yet. It is empty after an error. */
    struct buf reply;
};

struct reserver {
    struct server *server;
    /* Both are NULL after reserver_end(). */
    struct task *task;
    struct txn_plan *plan;
    struct buf targets; /* An array of struct reserve_target, sorted by group id. */
    uint32_t n, n_in_flight;
    /* The shards in `targets` before this index are reserved or have a request in flight. */
    uint32_t next;
    uint32_t batch_size; /* The number of shards that get a request in the next batch. */
    uint32_t n_reads;
    bool waited; /* The last request was allowed to wait for locked keys. */
};

static struct reserve_target *target_at(const struct reserver *r, uint32_t i)
{
    return (struct reserve_target *)(void *)r->targets.at + i;
}

static int compare_claims_by_group(const void *a, const void *b)
{
    const struct plan_claim *x = a, *y = b;

    if (x->group.v != y->group.v) return x->group.v < y->group.v ? -1 : 1;
    return (x->claim > y->claim) - (x->claim < y->claim);
}

struct reserver *reserver_new(struct server *s, struct task *task, struct txn_plan *plan)
{
    struct reserver *r = mem_alloc(s->mem, sizeof *r);
    struct plan_claim *claims = (void *)plan->claims.at;
    const size_t n = plan->claims.len / sizeof *claims;

    *r = (struct reserver){s, task, plan, buf_new(s->mem), .batch_size = 1};
    if (n > 0) qsort(claims, n, sizeof *claims, compare_claims_by_group);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || claims[i].group.v != claims[i - 1].group.v) {
            struct reserve_target t = {claims[i].group, r, buf_new(s->mem),
                                       .reply = buf_new(s->mem)};
            buf_put_u64(&t.argument, 0);
            buf_put(&r->targets, &t, sizeof t);
            r->n++;
        } else if (claims[i].claim == claims[i - 1].claim) {
            continue;
        }
        buf_put_u64(&target_at(r, r->n - 1)->argument, claims[i].claim);
    }
    return r;
}

static struct reserve_target *find_target(const struct reserver *r, struct group_id group)
{
    if (r->n == 0) return NULL;
    return bsearch(&group, r->targets.at, r->n, sizeof(struct reserve_target), sort_compare_u32);
}

uint64_t reserver_reservation_number(const struct reserver *r, struct group_id group)
{
    const struct reserve_target *t = find_target(r, group);

    return t != NULL ? t->reservation_number : 0;
}

void reserver_on_prepared(struct reserver *r, struct group_id group)
{
    struct reserve_target *t = find_target(r, group);

    if (t != NULL) t->reservation_number = 0;
}

/* ---- releasing ---- */

static struct txn_id reservation_id(const struct reserve_target *t)
{
    const struct server *s = t->reserver->server;

    return (struct txn_id){s->identity.server, s->incarnation, t->reservation_number};
}

/* Releases the reservation in one shard. The next reservation there gets a new number, so a delayed
 * release message cannot cancel it. */
static void release_reservation(struct reserve_target *t)
{
    const struct txn_id id = reservation_id(t);

    if (t->reservation_number != 0)
        txn_send_decision(t->reserver->server, t->group, &id, TXN_ABORT, 0);
    t->reservation_number = t->read_commands_hash = 0;
}

static void reserver_free(struct reserver *r)
{
    for (uint32_t i = 0; i < r->n; i++) {
        buf_free(&target_at(r, i)->argument);
        buf_free(&target_at(r, i)->reply);
    }
    buf_free(&r->targets);
    mem_free(r->server->mem, r, sizeof *r);
}

void reserver_end(struct reserver *r)
{
    r->task = NULL;
    r->plan = NULL;
    for (uint32_t i = 0; i < r->n; i++)
        if (!target_at(r, i)->is_in_flight) release_reservation(target_at(r, i));
    if (r->n_in_flight == 0) reserver_free(r);
}

/* ---- requests ---- */

static void on_reserve_reply(struct server *s, struct request *request,
                             const struct forward_reply *reply, enum error_code o)
{
    struct reserve_target *t = request->ctx;
    struct reserver *r = t->reserver;

    t->is_in_flight = false;
    t->has_unhandled_reply = true;
    if (o == ERROR_NONE) buf_put(&t->reply, reply->bytes.at, reply->bytes.len);
    r->n_in_flight--;
    if (r->task != NULL) {
        task_note_input(s, r->task, t->reply.len);
        if (r->n_in_flight == 0) task_wake(s, r->task);
        return;
    }
    /* NOLEADER needs no release: either the shard holds no reservation, or this server is shutting
     * down. */
    if (o != ERROR_NOLEADER) release_reservation(t);
    if (r->n_in_flight == 0) reserver_free(r);
}

/* Returns a shard's commands, omitting those after the last command whose reply the plan needs. */
static struct bytes commands_to_read(const struct plan_part *part)
{
    return part == NULL ? BYTES_OF("") : (struct bytes){part->commands.at, part->read_commands_len};
}

static uint64_t hash_commands(struct bytes commands)
{
    return commands.len == 0 ? 0 : hash64(commands) | 1;
}

/* Sends a request that reads the transaction's keys in one shard, and first reserves them unless
 * they are reserved already. */
static void send_reserve_request(struct reserver *r, struct reserve_target *t, uint64_t wait_ms,
                                 int64_t time_ms)
{
    struct server *s = r->server;
    const struct txn_plan *p = r->plan;
    const struct plan_part *part = txn_plan_find_part(p, t->group);
    const struct bytes commands = commands_to_read(part);
    const struct forward f = {
        .kind = FORWARD_PREPARE,
        .resp_version = p->resp,
        .n_commands = 1 + (part != NULL ? part->n_read_commands : 0),
        .dedup_id = buf_bytes(&p->request_id),
        .caller = buf_bytes(&p->caller),
        .is_import = p->imports,
        .no_touch = p->no_touch,
    };

    if (t->reservation_number == 0) t->reservation_number = ++s->route->next_serial;
    store_u64le(t->argument.at, t->reservation_number);
    struct request *request = request_new(s, t->group, &f);
    prepare_header_encode(&request->body, &(struct prepare_header){
                                              .txn.id = reservation_id(t),
                                              .wait_ms = wait_ms,
                                              .fingerprint = p->hash,
                                              .time_ms = time_ms,
                                              .reservation = buf_bytes(&t->argument),
                                          });
    buf_put(&request->body, commands.at, commands.len);
    request->routed_meta_version = p->meta_version;
    request->on_done = on_reserve_reply;
    request->ctx = t;
    request->writes = request->may_use_script_sha = true;
    /* Leave time for the shard's reply after the wait. */
    if (wait_ms > 0) request->deadline.ns += server_timeout_ns(s, 1000, 4);
    if (part != NULL) request->database = part->database;
    t->read_commands_hash = hash_commands(commands);
    t->is_in_flight = true;
    r->n_in_flight++;
    if (request_get_leader_term(s, t->group, &request->required_term)) {
        request_submit(s, request);
        return;
    }
    request_finish(s, request, NULL, ERROR_NOLEADER);
}

static void reserve_batch(struct reserver *r, uint64_t wait_ms, int64_t time_ms)
{
    const uint32_t n = r->n - r->next < r->batch_size ? r->n - r->next : r->batch_size;

    r->waited = n == 1;
    r->batch_size = n * BATCH_GROWTH;
    for (uint32_t i = 0; i < n; i++)
        send_reserve_request(r, target_at(r, r->next++), r->waited ? wait_ms : 0, time_ms);
}

/* Reads the shards whose commands have changed since they were last read. Returns false
 * if there are none. */
static bool reread_changed_shards(struct reserver *r, int64_t time_ms)
{
    bool any = false;

    r->waited = false;
    for (uint32_t i = 0; i < r->n; i++) {
        struct reserve_target *t = target_at(r, i);
        const uint64_t hash = hash_commands(
            commands_to_read(txn_plan_find_part(r->plan, t->group)));
        if (hash == 0 || hash == t->read_commands_hash) continue;
        send_reserve_request(r, t, 0, time_ms);
        any = true;
    }
    return any;
}

/* ---- replies ---- */

/* Handles a target's reply, and returns its vote or 0 for an error. */
static uint8_t handle_target_reply(struct reserver *r, struct reserve_target *t)
{
    const uint8_t vote = t->reply.len > 0 ? t->reply.at[0] : 0;
    const struct plan_part *part = txn_plan_find_part(r->plan, t->group);

    if (vote == TXN_VOTE_RESERVED && part != NULL)
        (void)txn_plan_learn_replies(r->plan, (uint32_t)(part - r->plan->parts),
                                     (struct bytes){t->reply.at + 1, t->reply.len - 1});
    t->has_unhandled_reply = false;
    buf_free(&t->reply);
    return vote;
}

/* Handles the replies to the last batch. Returns 0 if reserving can continue. */
static enum reserve_result handle_batch_replies(struct reserver *r)
{
    uint32_t refused = r->next;

    for (uint32_t i = r->next; i-- > 0;) {
        if (!target_at(r, i)->has_unhandled_reply) continue;
        const uint8_t vote = handle_target_reply(r, target_at(r, i));
        if (vote == TXN_VOTE_RESERVED) continue;
        if (vote == TXN_VOTE_BACKUP_HOLD) return RESERVE_BACKUP_HOLD;
        if (vote != TXN_VOTE_KEYS_LOCKED) return RESERVE_FAILED;
        if (r->waited) return RESERVE_KEYS_LOCKED;
        refused = i;
        r->batch_size = 1;
    }
    while (r->next > refused)
        release_reservation(target_at(r, --r->next));
    return 0;
}

enum reserve_result reserver_step(struct reserver *r, uint64_t wait_ms, int64_t time_ms)
{
    if (r->n_in_flight == 0) {
        const enum reserve_result failure = handle_batch_replies(r);
        if (failure != 0) return failure;
        if (r->next < r->n) {
            reserve_batch(r, wait_ms, time_ms);
        } else if (r->plan->is_stale) {
            return RESERVE_REPLAN;
        } else if ((++r->n_reads > READS_MIN && wait_ms == 0) ||
                   !reread_changed_shards(r, time_ms)) {
            return RESERVE_DONE;
        }
    }
    if (r->n_in_flight > 0)
        task_sleep(r->server, r->task);
    else
        task_schedule_wakeup(r->server, r->server->now);
    return RESERVE_PENDING;
}
