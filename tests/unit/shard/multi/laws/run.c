/* SPDX-License-Identifier: Apache-2.0 */
/* Implements run.h with the replicas of shard_world.h. */
#include "shard/multi/laws/run.h"

#include <stdio.h>

#include "meta/meta.h"
#include "shard/multi/conflict_log.h"
#include "shard/multi/laws/observe.h"
#include "shard/multi/site.h"
#include "sim/exemption.h"

enum { ROUND_MS = 250, DELIVERY_ROUNDS = 4, CLEANUP_ROUNDS = 24, ORDERS_MAX = 400 };

struct batch {
    struct history *histories;
    uint32_t n;
    struct shard_world *world;
    uint64_t n_conflicts[REPLICAS_MAX + 1];
    bool missed_conflicts; /* A replica recorded more conflicts in one round than it keeps. */
    bool ignores_conflicts;
};

struct key_names {
    char text[N_KEYS][24];
    const char *at[N_KEYS];
};

static void name_keys(struct key_names *names, uint32_t number)
{
    for (uint32_t i = 0; i < N_KEYS; i++) {
        (void)snprintf(names->text[i], sizeof names->text[i], "%c%u", "kj"[i], number);
        names->at[i] = names->text[i];
    }
}

static struct shard_world *new_world(uint32_t n_replicas, const struct history *h, uint32_t level)
{
    static struct policy policy;
    static struct meta meta;

    policy = policy_default(MODE_MULTI);
    policy.conflict = h->rule;
    policy.has_whole_documents = family_has_whole_documents(h->family);
    if (h->rule == CONFLICT_MERGE) policy.script = BYTES_OF("return values[1]");
    struct shard_world *w = shards_new_leaderless(n_replicas, &policy);
    meta.cluster.feature_level = level;
    for (uint32_t id = 1; id <= n_replicas && level != 0; id++)
        w->replicas[id].shard->config.meta = &meta;
    return w;
}

static void skip_time(struct shard_world *w, int64_t ms)
{
    w->now.ns += (uint64_t)ms * NS_PER_MS;
    w->wall.ms += ms;
    shards_run(w, 1);
}

static void skip_to(struct shard_world *w, int time_s)
{
    skip_time(w, (EPOCH_S + time_s) * INT64_C(1000) - w->wall.ms);
}

static void run_lines(struct client c, const struct key_names *names, const char *lines)
{
    while (*lines != 0) {
        const size_t len = strcspn(lines, ";");
        const char *line = intern((struct bytes){(const uint8_t *)lines, len});

        if (client_call(c, names->at, line)->type == '-') fail_msg("%s failed", line);
        lines += len + strspn(lines + len, "; ");
    }
}

static void create_keys(struct client c, const struct key_names *names, const struct history *h)
{
    run_lines(c, names, h->start);
    if (h->n_keys > 1) run_lines(c, names, h->family->other_key);
}

/* ---- the serial reference ---- */

struct orders {
    uint8_t steps[ORDERS_MAX][STEPS_MAX];
    uint32_t n;
};

/* NOLINTNEXTLINE(misc-no-recursion) */
static void list_orders(const struct history *h, uint8_t *order, uint32_t done, struct orders *out)
{
    if (steps_count(done) == h->n_steps) {
        check(out->n < ORDERS_MAX);
        memcpy(out->steps[out->n++], order, STEPS_MAX);
    }
    for (uint32_t i = 1; i < h->n_steps; i++) {
        if ((done >> i & 1) != 0 || (h->steps[i].seen & ~done) != 0) continue;
        order[steps_count(done)] = (uint8_t)i;
        list_orders(h, order, done | 1U << i, out);
    }
}

static void add_serial_result(struct client c, const char *key, struct key_history *k)
{
    struct state result;

    observe_key(c, key, &result);
    for (uint32_t i = 0; i < k->n_serial; i++)
        if (state_equal(&k->serial[i], &result)) return;
    check(k->n_serial < RESULTS_MAX);
    k->serial[k->n_serial++] = result;
}

/* Runs the part of an order that comes before the wait, or the part after it. */
static void run_order(struct client c, struct history *h, const uint8_t *order, uint32_t number,
                      bool is_after_wait)
{
    struct key_names names;
    bool is_late = false;

    name_keys(&names, number);
    if (!is_after_wait) create_keys(c, &names, h);
    for (uint32_t i = 1; i < h->n_steps; i++) {
        is_late |= h->steps[order[i]].is_late;
        if (is_late == is_after_wait) (void)client_call(c, names.at, h->steps[order[i]].line);
    }
    for (uint32_t i = 0; i < h->n_keys && is_late == is_after_wait; i++)
        add_serial_result(c, names.at[i], &h->keys[i]);
}

