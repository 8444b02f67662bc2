/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the MODE paxos commands that take no key argument. Clients
 * create and delete keys in a database, and list, count and flush them. No key is created
 * twice, so a key only moves from absent to present to deleted.
 *
 *    KL1  KEYS, SCAN and DBSIZE include every key that was acknowledged or listed before
 *         the command began, unless a DEL or FLUSHDB may have removed the key.
 *    KL2  No reply includes a key whose DEL or FLUSHDB was acknowledged before the
 *         command began.
 *    KL3  WAIT after SET counts only servers that have the key. */
#include <stdio.h>

#include "base/text.h"
#include "context/context.h"
#include "resp/reply.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum { KEYS_MAX = 4000, LIVE_KEYS_MAX = 12 };

enum lister_action {
    SEND_SELECT = 1,
    SEND_SET,
    SEND_DEL,
    SEND_FLUSHDB,
    SEND_KEYS,
    SEND_SCAN,
    SEND_DBSIZE,
    SEND_RANDOMKEY,
    SEND_WAIT
};

/* What the clients know about one key. `present_at` is when a reply showed that the key exists, and
 * `deleted_at` is when a reply confirmed the deletion. Both are values of `listers.logical_time`,
 * or 0 if there was no such reply. */
struct listed_key {
    uint64_t present_at, deleted_at;
    bool may_be_deleted, set_failed;
    char name[24]; /* The key's name: a hash tag in braces, followed by a number. */
};

struct lister {
    enum lister_action action;
    uint32_t key;
    uint64_t sent_at;
    /* Number of the connection on which the client has sent SELECT. */
    uint32_t selected_on_conn;
    /* The client may send WAIT next, because its previous command was a SET that may have
     * been applied. */
    bool may_wait;
};

struct listers {
    struct lister list[WORKLOAD_CLIENTS];
    struct listed_key keys[KEYS_MAX];
    uint32_t n_keys;
    uint64_t logical_time;      /* A counter that orders the requests and replies of all clients. */
    uint32_t n_pending_flushes; /* Number of FLUSHDB commands that may still be running. */
    bool is_keyspace_created;
};

/* ---- requests ---- */

/* Returns how many keys are known to exist. Stores the index of the oldest such key in
 * `oldest`. */
static uint32_t count_live_keys(const struct listers *all, uint32_t *oldest)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < all->n_keys; i++)
        if (all->keys[i].present_at != 0 && all->keys[i].deleted_at == 0 && n++ == 0) *oldest = i;
    return n;
}

static enum lister_action draw_action(struct workload_client *client, struct listers *all,
                                      struct lister *l)
{
    static const enum lister_action actions[] = {SEND_SET,  SEND_SET,  SEND_SET,    SEND_KEYS,
                                                 SEND_KEYS, SEND_SCAN, SEND_DBSIZE, SEND_RANDOMKEY};
    const enum lister_action action =
        actions[prng_below(&client->prng, sizeof actions / sizeof *actions)];

    if (l->selected_on_conn != client->conn.n_conns) return SEND_SELECT;
    if (client->run->is_finishing) return SEND_KEYS;
    if (l->may_wait && prng_chance(&client->prng, 300)) return SEND_WAIT;
    if (prng_chance(&client->prng, 1)) return SEND_FLUSHDB;
    if (action != SEND_SET) return action;
    if (count_live_keys(all, &l->key) >= LIVE_KEYS_MAX) return SEND_DEL;
    return all->n_keys < KEYS_MAX ? SEND_SET : SEND_KEYS;
}

/* Names a new key and returns the key's index. Most keys of one client get the same hash
 * tag, and so the same hash slot. The client's server then becomes the Paxos owner of
 * that slot. During a partition, that server logs writes that no other server receives,
 * which is the case to test. */
static uint32_t add_key(struct workload_client *client, struct listers *all)
{
    const uint32_t number = all->n_keys++;
    struct listed_key *k = &all->keys[number];

    snprintf(k->name, sizeof k->name, "{%u}%u",
             prng_chance(&client->prng, 750) ? client->index : number, number);
    k->may_be_deleted = all->n_pending_flushes > 0;
    return number;
}

