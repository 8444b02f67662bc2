/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the MODE paxos commands that take no key argument. Clients
 * create and delete keys in database 1, and list, count and flush them. No key is created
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
#include "sim/workloads/workload.h"

enum { KEYS_MAX = 4000, LIVE_MAX = 12 };

enum action { SELECTS = 1, SETS, DELETES, FLUSHES, LISTS, SCANS, COUNTS, PICKS, WAITS };

/* What the clients know about one key. `present_at` is when a reply showed that the key
 * exists, and `deleted_at` is when a reply confirmed the deletion. Both are values of the
 * logical clock `listers.step`, or 0 if there was no such reply. */
struct key {
    uint64_t present_at, deleted_at;
    bool may_be_deleted, refused;
    char name[24]; /* The key's name: a hash tag in braces, followed by a number. */
};

struct lister {
    enum action action;
    uint32_t key;
    uint64_t asked_at;
    /* Number of the connection on which the client has sent SELECT 1. */
    uint32_t selected_on;
    /* The client may send WAIT next, because its previous command was a SET that may have
     * been applied. */
    bool may_wait;
};

struct listers {
    struct lister list[WORKLOAD_CLIENTS];
    struct key keys[KEYS_MAX];
    uint32_t n_keys;
    uint64_t step;    /* A counter that orders the requests and replies of all clients. */
    uint32_t flushes; /* Number of FLUSHDB commands that may still be running. */
    bool created;
};

/* ---- requests ---- */

/* Returns how many keys are known to exist. Stores the index of the oldest such key in
 * `oldest`. */
static uint32_t count_live(const struct listers *all, uint32_t *oldest)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < all->n_keys; i++)
        if (all->keys[i].present_at != 0 && all->keys[i].deleted_at == 0 && n++ == 0) *oldest = i;
    return n;
}

static enum action draw(struct workload_client *m, struct listers *all, struct lister *l)
{
    static const enum action actions[] = {SETS, SETS, SETS, LISTS, LISTS, SCANS, COUNTS, PICKS};
    const enum action action = actions[prng_below(&m->prng, sizeof actions / sizeof *actions)];

    if (l->selected_on != m->caller.conns) return SELECTS;
    if (m->run->ends) return LISTS;
    if (l->may_wait && prng_chance(&m->prng, 300)) return WAITS;
    if (prng_chance(&m->prng, 1)) return FLUSHES;
    if (action != SETS) return action;
    if (count_live(all, &l->key) >= LIVE_MAX) return DELETES;
    return all->n_keys < KEYS_MAX ? SETS : LISTS;
}

/* Names a new key and returns the key's index. Most keys of one client get the same hash
 * tag, and so the same hash slot. The client's server then becomes the Paxos owner of
 * that slot. During a partition, that server logs writes that no other server receives,
 * which is the case to test. */
static uint32_t key_new(struct workload_client *m, struct listers *all)
{
    const uint32_t number = all->n_keys++;
    struct key *k = &all->keys[number];

    snprintf(k->name, sizeof k->name, "{%u}%u", prng_chance(&m->prng, 750) ? m->number : number,
             number);
    k->may_be_deleted = all->flushes > 0;
    return number;
}

static void ask(struct workload_client *m)
{
    struct listers *all = m->run->state;
    struct lister *l = &all->list[m->number];

    if (!all->created) {
        if (m->number == 0) workload_send(m, "KEYSPACE CREATE p MODE paxos DATABASE 1");
        return;
    }
    l->action = draw(m, all, l);
    l->asked_at = ++all->step;
    switch (l->action) {
    case SELECTS: workload_send(m, "SELECT 1"); break;
    case SETS:
        l->key = key_new(m, all);
        workload_send(m, "SET %s x", all->keys[l->key].name);
        break;
    case DELETES:
        all->keys[l->key].may_be_deleted = true;
        workload_send(m, "DEL %s", all->keys[l->key].name);
        break;
    case FLUSHES:
        all->flushes++;
        for (uint32_t i = 0; i < all->n_keys; i++)
            all->keys[i].may_be_deleted = true;
        workload_send(m, "FLUSHDB");
        break;
    case LISTS: workload_send(m, "KEYS *"); break;
    case SCANS: workload_send(m, "SCAN 0 COUNT %u", KEYS_MAX); break;
    case COUNTS: workload_send(m, "DBSIZE"); break;
    case PICKS: workload_send(m, "RANDOMKEY"); break;
    case WAITS: workload_send(m, "WAIT 2 100"); break;
    }
}

/* ---- checks ---- */

static bool must_show(const struct key *k, const struct lister *l)
{
    return k->present_at != 0 && k->present_at < l->asked_at && !k->may_be_deleted;
}

static bool may_show(const struct key *k, const struct lister *l)
{
    return !k->refused && (k->deleted_at == 0 || k->deleted_at > l->asked_at);
}

/* Parses one key name from a reply, and returns the key's index in `listers.keys`. Fails
 * the run if the key should no longer exist. */
