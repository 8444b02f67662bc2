/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the states of a keyspace that is being created or dropped, and where its keys are
 * routed meanwhile (src/meta/commands/keyspace_state.c). */
#include "unit.h"

#include "meta_world.h"

#include "meta/record.h"

static uint32_t group_of(const struct meta_world *w, const char *key)
{
    const struct meta_shard *s = meta_shard_for_key(&w->meta, 0, bytes_of_str(key));

    check(s != NULL);
    return s->group.v;
}

static enum meta_keyspace_state state_of(const struct meta_world *w, const char *name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&w->meta, bytes_of_str(name));

    return k == NULL ? 0 : k->state;
}

static void keys_route_to_default_until_its_shards_close_the_prefix(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    w.manual_completion = true;
    assert_string_equal(meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 4"),
                        ":2\r\n");
    assert_int_equal(state_of(&w, "cart"), KEYSPACE_CREATING);
    assert_int_equal(w.meta.n_shards, 2);
    assert_int_equal(group_of(&w, "cart:1"), GROUP_DEFAULT);
    assert_int_equal(group_of(&w, "{cart:1}"), GROUP_DEFAULT);
    w.unclosed_shard.v = GROUP_DEFAULT;
    assert_int_equal(meta_world_complete_keyspaces(&w), 0);
    w.unclosed_shard.v = 0;
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_int_equal(state_of(&w, "cart"), KEYSPACE_ACTIVE);
    assert_int_equal(w.meta.n_shards, 6);
    assert_true(group_of(&w, "cart:1") > GROUP_DEFAULT);
    assert_true(group_of(&w, "{cart:1}") > GROUP_DEFAULT);
    assert_int_equal(group_of(&w, "carts:1"), GROUP_DEFAULT);
    meta_world_free(&w);
}

/* One server is unreachable, in a cluster of three servers and in a cluster of four. */
static void new_shards_can_start_with_one_server_unreachable(void **state)
{
    (void)state;
    for (uint32_t servers = 3; servers <= 4; servers++) {
        struct meta_world w;
        meta_world_init(&w, "");
        for (uint32_t i = 1; i < servers; i++)
            meta_world_join(&w, "");
        meta_world_plan(&w);
        w.unreachable = 1u << 3;
        meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 6");
        for (uint32_t i = 0; i < 6; i++) {
            const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, i);
            uint32_t n_unreachable = 0;
            /* The shard still gets the requested number of replicas. */
            assert_int_equal(s->n_voters, 3);
            for (uint32_t v = 0; v < 3; v++)
                n_unreachable += s->voters[v].v == 3;
            assert_int_equal(n_unreachable, servers == 3);
            assert_int_not_equal(s->founder.v, 3);
            assert_int_equal(s->preferred_leader.v, s->founder.v);
        }
        meta_world_free(&w);
    }
}

static void new_shard_has_reachable_majority_of_voters(void **state)
{
    (void)state;
    struct meta_world w;
    meta_world_init(&w, "");
    for (uint32_t i = 0; i < 4; i++)
        meta_world_join(&w, "");
    w.unreachable = 1u << 2 | 1u << 3 | 1u << 4;
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft REPLICAS 5");
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 2, 0)->n_voters, 3);
    w.unreachable |= 1u << 5;
    meta_world_command(&w, "KEYSPACE CREATE one MODE raft REPLICAS 5");
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 3, 0)->n_voters, 1);
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 3, 0)->voters[0].v, 1);
    meta_world_free(&w);
}