static void run_serially(struct history *histories, uint32_t n)
{
    static struct orders orders;
    const struct client c = {new_world(1, histories, 0), 1};
    const int n_parts = strchr(histories->schedule, '~') != NULL ? 2 : 1;
    uint8_t order[STEPS_MAX] = {0};

    orders.n = 0;
    list_orders(histories, order, START_STEP, &orders);
    for (int part = 0; part < n_parts; part++) {
        if (part == 1) skip_to(c.world, TTL_START_S + TTL_UNIT_S);
        for (uint32_t i = 0; i < n * orders.n; i++) {
            run_order(c, &histories[i / orders.n], orders.steps[i % orders.n], i, part == 1);
            if (i % 32 == 31) shards_run_until_idle(c.world);
        }
    }
    shards_free(c.world);
}

/* ---- the concurrent run ---- */

static void add_reported(struct key_history *k, struct reported r)
{
    for (const struct reported *old = k->reported; old < k->reported + k->n_reported; old++)
        if (old->text == r.text && old->path == r.path && old->winner == r.winner &&
            old->replica == r.replica && old->is_winner == r.is_winner)
            return;
    check(k->n_reported < REPORTED_MAX);
    k->reported[k->n_reported++] = r;
}

/* Decodes the values of the record that the replica sends for CONFLICTS. */
static void add_record(struct key_history *k, struct bytes record)
{
    struct cursor in = {record.at + 1, record.at + record.len};
    struct reported r = {.is_winner = true};
    struct bytes text;
    uint8_t is_delete;

    check(get_blob(&in, &text));
    text = conflict_take_path(&in);
    r.path = intern(text.len > 0 ? text : BYTES_OF(""));
    for (; get_u32(&in, &r.replica) && get_u8(&in, &is_delete) && get_blob(&in, &text);
         r.is_winner = false) {
        if (text.len >= 4 && memcmp(text.at, "HYLL", 4) == 0) text = BYTES_OF("hll");
        r.text = is_delete ? NULL : intern(text);
        if (r.is_winner) r.winner = r.text;
        add_reported(k, r);
    }
}

static void collect_conflicts(struct batch *b, uint32_t id)
{
    const struct shard *s = b->world->replicas[id].shard;
    const uint64_t n_new = shard_conflict_count(s) - b->n_conflicts[id];
    const struct viewer viewer = {.level = SEES_VALUES};
    struct shard_conflict conflict;

    b->n_conflicts[id] += n_new;
    b->missed_conflicts |= n_new > SITE_CONFLICTS_MAX;
    for (uint32_t i = 0; i < n_new && shard_conflict_at(s, i, &conflict); i++) {
        const char *key = intern(private_names_for(conflict.key, viewer));
        struct key_history *k = &b->histories[strtol(key + 1, NULL, 10)].keys[key[0] == 'j'];

        k->conflicts = intern_format("%s %s", k->conflicts != NULL ? k->conflicts : "",
                                     intern(private_values_for(conflict.path, viewer)));
        add_record(
            k, buf_bytes(&s->site->conflicts.ring[(b->n_conflicts[id] - 1 - i) % SITE_CONFLICTS_MAX]
                              .encoded));
    }
}

static void run_rounds(struct batch *b, uint32_t n_rounds, bool cleans_up)
{
    struct shard_world *w = b->world;

    while (n_rounds-- > 0) {
        skip_time(w, ROUND_MS);
        for (uint32_t id = 1; id <= w->n_replicas; id++) {
            if (cleans_up) (void)shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
            if (!b->ignores_conflicts) collect_conflicts(b, id);
        }
    }
}

static void set_partitioned(struct shard_world *w, bool is_partitioned)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        shards_isolate(w, id, is_partitioned);
}

static void deliver_all(struct batch *b)
{
    set_partitioned(b->world, false);
    run_rounds(b, DELIVERY_ROUNDS, false);
}

static bool have_same_writes(const struct shard *x, const struct shard *y)
{
    const struct version_vector *a = causal_logged_vector(x->site->causal);
    const struct version_vector *b = causal_logged_vector(y->site->causal);

    return version_vector_covers(a, b) && version_vector_covers(b, a);
}