static uint32_t check_shown(struct workload_client *m, struct cursor *in)
{
    struct listers *all = m->run->state;
    struct bytes name;
    int64_t n;

    check(reply_read_bulk(in, &name));
    const uint8_t *digits = (const uint8_t *)memchr(name.at, '}', name.len) + 1;
    name = (struct bytes){digits, name.len - (size_t)(digits - name.at)};
    check(parse_i64(name, &n) && n < all->n_keys);
    if (!may_show(&all->keys[n], &all->list[m->number]))
        world_fail(m->run->world, "client %u got key %d, which was deleted (KL2)", m->number,
                   (int)n);
    if (all->keys[n].present_at == 0) all->keys[n].present_at = all->step;
    return (uint32_t)n;
}

static void check_list(struct workload_client *m, struct bytes reply)
{
    const struct listers *all = m->run->state;
    const struct lister *l = &all->list[m->number];
    struct cursor in = cursor_of(reply);
    bool shown[KEYS_MAX] = {false};
    struct bytes cursor;
    int64_t n;

    if (l->action == SCANS) check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &cursor));
    check(reply_read_header(&in, '*', &n));
    while (n-- > 0)
        shown[check_shown(m, &in)] = true;
    for (uint32_t i = 0; i < all->n_keys; i++)
        if (!shown[i] && must_show(&all->keys[i], l))
            world_fail(m->run->world, "client %u got a list without key %u (KL1)", m->number, i);
    m->run->world->report.marks[MARK_listed]++;
}

static void check_count(struct workload_client *m, int64_t n)
{
    const struct listers *all = m->run->state;
    int64_t least = 0, most = 0;

    for (uint32_t i = 0; i < all->n_keys; i++) {
        least += must_show(&all->keys[i], &all->list[m->number]);
        most += may_show(&all->keys[i], &all->list[m->number]);
    }
    if (n < least || n > most)
        world_fail(m->run->world, "client %u counted %d keys, not %d to %d (KL1, KL2)", m->number,
                   (int)n, (int)least, (int)most);
}

/* Checks that the `n` replicas that WAIT reported, plus the writing server, really have
 * the key (rule KL3 in the file header). A server that is down counts as having the key,
 * because that server may have crashed after confirming the write. */
static void check_wait(struct workload_client *m, uint32_t key, int64_t n)
{
    const struct listers *all = m->run->state;
    struct world *w = m->run->world;
    const struct bytes name = bytes_of_str(all->keys[key].name);
    const struct meta_shard *shard = NULL;
    int64_t holders = 0;
    struct item item;

    if (n == 0 || all->keys[key].may_be_deleted) return;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *process = w->machines[i].process;
        const struct server *s = process == NULL ? NULL : process->server;
        if (s != NULL) shard = meta_shard_for_key(&s->meta, 1, name);
        if (s == NULL || shard == NULL) {
            holders++;
            continue;
        }
        struct shard *replica = world_replica(&w->machines[i], shard->group);
        holders += replica != NULL && (!shard_is_ready_leader(replica) ||
                                       store_find(shard_store(replica), name, &item));
    }
    if (holders <= n)
        world_fail(w, "client %u got %d from WAIT, but only %d servers have key %u (KL3)",
                   m->number, (int)n, (int)holders, key);
}

static void note_flushed(struct listers *all, const struct lister *l)
{
    for (struct key *k = all->keys; k < all->keys + all->n_keys; k++)
        if (k->present_at != 0 && k->present_at < l->asked_at && k->deleted_at == 0)
            k->deleted_at = all->step;
}

static void check_reply(struct workload_client *m, struct bytes reply)
{
    struct listers *all = m->run->state;
    struct lister *l = &all->list[m->number];
    struct key *k = &all->keys[l->key];
    struct cursor in = cursor_of(reply);
    int64_t n = 0;

    if (l->action == COUNTS || l->action == WAITS) check(reply_read_int(reply, &n));
    switch (l->action) {
    case SELECTS: l->selected_on = m->caller.conns; break;
    case SETS: k->present_at = all->step; break;
    case DELETES: k->deleted_at = all->step; break;
    case FLUSHES: note_flushed(all, l); break;
    case LISTS:
    case SCANS: check_list(m, reply); break;
    case COUNTS: check_count(m, n); break;
    case WAITS: check_wait(m, l->key, n); break;
    case PICKS:
        if (reply_begins(reply, "$-1"))
            check_count(m, 0);
        else
            (void)check_shown(m, &in);
        break;
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct listers *all = m->run->state;
    struct lister *l = &all->list[m->number];

    if (!all->created) {
        all->created = fate == FATE_DONE;
        return;
    }
    all->step++;
    l->may_wait = l->action == SETS && fate != FATE_REFUSED;
    if (l->action == SETS) all->keys[l->key].refused = fate == FATE_REFUSED;
    if (l->action == FLUSHES && fate != FATE_OPEN) all->flushes--;
    if (fate != FATE_DONE) return;
    check_reply(m, reply);
    if (m->run->ends && l->action == LISTS) m->run->done = true;
}

const struct workload workload_key_lists = {
    .state_bytes = sizeof(struct listers),
    .ask = ask,
    .told = told,
    .pause_ms = 150,
    .stuck = "KEYS fails although all faults have ended",
};