static void send_next_request(struct workload_client *client)
{
    struct listers *all = client->run->state;
    struct lister *l = &all->list[client->index];

    if (!all->is_keyspace_created) {
        if (client->index == 0)
            workload_send(client, "KEYSPACE CREATE p MODE paxos DATABASE %u",
                          client->run->first_database);
        return;
    }
    l->action = draw_action(client, all, l);
    l->sent_at = ++all->logical_time;
    switch (l->action) {
    case SEND_SELECT: workload_send(client, "SELECT %u", client->run->first_database); break;
    case SEND_SET:
        l->key = add_key(client, all);
        workload_send(client, "SET %s x", all->keys[l->key].name);
        break;
    case SEND_DEL:
        all->keys[l->key].may_be_deleted = true;
        workload_send(client, "DEL %s", all->keys[l->key].name);
        break;
    case SEND_FLUSHDB:
        all->n_pending_flushes++;
        for (uint32_t i = 0; i < all->n_keys; i++)
            all->keys[i].may_be_deleted = true;
        workload_send(client, "FLUSHDB");
        break;
    case SEND_KEYS: workload_send(client, "KEYS *"); break;
    case SEND_SCAN: workload_send(client, "SCAN 0 COUNT %u", KEYS_MAX); break;
    case SEND_DBSIZE: workload_send(client, "DBSIZE"); break;
    case SEND_RANDOMKEY: workload_send(client, "RANDOMKEY"); break;
    case SEND_WAIT: workload_send(client, "WAIT 2 100"); break;
    }
}

/* ---- checks ---- */

static bool must_be_listed(const struct listed_key *k, const struct lister *l)
{
    return k->present_at != 0 && k->present_at < l->sent_at && !k->may_be_deleted;
}

static bool may_be_listed(const struct listed_key *k, const struct lister *l)
{
    return !k->set_failed && (k->deleted_at == 0 || k->deleted_at > l->sent_at);
}

/* Parses one key name from a reply, and returns the key's index in `listers.keys`. Fails
 * the run if the key should no longer exist. */
static uint32_t check_listed_key(struct workload_client *client, struct cursor *in)
{
    struct listers *all = client->run->state;
    struct bytes name;
    int64_t n;

    check(reply_read_bulk(in, &name));
    const uint8_t *digits = (const uint8_t *)memchr(name.at, '}', name.len) + 1;
    name = (struct bytes){digits, name.len - (size_t)(digits - name.at)};
    check(parse_i64(name, &n) && n < all->n_keys);
    if (!may_be_listed(&all->keys[n], &all->list[client->index]))
        world_fail(client->run->world, "client %u got key %d, which was deleted (KL2)",
                   client->index, (int)n);
    if (all->keys[n].present_at == 0) all->keys[n].present_at = all->logical_time;
    return (uint32_t)n;
}

static void check_key_list(struct workload_client *client, struct bytes reply)
{
    const struct listers *all = client->run->state;
    const struct lister *l = &all->list[client->index];
    struct cursor in = cursor_of(reply);
    bool shown[KEYS_MAX] = {false};
    struct bytes cursor;
    int64_t n;

    if (l->action == SEND_SCAN)
        check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &cursor));
    check(reply_read_header(&in, '*', &n));
    while (n-- > 0)
        shown[check_listed_key(client, &in)] = true;
    for (uint32_t i = 0; i < all->n_keys; i++)
        if (!shown[i] && must_be_listed(&all->keys[i], l))
            world_fail(client->run->world, "client %u got a list without key %u (KL1)",
                       client->index, i);
    client->run->world->report.marks[MARK_key_listings]++;
}

