/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for field TTLs, LINSERT and blocking pops in MODE multi. Each round
 * creates a hash with one field that expires soon, and a list. Clients at all replicas extend or
 * increment that field, add a second field after it has expired, and insert into the list. One
 * client only waits in BLPOP, for elements that the others push.
 *
 *   ME1  If an extension of the field's TTL was acknowledged, all replicas finally have the field.
 *   ME2  If no extension was applied, the field finally expires at all replicas.
 *   ME3  Each acknowledged insert is finally in the list once, on the requested side of its pivot.
 *        These elements have the same order at all replicas.
 *   ME4  A client that waits in BLPOP receives the element that any replica has accepted. */
#include "base/text.h"
#include "context/context.h"
#include "resp/reply.h"
#include "shard/multi/site.h"
#include "sim/workloads/workload.h"

enum {
    ROUNDS_MAX = 200,
    ITEMS = 15, /* The items of a list are the numbers below this one. */
    TTL_MS = 1500,
    ROUND_MS = 300,
    RECENT_ROUNDS = 8, /* Clients use the newest rounds, in some of which the field has expired. */
    FILLER_BYTES = 16 << 10, /* Each round writes so much that the replicas trim their logs. */
    CONVERGE_MS = 20000,
    CONSUMER = 0,
    FINAL_POPS = 4, /* The consumer must receive this many elements after the faults. */
};

enum element_action {
    ACTION_OTHER = 0,
    ACTION_EXTEND,
    ACTION_INSERT,
    ACTION_PUSH,
    ACTION_POP,
    ACTION_CHECK_FIELD,
    ACTION_CHECK_LIST,
};

struct inserted_item {
    uint32_t pivot;
    bool is_after, is_acknowledged;
};

struct element_round {
    bool extension_sent, second_field_sent;
    enum op_outcome extension_outcome;
    struct inserted_item items[ITEMS];
    uint32_t n_items;
    uint64_t order; /* The acknowledged items that the first final read returned, 4 bits each. */
};

struct element_client {
    enum element_action action;
    uint32_t round, item, queue;
    uint32_t n_checked; /* The number of final reads that had the expected result. */
};

struct element_clients {
    struct element_client list[WORKLOAD_CLIENTS];
    struct element_round rounds[ROUNDS_MAX];
    uint32_t n_rounds, n_finished;
    /* The number of the queue at which the consumer waits, and of the first without a push. */
    uint32_t queue, unfilled_queue, n_final_pops;
    uint64_t round_ns, push_ns, check_ns, deadline_ns;
    bool is_keyspace_created;
};

static const char *conflict_rule(const struct world *w)
{
    static const char *const rules[] = {"crdt", "lww", "siblings",
                                        "merge SCRIPT return(values[1])"};

    return rules[w->seed % 4];
}

/* ---- writes ---- */

static void start_round(struct workload_client *client, struct element_clients *all)
{
    const uint32_t n = all->n_rounds++;

    all->round_ns = client->run->world->time.now_ns + ROUND_MS * NS_PER_MS;
    all->rounds[n] = (struct element_round){.extension_outcome = OUTCOME_FAILED, .n_items = 2};
    workload_send(client,
                  "EVAL \"redis.call('HSETEX',KEYS[1],'PX',%d,'FIELDS',1,'f',0) "
                  "redis.call('SET',KEYS[3],string.rep('x',%d)) "
                  "return redis.call('RPUSH',KEYS[2],0,1)\" 3 el:h%u el:l%u el:filler",
                  TTL_MS, FILLER_BYTES, n, n);
}

static void send_insert(struct workload_client *client, struct element_client *c,
                        struct element_round *r)
{
    const struct inserted_item item = {(uint32_t)prng_below(&client->prng, r->n_items),
                                       prng_chance(&client->prng, 500), false};

    c->action = ACTION_INSERT;
    c->item = r->n_items++;
    r->items[c->item] = item;
    workload_send(client, "LINSERT el:l%u %s %u %u", c->round, item.is_after ? "AFTER" : "BEFORE",
                  item.pivot, c->item);
}

/* Only under crdt does a concurrent increment get an extension. Under the other rules, a round
 * therefore has either increments or an extension. */
static void send_field_write(struct workload_client *client, struct element_client *c,
                             struct element_round *r, bool is_old)
{
    const bool is_crdt = strcmp(conflict_rule(client->run->world), "crdt") == 0;