static void create_is_refused_with_count_of_conflicting_keys(void **state)
{
    (void)state;
    struct meta_world w;
    struct effect e;
    struct meta_keyspace k;

    meta_world_init(&w, "");
    w.n_conflicting_keys = 7;
    w.manual_completion = true;
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft");
    const size_t before = w.log.len;
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_int_equal(state_of(&w, "cart"), 0);
    assert_int_equal(w.meta.n_shards, 2);
    assert_int_equal(group_of(&w, "cart:1"), GROUP_DEFAULT);

    /* A single log entry records the number of hidden keys and then deletes the
     * keyspace. */
    struct cursor in = cursor_of((struct bytes){w.log.at + before, w.log.len - before});
    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_true(record_keyspace_decode(e.value, &k));
    assert_int_equal(k.state, KEYSPACE_REFUSED);
    assert_int_equal(k.n_conflicting_keys, 7);
    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_int_equal(e.kind, EFFECT_DELETE);
    assert_int_equal(effect_decode(&in, &e), EFFECT_END);

    w.n_conflicting_keys = 0;
    /* Keyspace ids are never reused. */
    assert_string_equal(meta_world_command(&w, "KEYSPACE CREATE cart MODE raft"), ":3\r\n");
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_int_equal(state_of(&w, "cart"), KEYSPACE_ACTIVE);
    meta_world_free(&w);
}

static void dropped_keyspace_keeps_keys_until_all_shards_close(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 4");
    w.manual_completion = true;
    assert_string_equal(meta_world_command(&w, "KEYSPACE DROP cart"), ":2\r\n");
    assert_int_equal(state_of(&w, "cart"), KEYSPACE_DROPPING);
    assert_true(group_of(&w, "cart:1") > GROUP_DEFAULT);
    w.unclosed_shard.v = GROUP_DEFAULT + 3;
    assert_int_equal(meta_world_complete_keyspaces(&w), 0);

    assert_string_equal(meta_world_command(&w, "KEYSPACE CREATE cart MODE raft"),
                        "-ERR keyspace 'cart' is still being dropped; try again\r\n");
    assert_string_equal(meta_world_command(&w, "KEYSPACE ALTER cart READ any"),
                        "-ERR keyspace 'cart' is being dropped\r\n");
    assert_string_equal(meta_world_command(&w, "KEYSPACE DROP cart"), ":2\r\n");
    w.unclosed_shard.v = 0;
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_int_equal(state_of(&w, "cart"), 0);
    assert_int_equal(w.meta.n_shards, 2);
    assert_int_equal(group_of(&w, "cart:1"), GROUP_DEFAULT);
    meta_world_free(&w);
}

static void drop_is_refused_while_keyspace_is_being_created(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    w.manual_completion = true;
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 4");
    assert_string_equal(meta_world_command(&w, "KEYSPACE DROP cart"),
                        "-ERR keyspace 'cart' is still being created; try again\r\n");
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_string_equal(meta_world_command(&w, "KEYSPACE DROP cart"), ":2\r\n");
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_int_equal(w.meta.n_shards, 2);
    meta_world_free(&w);
}

static void concurrently_created_keyspaces_get_distinct_shards(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    w.manual_completion = true;
    meta_world_command(&w, "KEYSPACE CREATE a MODE raft SHARDS 2");
    meta_world_command(&w, "KEYSPACE CREATE b MODE raft SHARDS 3");
    assert_int_equal(meta_world_complete_keyspaces(&w), 2);
    assert_int_equal(w.meta.n_shards, 7);
    assert_int_equal(group_of(&w, "a:1"), GROUP_DEFAULT + 2);
    assert_int_equal(meta_shard(&w.meta, (struct group_id){4})->keyspace, 3);
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_route_to_default_until_its_shards_close_the_prefix),
        cmocka_unit_test(new_shards_can_start_with_one_server_unreachable),
        cmocka_unit_test(new_shard_has_reachable_majority_of_voters),
        cmocka_unit_test(create_is_refused_with_count_of_conflicting_keys),
        cmocka_unit_test(dropped_keyspace_keeps_keys_until_all_shards_close),
        cmocka_unit_test(drop_is_refused_while_keyspace_is_being_created),
        cmocka_unit_test(concurrently_created_keyspaces_get_distinct_shards),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