static void check_key_count(struct workload_client *client, int64_t n)
{
    const struct listers *all = client->run->state;
    int64_t n_min = 0, n_max = 0;

    for (uint32_t i = 0; i < all->n_keys; i++) {
        n_min += must_be_listed(&all->keys[i], &all->list[client->index]);
        n_max += may_be_listed(&all->keys[i], &all->list[client->index]);
    }
    if (n < n_min || n > n_max)
        world_fail(client->run->world, "client %u counted %d keys, not %d to %d (KL1, KL2)",
                   client->index, (int)n, (int)n_min, (int)n_max);
}

/* Checks that the `n` replicas that WAIT reported, plus the writing server, really have
 * the key (rule KL3 in the file header). A server that is down counts as having the key,
 * because that server may have crashed after confirming the write. */
static void check_wait_reply(struct workload_client *client, uint32_t key, int64_t n)
{
    const struct listers *all = client->run->state;
    struct world *w = client->run->world;
    const struct bytes name = bytes_of_str(all->keys[key].name);
    const struct meta_shard *shard = NULL;
    int64_t holders = 0;
    struct item item;

    if (n == 0 || all->keys[key].may_be_deleted) return;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *process = w->machines[i].process;
        const struct server *s = process == NULL ? NULL : process->server;
        if (s != NULL)
            shard = meta_shard_for_key(&s->meta, (uint8_t)client->run->first_database, name);
        if (EXEMPT(wait_counts_stopped_server, s == NULL || shard == NULL)) {
            holders++;
            continue;
        }
        struct shard *replica = machine_find_replica(&w->machines[i], shard->group);
        holders += replica != NULL && (!shard_is_ready_leader(replica) ||
                                       store_find(shard_store(replica), name, &item));
    }
    if (holders <= n)
        world_fail(w, "client %u got %d from WAIT, but only %d servers have key %u (KL3)",
                   client->index, (int)n, (int)holders, key);
}

static void record_flushdb(struct listers *all, const struct lister *l)
{
    for (struct listed_key *k = all->keys; k < all->keys + all->n_keys; k++)
        if (k->present_at != 0 && k->present_at < l->sent_at && k->deleted_at == 0)
            k->deleted_at = all->logical_time;
}

static void check_reply(struct workload_client *client, struct bytes reply)
{
    struct listers *all = client->run->state;
    struct lister *l = &all->list[client->index];
    struct listed_key *k = &all->keys[l->key];
    struct cursor in = cursor_of(reply);
    int64_t n = 0;

    if (l->action == SEND_DBSIZE || l->action == SEND_WAIT) check(reply_read_int(reply, &n));
    switch (l->action) {
    case SEND_SELECT: l->selected_on_conn = client->conn.n_conns; break;
    case SEND_SET: k->present_at = all->logical_time; break;
    case SEND_DEL: k->deleted_at = all->logical_time; break;
    case SEND_FLUSHDB: record_flushdb(all, l); break;
    case SEND_KEYS:
    case SEND_SCAN: check_key_list(client, reply); break;
    case SEND_DBSIZE: check_key_count(client, n); break;
    case SEND_WAIT: check_wait_reply(client, l->key, n); break;
    case SEND_RANDOMKEY:
        if (bytes_start_with(reply, "$-1"))
            check_key_count(client, 0);
        else
            (void)check_listed_key(client, &in);
        break;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct listers *all = client->run->state;
    struct lister *l = &all->list[client->index];

    if (!all->is_keyspace_created) {
        all->is_keyspace_created = outcome == OUTCOME_OK;
        return;
    }
    all->logical_time++;
    l->may_wait = l->action == SEND_SET && outcome != OUTCOME_FAILED;
    if (l->action == SEND_SET) all->keys[l->key].set_failed = outcome == OUTCOME_FAILED;
    if (l->action == SEND_FLUSHDB && outcome != OUTCOME_UNKNOWN) all->n_pending_flushes--;
    if (outcome != OUTCOME_OK) return;
    check_reply(client, reply);
    if (client->run->is_finishing && l->action == SEND_KEYS) client->run->is_done = true;
}

const struct workload workload_key_lists = {
    .state_bytes = sizeof(struct listers),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .n_databases = 1,
    .pause_ms_max = 150,
    .timeout_message = "KEYS fails although all faults have ended",
};