/* Connects only the two replicas of the link, until neither has anything more to send. */
static void deliver_over(struct batch *b, char link)
{
    enum { ROUNDS_MAX = 100 };
    struct shard_world *w = b->world;
    const uint32_t x = link_end(link, 0), y = link_end(link, 1);

    set_partitioned(w, true);
    w->link_down[x][y] = w->link_down[y][x] = false;
    for (uint32_t n = 0, n_idle = 0; n_idle < 2; n++) {
        assert_true(n < ROUNDS_MAX);
        run_rounds(b, 1, false);
        n_idle = have_same_writes(w->replicas[x].shard, w->replicas[y].shard) ? n_idle + 1 : 0;
    }
}

static bool is_refusal(const struct answer *a)
{
    /* A JSON command has found no value to change. */
    if (a->type == '$')
        return bytes_equal(a->text, BYTES_OF("[]")) || bytes_equal(a->text, BYTES_OF("[null]"));
    if (a->type == '*' && a->n == 0) return true;
    if (a->type == '*' && a->n == 1) a++;
    return a->type == '_' || (a->type == ':' && (a->text.at[0] == '0' || a->text.at[0] == '-'));
}

static void run_step(struct batch *b, uint32_t number, uint32_t i)
{
    struct history *h = &b->histories[number];
    struct step *step = &h->steps[i];
    const struct client c = {b->world, step->replica};
    struct key_names names;

    name_keys(&names, number);
    for (struct key_history *k = h->keys; k < h->keys + h->n_keys; k++) {
        if (i == 0)
            k->before[0].n = 0;
        else if (step->seen == START_STEP && !step->is_late)
            k->before[i] = k->after[0];
        else
            observe_key(c, names.at[k->index], &k->before[i]);
    }
    if (i == 0) {
        create_keys(c, &names, h);
    } else {
        const struct answer *a = client_call(c, names.at, step->line);
        step->did_nothing = a->type == '-' || ((step->sample->flags & IF) != 0 && is_refusal(a));
    }
    for (struct key_history *k = h->keys; k < h->keys + h->n_keys; k++) {
        observe_key(c, names.at[k->index], &k->after[i]);
        step->did_nothing &= state_equal(&k->before[i], &k->after[i]);
    }
}

static void run_step_of_all(struct batch *b, uint32_t i)
{
    for (uint32_t number = 0; number < b->n; number++)
        run_step(b, number, i);
    skip_time(b->world, 20);
}

/* Reads every key at every replica into the state at `offset` in struct key_history. */
static void observe_all(struct batch *b, size_t offset)
{
    struct key_names names;

    for (uint32_t number = 0; number < b->n; number++) {
        struct history *h = &b->histories[number];

        name_keys(&names, number);
        for (struct key_history *k = h->keys; k < h->keys + h->n_keys; k++) {
            struct state *first = (struct state *)(void *)((char *)k + offset);

            observe_key((struct client){b->world, 1}, names.at[k->index], first);
            for (uint32_t id = 2; id <= b->world->n_replicas && !k->has_diverged; id++) {
                observe_key((struct client){b->world, id}, names.at[k->index], &k->other_replica);
                k->has_diverged = !state_equal(first, &k->other_replica);
            }
        }
    }
}

/* Copies the state without the array elements whose survival depends on the order of delivery. */
static void omit_shared_elements(const struct key_history *k, const struct state *s,
                                 struct state *out)
{
    out->n = 0;
    FOR_FACTS (f, s) {
        bool is_shared = false;

        FOR_FACTS (outer, s)
            is_shared |= (outer == f || place_is_inside(f->place, outer->place)) &&
                         steps_sharing_removed_element(k, outer->place) != 0;
        if (is_shared) continue;
        if (f->place.kind != PLACE_ORDER) {
            out->facts[out->n++] = *f;
            continue;
        }
        const char *order = "";
        for (const char *at = f->value; *at != 0; at += strspn(at, " ")) {
            const char *name = intern_format("%.*s", (int)strcspn(at, " "), at);

            if (steps_sharing_removed_element(k, (struct place){PLACE_ELEMENT, name}) == 0)
                order = intern_format("%s %s", order, name);
            at += strlen(name);
        }
        if (*order != 0) out->facts[out->n++] = (struct fact){f->place, order};
    }
}

static bool differ_only_in_shared_elements(const struct key_history *k, const struct state *a,
                                           const struct state *b)
{
    struct state x, y;

    omit_shared_elements(k, a, &x);
    omit_shared_elements(k, b, &y);
    return state_equal(&x, &y);
}

/* Compares every key at the replica `id` with the state at `offset` in struct key_history, and with
 * the replica `peer`, which has the same writes. */
