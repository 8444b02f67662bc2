/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the test cluster of meta_world.h. */
#include "meta_world.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "meta/record.h"

enum { ARGS_MAX = 32, STEPS_MAX = 5000 };

void meta_world_commit(struct meta_world *w)
{
    struct cursor c = cursor_of(buf_bytes(&w->effects));
    struct effect e;
    enum effect_result r;

    while ((r = effect_decode(&c, &e)) == EFFECT_OK)
        check(meta_apply(&w->meta, &e));
    check(r == EFFECT_END);
    buf_put(&w->log, w->effects.at, w->effects.len);
    w->effects.len = 0;
}

void meta_world_init(struct meta_world *w, const char *zone)
{
    *w = (struct meta_world){.mem = mem_for_test()};
    w->log = w->effects = w->text = buf_new(&w->mem);
    meta_init(&w->meta, &w->mem, META_FEATURE_LEVEL_MAX);

    struct meta_server founder = {.id = {1}};
    meta_text_set(&founder.name, BYTES_OF("n1"));
    meta_text_set(&founder.client_address, BYTES_OF("h1:6379"));
    meta_text_set(&founder.peer_address, BYTES_OF("h1:16379"));
    meta_text_set(&founder.zone, bytes_of_str(zone));
    meta_create_cluster(&(struct meta_change){&w->effects}, (struct cluster_id){77},
                        META_FEATURE_LEVEL_MAX, 0, &founder, EVICT_NONE);
    meta_world_commit(w);
}

void meta_world_free(struct meta_world *w)
{
    meta_free(&w->meta);
    buf_free(&w->log);
    buf_free(&w->effects);
    buf_free(&w->text);
    check(w->mem.used == 0);
}

void meta_world_set_feature_level(struct meta_world *w, uint32_t level)
{
    struct meta_cluster cluster = w->meta.cluster;

    cluster.feature_level = w->meta.supported_level = level;
    record_put_cluster(&w->effects, &cluster, false);
    meta_world_commit(w);
}

struct server_id meta_world_join(struct meta_world *w, const char *zone)
{
    char name[32], client[32], peer[32];
    struct server_id id;
    struct buf why = buf_new(&w->mem);

    snprintf(name, sizeof name, "n%u", w->meta.cluster.next_server_id);
    snprintf(client, sizeof client, "h%u:6379", w->meta.cluster.next_server_id);
    snprintf(peer, sizeof peer, "h%u:16379", w->meta.cluster.next_server_id);
    const struct meta_join_request joiner = {.name = bytes_of_str(name),
                                             .client_address = bytes_of_str(client),
                                             .peer_address = bytes_of_str(peer),
                                             .zone = bytes_of_str(zone),
                                             .incarnation = {1}};
    const struct meta_observer observer = meta_world_observer(w);
    check(meta_eval_join(&w->meta, &observer, &joiner, &(struct meta_change){&w->effects}, &id,
                         &why));
    meta_world_commit(w);
    return id;
}

const char *meta_world_command(struct meta_world *w, const char *line)
{
    struct bytes args[ARGS_MAX];
    uint32_t n_args = 0;

    while (*line != '\0') {
        const size_t len = strcspn(line, " ");
        check(n_args < ARGS_MAX);
        if (len > 0) args[n_args++] = (struct bytes){(const uint8_t *)line, len};
        line += len + (line[len] == ' ');
    }
    w->text.len = 0;
    const struct meta_observer observer = meta_world_observer(w);
    struct meta_change change = {&w->effects};
    struct reply reply = {&w->text, 2};
    if (bytes_equal(args[0], BYTES_OF("SERVER")))
        meta_eval_server_command(&w->meta, &observer, args, n_args, &change, &reply);
    else
        meta_eval_keyspace_command(&w->meta, &observer, args, n_args, &change, &reply);
    check(w->text.len > 0);
    if (w->text.at[0] == '-') check(w->effects.len == 0);
    meta_world_commit(w);
    if (!w->manual_completion) meta_world_complete_keyspaces(w);
    buf_put_u8(&w->text, 0);
    return (const char *)w->text.at;
}

static bool fake_is_shard_closed(void *ctx, const struct meta_keyspace *k,
                                 const struct meta_shard *s, uint64_t *keys)
{
    const struct meta_world *w = ctx;

    check(s->keyspace == meta_keyspace_to_close(k));
    *keys = k->state == KEYSPACE_CREATING ? w->n_conflicting_keys : 0;
    return s->group.v != w->unclosed_shard.v;
}

uint32_t meta_world_complete_keyspaces(struct meta_world *w)
{
    const struct meta_observer observer = meta_world_observer(w);
    uint32_t steps = 0;

    while (meta_complete_create_or_drop(&w->meta, &observer, fake_is_shard_closed, w,
                                        &(struct meta_change){&w->effects})) {
        meta_world_commit(w);
        check(++steps < STEPS_MAX);
    }
    check(w->effects.len == 0);
    return steps;
}

static enum meta_health fake_server_health(void *ctx, struct server_id id)
{
    const struct meta_world *w = ctx;

    if (id.v >= 32) return HEALTH_ALIVE;
    if (w->lost & 1u << id.v) return HEALTH_LOST;
    return w->unreachable & 1u << id.v ? HEALTH_UNREACHABLE : HEALTH_ALIVE;
}

static struct server_id fake_shard_leader(void *ctx, struct group_id group)
{
    const struct meta_world *w = ctx;

    (void)group;
    return w->leader;
}

static bool fake_has_bad_clock(void *ctx, struct server_id id)
{
    const struct meta_world *w = ctx;

    return id.v < 32 && (w->bad_clocks & 1u << id.v) != 0;
}

struct meta_observer meta_world_observer(struct meta_world *w)
{
    return (struct meta_observer){.health = fake_server_health,
                                  .leader = fake_shard_leader,
                                  .ctx = w,
                                  .has_bad_clock = fake_has_bad_clock,
                                  .has_registered_job = w->has_registered_job};
}

void meta_world_settle_shards(struct meta_world *w)
{
    for (uint32_t i = 0; i < w->meta.n_shards; i++) {
        const struct meta_shard *s = w->meta.shards[i];
        (void)meta_mark_shard_settled(&w->meta, s->group, s->version,
                                      &(struct meta_change){&w->effects});
        meta_world_commit(w);
    }
}

uint32_t meta_world_plan(struct meta_world *w)
{
    uint32_t steps = 0;

    const struct meta_observer observer = meta_world_observer(w);

    meta_world_settle_shards(w);
    do {
        if (!meta_plan_placement(&w->meta, &observer, &w->planner,
                                 &(struct meta_change){&w->effects}))
            continue; /* This part of the planning round found nothing to change. */
        meta_world_commit(w);
        meta_world_settle_shards(w);
        check(++steps < STEPS_MAX);
    } while (!w->planner.is_idle);
    check(w->effects.len == 0);
    return steps;
}

const char *meta_world_members(struct meta_world *w, uint32_t group)
{
    const struct meta_shard *s = meta_shard(&w->meta, (struct group_id){group});

    struct meta_target t;

    check(s != NULL);
    meta_get_target_members(&w->meta, s, &t);
    w->text.len = 0;
    for (uint32_t i = 0; i < t.n_voters; i++)
        buf_putf(&w->text, "%s%u", i > 0 ? " " : "", t.voters[i].v);
    for (uint32_t i = 0; i < t.n_learners; i++)
        buf_putf(&w->text, "%s%u", i > 0 ? " " : " | ", t.learners[i].v);
    buf_put_u8(&w->text, 0);
    return (const char *)w->text.at;
}