    if (is_old && !r->second_field_sent) {
        r->second_field_sent = true;
        workload_send(client, "HSET el:h%u g 1", c->round);
    } else if (c->round % 3 != 0 && !r->extension_sent) {
        c->action = ACTION_EXTEND;
        r->extension_sent = true;
        workload_send(client,
                      prng_chance(&client->prng, 300) ? "HPERSIST el:h%u FIELDS 1 f"
                                                      : "HEXPIRE el:h%u 3600 FIELDS 1 f",
                      c->round);
    } else if (c->round % 3 == 0 || is_crdt) {
        workload_send(client,
                      "EVAL \"if redis.call('HEXISTS',KEYS[1],'f') == 0 then return 0 end "
                      "return redis.call('HINCRBY',KEYS[1],'f',1)\" 1 el:h%u",
                      c->round);
    }
}

static void send_random_write(struct workload_client *client, struct element_clients *all,
                              struct element_client *c)
{
    if (client->run->world->time.now_ns >= all->round_ns && all->n_rounds < ROUNDS_MAX) {
        start_round(client, all);
        return;
    }
    const uint32_t recent = all->n_rounds < RECENT_ROUNDS ? all->n_rounds : RECENT_ROUNDS;
    const uint32_t age = (uint32_t)prng_below(&client->prng, recent);
    c->round = all->n_rounds - 1 - age;
    struct element_round *r = &all->rounds[c->round];
    if (r->n_items < ITEMS && prng_chance(&client->prng, 500))
        send_insert(client, c, r);
    else
        send_field_write(client, c, r, age * ROUND_MS > TTL_MS);
}

/* ---- final reads ---- */

static void send_final_read(struct workload_client *client, struct element_clients *all,
                            struct element_client *c)
{
    const uint64_t now_ns = client->run->world->time.now_ns;

    if (all->deadline_ns == 0) {
        if (workload_has_pending_requests(client->run)) return;
        all->check_ns = now_ns + 2 * TTL_MS * NS_PER_MS;
        all->deadline_ns = now_ns + CONVERGE_MS * NS_PER_MS;
    }
    if (now_ns < all->check_ns || c->n_checked == 2 * all->n_rounds) return;
    c->round = c->n_checked / 2;
    c->action = c->n_checked % 2 == 0 ? ACTION_CHECK_FIELD : ACTION_CHECK_LIST;
    workload_send(client,
                  c->action == ACTION_CHECK_FIELD ? "HEXISTS el:h%u f" : "LRANGE el:l%u 0 -1",
                  c->round);
}

static const char *field_failure(const struct element_round *r, struct bytes reply)
{
    const bool exists = bytes_start_with(reply, ":1");

    if (r->extension_outcome == OUTCOME_OK && !exists) return "an extended field is lost (ME1)";
    return r->extension_outcome == OUTCOME_FAILED && exists ? "a field has not expired (ME2)"
                                                            : NULL;
}

static const char *list_failure(struct element_round *r, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    uint32_t places[ITEMS] = {0};
    uint64_t order = 0;
    struct bytes text;
    int64_t n, item;

    check(reply_read_header(&in, '*', &n));
    for (uint32_t place = 1; reply_read_bulk(&in, &text); place++) {
        check(parse_i64(text, &item) && item >= 0 && item < ITEMS);
        if (places[item] != 0) return "a list has an element twice (ME3)";
        places[item] = place;
        if (r->items[item].is_acknowledged) order = order << 4 | (uint64_t)item;
    }
    for (uint32_t i = 0; i < r->n_items; i++) {
        const struct inserted_item *x = &r->items[i];

        if (!x->is_acknowledged) continue;
        if (places[i] == 0 || places[x->pivot] == 0) return "an inserted element is lost (ME3)";
        if ((places[i] > places[x->pivot]) != x->is_after)
            return "an element is on the wrong side of its pivot (ME3)";
    }
    if (r->order == 0) r->order = order;
    return r->order == order ? NULL : "a list has another order than elsewhere (ME3)";
}

/* The replicas may still be converging, so a wrong result fails the run only after `deadline_ns`.
 * Until then the key is read again. */
