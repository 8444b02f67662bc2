/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the creation of a cluster and the KEYSPACE commands (src/meta/commands/command.c). */
#include "unit.h"

#include <stdio.h>

#include "meta_world.h"

#include "meta/record.h"

static void assert_reply(struct meta_world *w, const char *line, const char *expected)
{
    assert_string_equal(meta_world_command(w, line), expected);
}

static void new_cluster_has_one_server_and_default_keyspace(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "z");
    assert_true(w.meta.has_cluster);
    assert_true(w.meta.cluster.id.v == 77);
    assert_int_equal(w.meta.n_servers, 1);
    assert_string_equal(w.meta.servers[0]->zone.at, "z");
    assert_int_equal(w.meta.n_shards, 2);
    assert_reply(&w, "KEYSPACE LIST", "*1\r\n$7\r\ndefault\r\n");
    assert_reply(&w, "keyspace info default",
                 "*20\r\n$4\r\nname\r\n$7\r\ndefault\r\n$4\r\nmode\r\n$4\r\nraft\r\n"
                 "$5\r\nstate\r\n$6\r\nactive\r\n$8\r\nreplicas\r\n:3\r\n"
                 "$8\r\nlearners\r\n:0\r\n$6\r\nshards\r\n:1\r\n"
                 "$9\r\nunsettled\r\n:1\r\n"
                 "$4\r\nread\r\n$12\r\nlinearizable\r\n$6\r\nmaxlag\r\n:0\r\n"
                 "$9\r\nmaxmemory\r\n:0\r\n");
    meta_world_free(&w);
}

static void keyspace_create_alter_and_drop_update_metadata(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    assert_reply(&w, "KEYSPACE CREATE cart MODE raft SHARDS 4 REPLICAS 5", ":2\r\n");
    assert_reply(&w, "KEYSPACE LIST", "*2\r\n$7\r\ndefault\r\n$4\r\ncart\r\n");
    assert_reply(&w, "KEYSPACE ALTER cart READ any MAXLAG 100", ":2\r\n");
    assert_reply(&w, "KEYSPACE ALTER cart MAXMEMORY 1gb", ":2\r\n");
    assert_reply(&w, "KEYSPACE ALTER cart READ any", ":2\r\n");
    const struct meta_keyspace *k = meta_keyspace_by_name(&w.meta, BYTES_OF("cart"));
    assert_int_equal(k->policy.read, READ_ANY);
    assert_int_equal(k->policy.replicas, 5);
    assert_int_equal(w.meta.n_shards, 6);

    const uint32_t id = k->id, next_group = w.meta.cluster.next_group_id;
    assert_reply(&w, "KEYSPACE DROP cart", ":2\r\n");
    assert_int_equal(w.meta.n_shards, 2);
    assert_reply(&w, "KEYSPACE CREATE cart MODE raft", ":3\r\n");
    k = meta_keyspace_by_name(&w.meta, BYTES_OF("cart"));
    assert_true(k->id > id); /* Keyspace ids are never reused. */
    assert_int_equal(meta_keyspace_shard_at(&w.meta, k->id, 0)->group.v, next_group);
    assert_reply(&w, "KEYSPACE ALTER default REPLICAS 1",
                 "-ERR keyspace 'default' has shards that have not started yet; try again\r\n");
    meta_world_settle_shards(&w); /* The shard reports that it has started. */
    assert_reply(&w, "KEYSPACE ALTER default REPLICAS 1", ":1\r\n");
    const struct meta_shard *shard = meta_shard(&w.meta, (struct group_id){1});
    const uint64_t version = shard->version;
    assert_reply(&w, "KEYSPACE ALTER default MODE primary ACK async", ":1\r\n");
    shard = meta_shard(&w.meta, (struct group_id){1});
    /* The ALTER creates a new target version, which the shard's leader must confirm. */
    assert_int_equal(shard->version, version + 1);
    assert_false(shard->settled);
    meta_world_free(&w);
}

/* The new replicas must be in the targets immediately, because the client's reply waits
 * until the targets are reached. */
static void alter_adds_new_replicas_to_targets_immediately(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft REPLICAS 1 SHARDS 3");
    meta_world_plan(&w);
    assert_reply(&w, "KEYSPACE ALTER cart REPLICAS 2 LEARNERS 1", ":2\r\n");
    for (uint32_t i = 0; i < 3; i++) {
        const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, i);
        assert_int_equal(s->n_voters, 1);
        assert_int_equal(s->n_learners, 2);
        assert_false(s->settled);
    }
    meta_world_free(&w);
}