static void compare_all(struct batch *b, uint32_t id, uint32_t peer, size_t offset,
                        const char *order)
{
    struct key_names names;
    struct state at_peer;

    for (uint32_t number = 0; number < b->n; number++) {
        struct history *h = &b->histories[number];

        name_keys(&names, number);
        for (struct key_history *k = h->keys; k < h->keys + h->n_keys; k++) {
            const struct state *expected = (const void *)((char *)k + offset);

            if (k->has_diverged) continue;
            observe_key((struct client){b->world, id}, names.at[k->index], &k->other_replica);
            if (state_equal(expected, &k->other_replica)) continue;
            observe_key((struct client){b->world, peer}, names.at[k->index], &at_peer);
            k->has_diverged = !EXEMPT(
                shared_element_removed,
                state_equal(&at_peer, &k->other_replica) &&
                    differ_only_in_shared_elements(k, expected, &k->other_replica));
            if (k->has_diverged) k->other_order = order;
        }
    }
}

static void run_events(struct batch *b)
{
    uint32_t i = 0;

    run_step_of_all(b, i++);
    deliver_all(b);
    for (const char *event = b->histories->schedule; *event != 0; event++) {
        set_partitioned(b->world, true);
        if (*event == '.') {
            deliver_all(b);
        } else if (*event == '~') {
            skip_to(b->world, TTL_START_S + TTL_UNIT_S);
            run_rounds(b, DELIVERY_ROUNDS, true);
        } else if (event_is_command(*event)) {
            run_step_of_all(b, i++);
        } else if (*event != '!') {
            deliver_over(b, *event);
        }
    }
}

static void run_schedule(struct batch *b)
{
    run_events(b);
    deliver_all(b);
    observe_all(b, offsetof(struct key_history, delivered));
    run_rounds(b, CLEANUP_ROUNDS, true);
    observe_all(b, offsetof(struct key_history, merged));
    for (uint32_t i = 0; i < N_LATER_TIMES; i++) {
        if ((EPOCH_S + later_times_s[i]) * INT64_C(1000) > b->world->wall.ms) {
            skip_to(b->world, later_times_s[i]);
            run_rounds(b, i % 2 * DELIVERY_ROUNDS,
                       true); /* Reads must not depend on the cleanup. */
        }
        observe_all(b, offsetof(struct key_history, later) + i * sizeof(struct state));
    }
}

static struct batch new_batch(struct history *histories, uint32_t n,
                              const struct run_options *options)
{
    const uint32_t n_replicas = strpbrk(histories->schedule, "3bc!") != NULL ? 3 : 2;
    const struct batch b = {.histories = histories,
                            .n = n,
                            .world = new_world(n_replicas, histories, options->feature_level)};

    for (uint32_t id = 1; id <= n_replicas; id++)
        b.world->replicas[id].shard->config.mutant = options->mutant;
    return b;
}

/* Runs the histories again, and heals two links one after the other. The replicas of the second
 * link then have all writes, and must have the result while the third replica is unreachable. */
static void run_with_heal_order(struct batch b, const char *order)
{
    b.ignores_conflicts = true;
    run_events(&b);
    deliver_over(&b, order[0]);
    deliver_over(&b, order[1]);
    for (int end = 0; end < 2; end++)
        compare_all(&b, link_end(order[1], end), link_end(order[1], 1 - end),
                    offsetof(struct key_history, delivered), order);
    deliver_all(&b);
    run_rounds(&b, CLEANUP_ROUNDS, true);
    for (uint32_t id = 1; id <= b.world->n_replicas; id++)
        compare_all(&b, id, id % b.world->n_replicas + 1, offsetof(struct key_history, merged),
                    order);
    shards_free(b.world);
}

/* NOLINTNEXTLINE(misc-no-recursion) */
void run_histories(struct history *histories, uint32_t n, const struct run_options *options)
{
    static const char *const orders[] = {"ab", "ac", "ba", "bc", "ca", "cb", NULL};
    struct batch b = new_batch(histories, n, options);

    for (struct history *h = histories; h < histories + n; h++) {
        h->n_later = N_LATER_TIMES;
        for (struct key_history *k = h->keys; k < h->keys + N_KEYS; k++) {
            k->n_serial = 0;
            k->has_diverged = false;
            k->conflicts = k->other_order = NULL;
            k->n_reported = 0;
        }
    }
    run_schedule(&b);
    shards_free(b.world);
    if (b.missed_conflicts) {
        run_histories(histories, n / 2, options);
        run_histories(histories + n / 2, n - n / 2, options);
        return;
    }
    for (size_t i = 0; orders[i] != NULL && strchr(histories->schedule, '!') != NULL; i++)
        run_with_heal_order(new_batch(histories, n, options), orders[i]);
    run_serially(histories, n);
}