static void check_final_read(struct workload_client *client, struct element_client *c,
                             struct bytes reply)
{
    struct element_clients *all = client->run->state;
    struct world *w = client->run->world;
    struct element_round *r = &all->rounds[c->round];
    const char *failure = c->action == ACTION_CHECK_FIELD ? field_failure(r, reply)
                                                          : list_failure(r, reply);

    if (failure == NULL) {
        w->report.marks[MARK_ttls_extended] += r->extension_outcome == OUTCOME_OK;
        client->next_ns = 0;
        if (++c->n_checked == 2 * all->n_rounds)
            client->run->is_done = ++all->n_finished == WORKLOAD_CLIENTS;
    } else if (w->time.now_ns > all->deadline_ns) {
        world_fail(w, "at s%u, in round %u, %s", client->conn.target + 1, c->round, failure);
    }
}

/* ---- requests and replies ---- */

static void send_next_request(struct workload_client *client)
{
    struct element_clients *all = client->run->state;
    struct element_client *c = &all->list[client->index];
    const uint64_t now_ns = client->run->world->time.now_ns;

    c->action = ACTION_OTHER;
    c->queue = all->queue;
    if (!all->is_keyspace_created) {
        if (client->index == 0)
            workload_send(client, "KEYSPACE CREATE el MODE multi SHARDS 1 CONFLICT %s",
                          conflict_rule(client->run->world));
    } else if (all->n_rounds == 0) {
        start_round(client, all); /* Even if the keyspace was created only after the faults. */
    } else if (all->n_final_pops == FINAL_POPS) {
        send_final_read(client, all, c);
    } else if (client->index == CONSUMER) {
        c->action = ACTION_POP;
        client->may_block = true;
        workload_send(client, "BLPOP el:q%u 0", all->queue);
    } else if (all->unfilled_queue <= all->queue && now_ns >= all->push_ns) {
        c->action = ACTION_PUSH;
        all->push_ns = now_ns + ROUND_MS * NS_PER_MS;
        workload_send(client, "RPUSH el:q%u x", all->queue);
    } else if (!client->run->is_finishing) {
        send_random_write(client, all, c);
    }
}

/* A pop that failed may have removed the element, so the consumer always moves to a new queue. */
static void on_pop_ended(struct workload_client *client, enum op_outcome outcome)
{
    struct element_clients *all = client->run->state;

    client->may_block = false;
    all->queue++;
    all->push_ns = client->run->world->time.now_ns + ROUND_MS * NS_PER_MS;
    all->n_final_pops += outcome == OUTCOME_OK && client->run->is_finishing;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct element_clients *all = client->run->state;
    struct element_client *c = &all->list[client->index];
    struct element_round *r = &all->rounds[c->round];
    int64_t length;

    all->is_keyspace_created |= outcome == OUTCOME_OK;
    switch (c->action) {
    case ACTION_OTHER: break;
    case ACTION_EXTEND:
        r->extension_outcome = bytes_start_with(reply, "*1\r\n:-2") ? OUTCOME_FAILED : outcome;
        break;
    case ACTION_INSERT:
        r->items[c->item].is_acknowledged = reply_read_int(reply, &length) && length > 0;
        break;
    case ACTION_PUSH:
        if (outcome == OUTCOME_OK && c->queue == all->queue) all->unfilled_queue = c->queue + 1;
        break;
    case ACTION_POP: on_pop_ended(client, outcome); break;
    case ACTION_CHECK_FIELD:
    case ACTION_CHECK_LIST:
        if (outcome == OUTCOME_OK) check_final_read(client, c, reply);
        break;
    }
}

static void count_state_transfers(struct workload_run *run, const struct machine *m)
{
    const struct server *s = m->process->server;
    const struct meta_shard *record = meta_shard_for_key(&s->meta, 0, BYTES_OF("el:filler"));
    const struct group_state *gs = record != NULL ? server_group_state_find(s, record->group)
                                                  : NULL;
    const struct site *site = gs != NULL && gs->shard != NULL ? gs->shard->site : NULL;

    run->world->report.marks[MARK_state_transfers] += site != NULL && site->ready &&
                                                      site->is_switching_store;
}

const struct workload workload_multi_elements = {
    .state_bytes = sizeof(struct element_clients),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = count_state_transfers,
    .feature_level = META_FEATURE_MULTI_ELEMENTS,
    .pause_ms_max = 100,
    .timeout_message = "a client in BLPOP is not woken (ME4), or a key cannot be read",
};