static void new_keyspace_is_placed_on_available_servers(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE a MODE raft");
    assert_string_equal(meta_world_members(&w, 2), "1 2 3");
    meta_world_command(&w, "KEYSPACE CREATE b MODE raft REPLICAS 1 LEARNERS 1");
    assert_int_equal(meta_shard(&w.meta, (struct group_id){3})->n_voters, 1);
    assert_int_equal(meta_shard(&w.meta, (struct group_id){3})->n_learners, 1);
    meta_world_command(&w, "KEYSPACE CREATE c MODE raft REPLICAS 5");
    assert_string_equal(meta_world_members(&w, 4), "1 2 3");
    meta_world_free(&w);
}

static void invalid_keyspace_commands_report_the_reason(void **state)
{
    (void)state;
    struct meta_world w;
    char line[120] = "KEYSPACE CREATE ";

    meta_world_init(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE x MODE raft");
    const struct {
        const char *line, *reply;
    } cases[] = {
        {"KEYSPACE", "-ERR wrong number of arguments for 'keyspace' command\r\n"},
        {"KEYSPACE CREATE", "-ERR wrong number of arguments for 'keyspace|create' command\r\n"},
        {"KEYSPACE LIST x", "-ERR wrong number of arguments for 'keyspace|list' command\r\n"},
        {"KEYSPACE EAT x", "-ERR unknown subcommand 'EAT' of KEYSPACE; use CREATE, "
                           "ALTER, DROP, CANCEL, LIST or INFO\r\n"},
        {"KEYSPACE CREATE x MODE raft", "-ERR keyspace 'x' already exists\r\n"},
        {"KEYSPACE CREATE default MODE raft", "-ERR keyspace 'default' already exists\r\n"},
        {"KEYSPACE CREATE a:b MODE raft",
         "-ERR a keyspace name must be 1 to 64 of the characters A-Z a-z 0-9 _ . -\r\n"},
        {"KEYSPACE CREATE y",
         "-BADPOLICY MODE is missing; add MODE raft, primary, multi or paxos\r\n"},
        {"KEYSPACE CREATE y MODE primary ACK 3",
         "-BADPOLICY ACK 3 needs REPLICAS 5, and REPLICAS is 3\r\n"},
        {"KEYSPACE ALTER y REPLICAS 1",
         "-NOKEYSPACE there is no keyspace 'y'; see KEYSPACE LIST\r\n"},
        {"KEYSPACE DROP y", "-NOKEYSPACE there is no keyspace 'y'; see KEYSPACE LIST\r\n"},
        {"KEYSPACE INFO y", "-NOKEYSPACE there is no keyspace 'y'; see KEYSPACE LIST\r\n"},
        {"KEYSPACE DROP default", "-ERR keyspace 'default' can't be dropped\r\n"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_reply(&w, cases[i].line, cases[i].reply);

    memset(line + 16, 'n', 65);
    strcpy(line + 16 + 65, " MODE raft");
    assert_int_equal(meta_world_command(&w, line)[0], '-');
    assert_int_equal(w.meta.n_keyspaces, 2);
    meta_world_free(&w);
}

static void create_fails_beyond_cluster_shard_limit(void **state)
{
    (void)state;
    struct meta_world w;
    char line[64];

    meta_world_init(&w, "");
    for (unsigned i = 0; i < 15; i++) {
        snprintf(line, sizeof line, "KEYSPACE CREATE k%u MODE raft SHARDS 1024", i);
        assert_int_equal(meta_world_command(&w, line)[0], ':');
    }
    assert_reply(&w, "KEYSPACE CREATE k15 MODE raft SHARDS 1024",
                 "-FULL a cluster can have at most 1024 keyspaces and 16384 shards\r\n");
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_cluster_has_one_server_and_default_keyspace),
        cmocka_unit_test(keyspace_create_alter_and_drop_update_metadata),
        cmocka_unit_test(alter_adds_new_replicas_to_targets_immediately),
        cmocka_unit_test(new_keyspace_is_placed_on_available_servers),
        cmocka_unit_test(invalid_keyspace_commands_report_the_reason),
        cmocka_unit_test(create_fails_beyond_cluster_shard_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
