/* SPDX-License-Identifier: Apache-2.0 */
/* Tests MODE multi shards with complete replicas, including logs, storage engines and
 * lost messages. A site is one server's replica of such a shard. */
#include <stdio.h>
#include <string.h>

#include "data/backup_format.h"
#include "shard/evict/limit.h"
#include "shard/multi/replication/site_rejoin.h"
#include "shard/multi/site.h"
#include "shard/replica/position.h"
#include "shard/shard_world.h"
#include "store/readers/export.h"

static struct policy policy_of(enum policy_conflict conflict)
{
    struct policy p = policy_default(MODE_MULTI);

    p.conflict = conflict;
    return p;
}

/* Runs the command `line` at every replica and asserts that each returns `reply`. */
static void expect_reply_at_all_sites(struct shard_world *w, const char *line, const char *reply)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        shards_expect(w, id, line, reply);
}

static void partition_all_sites(struct shard_world *w, bool cut)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        shards_isolate(w, id, cut);
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        w->link_down[id][id] = false;
    shards_run(w, cut ? 0 : 2000);
}

static void isolated_sites_accept_writes_and_converge_later(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(3, &crdt);
    (void)state;

    partition_all_sites(w, true);
    shards_expect(w, 1, "INCRBY n 1", ":1\r\n");
    shards_expect(w, 2, "INCRBY n 10", ":10\r\n");
    shards_expect(w, 3, "INCRBYFLOAT n 0.5", "$3\r\n0.5\r\n");
    shards_expect(w, 3, "SET own 3", "+OK\r\n");
    partition_all_sites(w, false);
    expect_reply_at_all_sites(w, "GET n", "$4\r\n11.5\r\n");
    expect_reply_at_all_sites(w, "GET own", "$1\r\n3\r\n");
    expect_reply_at_all_sites(w, "DBSIZE", ":2\r\n");
    shards_free(w);
}

/* W3 in shard/multi/site.h: another replica's entry is applied completely or not at
 * all. */
static void remote_transaction_is_applied_atomically(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    const char *both[] = {"SET x 1", "SET y 1", "SET x 2", "DEL z"};
    (void)state;

    shards_expect(w, 2, "SET z 1", "+OK\r\n");
    shards_run(w, 500);
    assert_int_equal(shards_exec(w, 1, both, 4, NULL, 0), SHARD_ACCEPTED);
    for (int i = 0; i < 100; i++) {
        shards_run(w, 5);
        const char *reads[] = {"GET x", "GET y", "EXISTS z"};
        assert_int_equal(shards_exec(w, 2, reads, 3, NULL, 0), SHARD_ACCEPTED);
        if (strcmp((const char *)w->reply.at, "*3\r\n$1\r\n2\r\n$1\r\n1\r\n:0\r\n") == 0) break;
        assert_string_equal((const char *)w->reply.at, "*3\r\n$-1\r\n$-1\r\n:1\r\n");
        assert_true(i < 99);
    }
    shards_free(w);
}

/* W1 and W2 in shard/multi/site.h. After an interrupted checkpoint, some stored keys are
 * newer than the rest. Replay merges the log into those keys again, and must not count
 * them twice. */
static void crash_during_checkpoint_counts_no_key_twice(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    char line[64];
    (void)state;

    w->checkpoint_part_keys = 8;
    shards_crash(w, 1);
    shards_start(w, 1, false);
    shards_run(w, 3000);
    for (int round = 0; round < 3; round++) {
        for (int k = 0; k < 60; k++) {
            snprintf(line, sizeof line, "INCR k%d", (k * 7 + round) % 60);
            shards_expect(w, 1 + (uint32_t)(k + round) % 2, line, NULL);
            snprintf(line, sizeof line, "DEL k%d", (k * 11) % 60);
            if (k % 3 == round) shards_expect(w, 1 + (uint32_t)k % 2, line, NULL);
        }
        shards_run(w, 500);
        shard_request_checkpoint(w->replicas[1].shard);
        shards_run_until_idle(w); /* Each iteration writes one part of the checkpoint. */
        struct term term;
        for (int i = 0;
             i < 3 &&
             store_partial_checkpoint_index(shard_store(w->replicas[1].shard), &term).v == 0;
             i++)
            shards_run(w, 5);
        shards_crash(w, 1);
        shards_start(w, 1, false);
        shards_run(w, 3000);
        assert_int_equal(shards_submit(w, 1, "DBSIZE"), SHARD_ACCEPTED);
        const struct buf site_1_reply = w->reply;
        w->reply = buf_new(&w->mem);
        shards_expect(w, 2, "DBSIZE", (const char *)site_1_reply.at);
        buf_free(&w->reply);
        w->reply = site_1_reply;
        for (int k = 0; k < 60; k++) {
            char value[64];
            snprintf(line, sizeof line, "GET k%d", k);
            assert_int_equal(shards_submit(w, 1, line), SHARD_ACCEPTED);
            snprintf(value, sizeof value, "%s", (const char *)w->reply.at);
            shards_expect(w, 2, line, value);
        }
    }
    shards_free(w);
}

/* Rule M12 in tests/model/README.md: a state transfer merges the sender's data with the
 * receiver's own writes. */
static void state_transfer_keeps_local_writes_of_receiver(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(3, &crdt);
    char line[4000];
    (void)state;

    shards_expect(w, 3, "SET gone 1", "+OK\r\n");
    shards_run(w, 500);
    shards_isolate(w, 3, true);
    shards_expect(w, 3, "SET mine 1", "+OK\r\n");
    shards_expect(w, 3, "INCRBY n 5", ":5\r\n");
    shards_expect(w, 1, "DEL gone", ":1\r\n");
    for (int i = 0; i < 300; i++) {
        snprintf(line, sizeof line, "SET k%d %03500d", i % 50, i);
        shards_expect(w, 1 + (uint32_t)i % 2, line, "+OK\r\n");
        shards_expect(w, 1, "INCR n", NULL);
    }
    /* The checkpoints truncate the logs. */
    for (uint32_t id = 1; id <= 2; id++)
        shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 1000);
    shards_isolate(w, 3, false);
    shards_run(w, 10000);
    assert_true(w->replicas[3].counts.snapshots_installed > 0);
    expect_reply_at_all_sites(w, "GET n", "$3\r\n305\r\n");
    expect_reply_at_all_sites(w, "GET mine", "$1\r\n1\r\n");
    expect_reply_at_all_sites(w, "GET gone", "$-1\r\n");
    expect_reply_at_all_sites(w, "DBSIZE", ":52\r\n");
    shards_crash(w, 3);
    shards_start(w, 3, false);
    shards_run(w, 3000);
    expect_reply_at_all_sites(w, "GET n", "$3\r\n305\r\n");
    expect_reply_at_all_sites(w, "DBSIZE", ":52\r\n");
    shards_free(w);
}

static void run_and_remove_tombstones(struct shard_world *w)
{
    for (int i = 0; i < 20; i++) {
        shards_run(w, 500);
        for (uint32_t id = 1; id <= w->n_replicas; id++)
            (void)shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
    }
}

static void tombstone_is_removed_after_all_sites_receive_delete(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = shards_new_leaderless(2, &lww);
    struct wall_time at;
    (void)state;

    shards_expect(w, 1, "SET k 1", "+OK\r\n");
    shards_run(w, 500);
    shards_isolate(w, 2, true);
    shards_expect(w, 1, "DEL k", ":1\r\n");
    run_and_remove_tombstones(w);
    /* The tombstone is kept, because replica 2 has not received the delete. */
    assert_true(store_next_expiry_time(shard_store(w->replicas[1].shard), &at));
    shards_isolate(w, 2, false);
    run_and_remove_tombstones(w);
    for (uint32_t id = 1; id <= 2; id++) {
        struct item item;
        assert_false(store_find(shard_store(w->replicas[id].shard), BYTES_OF("k"), &item));
    }
    shards_free(w);
}

/* Returns partitioned replicas, of which the first has removed the TTL of the bitmap `k` and the
 * last has added a bit. */
static struct shard_world *new_missed_extension(uint32_t n, const struct policy *policy)
{
    struct shard_world *w = shards_new_leaderless(n, policy);

    shards_expect(w, 1, "SET k @ PX 20000", "+OK\r\n");
    shards_run(w, 500);
    partition_all_sites(w, true);
    shards_expect(w, 1, "PERSIST k", ":1\r\n");
    shards_expect(w, n, "SETBIT k 7 1", ":0\r\n");
    return w;
}

/* Ends the partition while every replica believes that it is leaving the shard. Asserts that no
 * replica rewrites the key. */
static void reconnect_while_leaving(struct shard_world *w)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_true(shard_poll_rejoin(w->replicas[id].shard, &(struct meta_shard){0}));
    partition_all_sites(w, false);
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_int_equal(w->replicas[id].shard->site->n_follow_ups, 0);
    expect_reply_at_all_sites(w, "GET k", "$1\r\nA\r\n");
}

static void restart_site(struct shard_world *w, uint32_t id)
{
    shards_crash(w, id);
    shards_start(w, id, false);
    shards_run(w, 3000);
}

static void checkpoint_keeps_ttl_extension(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = new_missed_extension(2, &lww);
    (void)state;

    reconnect_while_leaving(w);
    for (uint32_t id = 1; id <= 2; id++) {
        shard_request_checkpoint(w->replicas[id].shard);
        shards_run(w, 1000);
        restart_site(w, id);
    }
    shards_run(w, 20000);
    run_and_remove_tombstones(w);
    expect_reply_at_all_sites(w, "GET k", "$1\r\nA\r\n");
    expect_reply_at_all_sites(w, "TTL k", ":-1\r\n");
    shards_free(w);
}

static void replay_applies_ttl_extension_to_later_write(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = new_missed_extension(2, &crdt);
    (void)state;

    reconnect_while_leaving(w);
    shards_expect(w, 2, "SETBIT k 6 1", ":0\r\n");
    restart_site(w, 2);
    expect_reply_at_all_sites(w, "GET k", "$1\r\nC\r\n");
    expect_reply_at_all_sites(w, "TTL k", ":-1\r\n");
    shards_free(w);
}

static void ttl_extension_covers_write_of_removed_site(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    const struct server_id members[] = {{1}, {2}};
    struct shard_world *w = new_missed_extension(3, &crdt);
    (void)state;

    w->link_down[2][3] = w->link_down[3][2] = false;
    shards_run(w, 3000);
    shards_crash(w, 3);
    partition_all_sites(w, false);
    assert_int_equal(w->replicas[2].shard->site->n_follow_ups, 0);
    for (uint32_t id = 1; id <= 2; id++)
        shard_set_sites(w->replicas[id].shard, 2, members, 2);
    shards_run(w, 4000);
    for (uint32_t id = 1; id <= 2; id++) {
        shards_expect(w, id, "GET k", "$1\r\nA\r\n");
        shards_expect(w, id, "TTL k", ":-1\r\n");
    }
    shards_free(w);
}

static struct causal_peer_status site_peer_status_of(struct shard_world *w, uint32_t id,
                                                     uint32_t to)
{
    struct causal_peer_status site = {.id = {0}};

    for (uint32_t i = 0; site.id.v != to; i++)
        assert_true(shard_get_site_status(w->replicas[id].shard, i, w->now, w->wall, &site));
    return site;
}

static struct shard_site_stats site_stats_of(struct shard_world *w, uint32_t id, uint64_t count_max)
{
    return shard_get_site_stats(w->replicas[id].shard, w->wall, count_max);
}

static void site_reports_peer_lag_tombstones_and_conflicts(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = shards_new_leaderless(3, &lww);
    (void)state;

    shards_expect(w, 1, "MSET a 1 b 1 c 1", "+OK\r\n");
    shards_run(w, 3000);
    assert_int_equal(site_peer_status_of(w, 1, 3).n_to_send, 0);
    assert_int_equal(site_peer_status_of(w, 1, 3).lag_ns, 0);
    shards_isolate(w, 3, true);
    shards_expect(w, 1, "DEL a b", ":2\r\n");
    shards_expect(w, 1, "SET c 2", "+OK\r\n");
    shards_expect(w, 3, "SET c 3", "+OK\r\n");
    shards_run(w, 5000);
    assert_int_equal(site_peer_status_of(w, 1, 2).n_to_send, 0);
    /* The count is of changed keys, not of commands. */
    assert_int_equal(site_peer_status_of(w, 1, 3).n_to_send, 3);
    /* Replica 2 would forward replica 1's writes. */
    assert_int_equal(site_peer_status_of(w, 2, 3).n_to_send, 3);
    assert_in_range(site_peer_status_of(w, 1, 3).lag_ns / NS_PER_MS, 5000, 5500);

    struct shard_site_stats info = site_stats_of(w, 1, 100);
    assert_int_equal(info.n_tombstones, 2);
    assert_in_range(info.oldest_tombstone_ms, 5000, 5500);
    assert_int_equal(info.waits_for.v, 3);
    assert_int_equal(site_stats_of(w, 1, 1).n_tombstones, 1);

    shards_isolate(w, 3, false);
    run_and_remove_tombstones(w);
    info = site_stats_of(w, 1, 100);
    assert_int_equal(site_peer_status_of(w, 1, 3).n_to_send, 0);
    assert_int_equal(info.n_tombstones, 0);
    assert_int_equal(info.waits_for.v, 0);
    assert_int_equal(info.conflicts, 1);
    assert_in_range(info.recent_conflicts, 0, 1);
    shards_run(w, 120000);
    assert_int_equal(site_stats_of(w, 1, 100).recent_conflicts, 0);
    assert_int_equal(site_stats_of(w, 1, 100).conflicts, 1);
    shards_free(w);
}

static void vget_context(struct shard_world *w, uint32_t id, const char *key, char out[256])
{
    char line[64];

    snprintf(line, sizeof line, "VGET %s", key);
    assert_int_equal(shards_submit(w, id, line), SHARD_ACCEPTED);
    const char *text = strchr((const char *)w->reply.at, '$');
    assert_int_equal(sscanf(strchr(text, '\n'), "%255s", out), 1);
}

static void vset_replaces_only_siblings_in_its_context(void **state)
{
    const struct policy siblings = policy_of(CONFLICT_SIBLINGS);
    struct shard_world *w = shards_new_leaderless(2, &siblings);
    char line[512], context[256];
    (void)state;

    partition_all_sites(w, true);
    shards_expect(w, 1, "SET k a", "+OK\r\n");
    shards_expect(w, 2, "SET k b", "+OK\r\n");
    partition_all_sites(w, false);
    vget_context(w, 1, "k", context);
    assert_non_null(strstr((const char *)w->reply.at, "*2\r\n$1\r\na\r\n$1\r\nb\r\n"));
    shards_expect(w, 2, "SET other 1", "+OK\r\n");
    snprintf(line, sizeof line, "VSET other %s c", context);
    shards_expect(w, 2, line,
                  "-ERR invalid context; use a context that VGET returned for this key\r\n");
    snprintf(line, sizeof line, "VSET k %s c", context);
    shards_expect(w, 2, line, "+OK\r\n");
    shards_run(w, 500);
    expect_reply_at_all_sites(w, "GET k", "$1\r\nc\r\n");
    /* The context names versions that were already replaced, so VDEL deletes nothing. */
    snprintf(line, sizeof line, "VDEL k %s", context);
    shards_expect(w, 1, line, "+OK\r\n");
    expect_reply_at_all_sites(w, "GET k", "$1\r\nc\r\n");
    shards_free(w);
}

/* The digests must match although the replicas have different logs, and one replica has
 * removed more tombstones than the other. */
static void sites_with_same_writes_have_same_digest(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    struct store_digest first, second;
    (void)state;

    partition_all_sites(w, true);
    shards_expect(w, 1, "SET k a", "+OK\r\n");
    shards_expect(w, 2, "SET k b", "+OK\r\n");
    shards_expect(w, 2, "INCR n", ":1\r\n");
    shards_expect(w, 1, "SET short 1 PX 10", "+OK\r\n");
    assert_true(shards_digest(w, 1) != shards_digest(w, 2));
    partition_all_sites(w, false);
    /* The deleted counter's state is kept for a while. */
    shards_expect(w, 1, "DEL n", ":1\r\n");
    shards_run(w, 3000);
    for (int i = 0; i < 3; i++)
        (void)shard_remove_expired(w->replicas[1].shard, w->wall, w->now);
    shards_run(w, 500);
    assert_true(shards_digest(w, 1) == shards_digest(w, 2));
    assert_true(shard_get_digest(w->replicas[1].shard, &first));
    assert_true(shard_get_digest(w->replicas[2].shard, &second));
    assert_int_equal(first.position, second.position);
    assert_int_equal(first.keys, 1);
    assert_int_equal(second.keys, 1);
    shards_free(w);
}

/* A client moves to another replica, for example because its server was drained. The new
 * replica has not yet received the client's last write. */
static void moved_client_waits_for_its_write_even_if_origin_is_down(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    (void)state;

    shards_isolate(w, 2, true);
    shards_expect(w, 1, "SET k a", "+OK\r\n");
    const struct shard_position session = shard_position_at(w->replicas[1].shard,
                                                            (struct log_index){0});
    struct shard_position write_position = session;
    write_position.is_committed = false;
    w->position = write_position;
    assert_int_equal(shards_submit(w, 2, "GET k"), SHARD_BEHIND);
    shard_on_peer_lost(w->replicas[2].shard, (struct server_id){1}, w->now);
    w->position = write_position;
    assert_int_equal(shards_submit(w, 2, "GET k"), SHARD_BEHIND);
    w->position = session;
    assert_int_equal(shards_submit(w, 2, "GET k"), SHARD_BEHIND);
    w->position = (struct shard_position){0};
    shards_isolate(w, 2, false);
    shard_on_peer_up(w->replicas[2].shard, (struct server_id){1}, w->now);
    shards_run(w, 3000);
    w->position = write_position;
    shards_expect(w, 2, "GET k", "$1\r\na\r\n");
    shards_free(w);
}

/* Replica 1 lacks a write of its own, which replica 2 may have received before a power failure. */
static void write_is_lost_only_after_each_site_has_reported(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    struct shard *site = w->replicas[1].shard;
    (void)state;

    shards_expect(w, 1, "SET k a", "+OK\r\n");
    struct shard_position missing = shard_position_at(site, (struct log_index){0});
    missing.index.v++;
    shard_on_peer_lost(site, (struct server_id){2}, w->now);
    assert_int_equal(shard_check_position(site, &missing), POSITION_NOT_REACHED);
    shard_on_peer_up(site, (struct server_id){2}, w->now);
    assert_int_equal(shard_check_position(site, &missing), POSITION_NOT_REACHED);
    shards_run(w, 3000);
    assert_int_equal(shard_check_position(site, &missing), POSITION_LOST);
    shards_free(w);
}

/* Reads a backup of the shard and appends "k=v " to `text` for each key. If a key has n
 * siblings, "n:" precedes them. */
static void format_backup_contents(struct shard *s, struct buf *text)
{
    struct store_export *x = shard_open_export(s);
    struct buf out = buf_new(text->mem);
    struct backup_reader reader = {0};
    struct backup_record r;
    size_t at = 0, used;

    assert_non_null(x);
    while (store_export_read(x, BACKUP_RECORD_MAX, &out))
        continue;
    while (backup_read_record(&reader, (struct bytes){out.at + at, out.len - at}, &r, &used) ==
           BACKUP_OK) {
        at += used;
        if (r.kind == BACKUP_SIBLINGS) buf_putf(text, "%d:", (int)r.n_siblings);
        if (r.kind == BACKUP_KEY)
            buf_putf(text, "%.*s=%.*s ", (int)r.key.len, (const char *)r.key.at, (int)r.value.len,
                     (const char *)r.value.at);
    }
    assert_true(reader.has_trailer);
    buf_put_u8(text, 0);
    buf_free(&out);
    store_export_close(x);
}

static void backup_contains_all_visible_values_and_siblings(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    struct buf text = buf_new(&w->mem);
    (void)state;

    partition_all_sites(w, true);
    shards_expect(w, 1, "SET k a", "+OK\r\n");
    shards_expect(w, 2, "SET k b", "+OK\r\n");
    shards_expect(w, 1, "INCR n", ":1\r\n");
    shards_expect(w, 2, "INCR n", ":1\r\n");
    shards_expect(w, 2, "SET one 1", "+OK\r\n");
    shards_expect(w, 2, "INCR gone", ":1\r\n");
    shards_expect(w, 2, "DEL gone", ":1\r\n");
    partition_all_sites(w, false);
    shard_request_checkpoint(w->replicas[1].shard);
    shards_run(w, 500);
    format_backup_contents(w->replicas[1].shard, &text);
    assert_non_null(strstr((const char *)text.at, "2:k=a k=b "));
    assert_non_null(strstr((const char *)text.at, "n=2 "));
    assert_non_null(strstr((const char *)text.at, "one=1 "));
    assert_null(strstr((const char *)text.at, "gone"));
    buf_free(&text);
    shards_free(w);
}

static uint64_t log_end(const struct shard_world *w, uint32_t id)
{
    return shards_raft_info(w, id).last.v;
}

/* Evaluates the command `line` and checks its reply, without ending the event loop
 * iteration. */
static void expect_in_same_iteration(struct shard_world *w, uint32_t id, const char *line,
                                     const char *reply)
{
    assert_int_equal(shards_submit(w, id, line), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, reply);
}

static void writes_in_one_iteration_share_one_site_entry(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    (void)state;

    shards_run(w, 500);
    const uint64_t before = log_end(w, 1);
    expect_in_same_iteration(w, 1, "SET a 1", "+OK\r\n");
    expect_in_same_iteration(w, 1, "INCR n", ":1\r\n");
    expect_in_same_iteration(w, 1, "INCR n", ":2\r\n");
    expect_in_same_iteration(w, 1, "GET a", "$1\r\n1\r\n");
    /* The GET waits until the entry with the writes is durable. */
    assert_int_equal(w->condition.index.v, before + 1);
    expect_in_same_iteration(w, 1, "GET b", "$-1\r\n");
    assert_int_equal(w->condition.index.v, before + 1);
    assert_int_equal(shards_submit(w, 1, "VGET a"), SHARD_ACCEPTED);
    assert_int_equal(w->condition.index.v, before + 1);
    expect_in_same_iteration(w, 1, "DEL a", ":1\r\n");
    shards_run_until_idle(w);
    assert_int_equal(log_end(w, 1), before + 1);
    shards_run(w, 500);
    expect_reply_at_all_sites(w, "GET n", "$1\r\n2\r\n");
    expect_reply_at_all_sites(w, "DBSIZE", ":1\r\n");
    shards_free(w);
}

/* Siblings are distinguished by their dot (writer and sequence number), and a log entry
 * has only one dot. So several VSETs of one key in the same iteration need separate
 * entries. */
static void vsets_in_one_iteration_stay_separate_siblings(void **state)
{
    const struct policy siblings = policy_of(CONFLICT_SIBLINGS);
    struct shard_world *w = shards_new_leaderless(2, &siblings);
    char line[512], context[256];
    (void)state;

    vget_context(w, 1, "k", context);
    for (int i = 1; i <= 3; i++) {
        snprintf(line, sizeof line, "VSET k %s v%d", context, i);
        expect_in_same_iteration(w, 1, line, "+OK\r\n");
        expect_in_same_iteration(w, 1, "SET other 1", "+OK\r\n");
    }
    shards_run(w, 500);
    for (uint32_t id = 1; id <= 2; id++) {
        assert_int_equal(shards_submit(w, id, "VGET k"), SHARD_ACCEPTED);
        assert_non_null(
            strstr((const char *)w->reply.at, "*3\r\n$2\r\nv1\r\n$2\r\nv2\r\n$2\r\nv3\r\n"));
    }
    shards_free(w);
}

static void watch_detects_write_in_same_iteration(void **state)
{
    const struct policy crdt = policy_of(CONFLICT_CRDT);
    struct shard_world *w = shards_new_leaderless(2, &crdt);
    struct shard_watch watch = {.key = BYTES_OF("k")};
    const char *lines[] = {"SET seen 1"};
    (void)state;

    expect_in_same_iteration(w, 1, "SET k 1", "+OK\r\n");
    assert_int_equal(shards_watch(w, 1, watch.key, &watch.change), SHARD_ACCEPTED);
    assert_int_equal(shards_exec(w, 1, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*1\r\n+OK\r\n");
    expect_in_same_iteration(w, 1, "SET k 2", "+OK\r\n");
    assert_int_equal(shards_exec(w, 1, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    shards_free(w);
}

enum {
    TRANSFER_KEYS = 50,
    TRANSFER_VALUE_BYTES = 3500,
    /* Half of the time for which a transfer waits for an unreachable peer. */
    RESTART_RECOVERY_MS = 10000,
};

static void format_transfer_value(int key, char out[TRANSFER_VALUE_BYTES + 1])
{
    snprintf(out, TRANSFER_VALUE_BYTES + 1, "%0*d", TRANSFER_VALUE_BYTES, key);
}

/* Returns `n` replicas, of which only replica 1 has data. Replica 2 has begun to receive that data
 * in a rate-limited state transfer. Any other replica is partitioned. */
static struct shard_world *new_slow_transfer(uint32_t n, const struct policy *policy)
{
    struct shard_world *w = shards_new_leaderless(n, policy);
    char value[TRANSFER_VALUE_BYTES + 1], line[TRANSFER_VALUE_BYTES + 32];

    partition_all_sites(w, true);
    for (int i = 0; i < 6 * TRANSFER_KEYS; i++) {
        format_transfer_value(i % TRANSFER_KEYS, value);
        snprintf(line, sizeof line, "SET k%d %s", i % TRANSFER_KEYS, value);
        shards_expect(w, 1, line, "+OK\r\n");
    }
    shard_request_checkpoint(w->replicas[1].shard); /* The checkpoint truncates the log. */
    shards_run(w, 1000);
    w->rate.bytes_per_s = 10000;
    w->link_down[1][2] = w->link_down[2][1] = false;
    shards_run(w, 3000);
    assert_true(w->replicas[2].counts.snapshot_bytes_received > 0);
    assert_int_equal(w->replicas[2].counts.snapshots_installed, 0);
    return w;
}

static void expect_transferred_keys(struct shard_world *w, uint32_t id)
{
    char value[TRANSFER_VALUE_BYTES + 1], reply[TRANSFER_VALUE_BYTES + 32], line[32];

    assert_int_equal(w->replicas[id].counts.snapshots_installed, 1);
    for (int key = 0; key < TRANSFER_KEYS; key++) {
        format_transfer_value(key, value);
        snprintf(line, sizeof line, "GET k%d", key);
        snprintf(reply, sizeof reply, "$%d\r\n%s\r\n", TRANSFER_VALUE_BYTES, value);
        shards_expect(w, id, line, reply);
    }
}

static void state_transfer_starts_again_soon_after_sender_restarts(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = new_slow_transfer(2, &lww);
    (void)state;

    shards_crash(w, 1);
    shards_start(w, 1, false);
    w->rate.bytes_per_s = 0;
    shards_run(w, RESTART_RECOVERY_MS);
    expect_transferred_keys(w, 2);
    shards_free(w);
}

/* A replica sends only one state transfer at a time. */
static void sender_serves_another_site_soon_after_receiver_restarts(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = new_slow_transfer(3, &lww);
    (void)state;

    shards_crash(w, 2);
    shards_start(w, 2, false);
    /* A new request of replica 2 would replace the old transfer. */
    shards_isolate(w, 2, true);
    w->link_down[1][3] = w->link_down[3][1] = false;
    w->rate.bytes_per_s = 0;
    shards_run(w, RESTART_RECOVERY_MS);
    expect_transferred_keys(w, 3);
    shards_free(w);
}

/* The first message after a new connection restores the long timeout. */
static void state_transfer_survives_reconnect_and_later_partition(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = new_slow_transfer(2, &lww);
    (void)state;

    for (uint32_t id = 1; id <= 2; id++) {
        shard_on_peer_lost(w->replicas[id].shard, (struct server_id){3 - id}, w->now);
        shard_on_peer_up(w->replicas[id].shard, (struct server_id){3 - id}, w->now);
    }
    shards_run(w, 1000);
    assert_int_equal(w->replicas[2].counts.snapshots_installed, 0);
    partition_all_sites(w, true);
    shards_run(w, RESTART_RECOVERY_MS);
    w->rate.bytes_per_s = 0;
    partition_all_sites(w, false);
    shards_run(w, 3000);
    expect_transferred_keys(w, 2);
    assert_int_equal(w->replicas[1].counts.snapshots_sent, 1);
    shards_free(w);
}

/* Returns whether replica 2 would have to write to its disk for a forwarded GET. */
static bool forwarded_read_needs_disk(struct shard_world *w, const char *reply, bool avoids_disk)
{
    struct shard *s = w->replicas[2].shard;

    shards_expect(w, 2, "GET k", reply);
    shard_cover_reply_position(s, &(struct shard_position){0}, false, avoids_disk, &w->condition);
    return w->condition.index.v > shard_applied_index(s).v;
}

static void read_of_replicated_data_needs_no_disk_during_disk_failure(void **state)
{
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = shards_new_leaderless(3, &lww);
    (void)state;

    shards_expect(w, 1, "SET k 1", "+OK\r\n");
    shards_run(w, 2000);
    assert_false(forwarded_read_needs_disk(w, "$1\r\n1\r\n", true));
    assert_true(forwarded_read_needs_disk(w, "$1\r\n1\r\n", false));
    shards_run(w, 2000);

    /* Without a position, the client could go on to read the old value at replica 3. */
    w->replicas[3].disk_stalled = true;
    shards_expect(w, 1, "SET k 2", "+OK\r\n");
    shards_run(w, 2000);
    assert_true(forwarded_read_needs_disk(w, "$1\r\n2\r\n", true));
    w->replicas[3].disk_stalled = false;
    shards_run(w, 2000);
    shards_free(w);
}

/* A replica does not evict while its memtable is paused for a checkpoint. Here a delete shrinks
 * the memtable during that pause, so the checkpoint never begins. */
static void site_evicts_after_checkpoint_is_no_longer_needed(void **state)
{
    enum { MEMTABLE_BYTES = 32000, LIMIT_BYTES = 4000, VALUE_BYTES = 400, KEYS = 20 };
    const struct policy lww = policy_of(CONFLICT_LWW);
    struct shard_world *w = shards_new_leaderless(1, &lww);
    struct test_replica *r = &w->replicas[1];
    struct shard *s = r->shard;
    const struct log_index checkpoint = store_checkpoint_base(shard_store(s)).index;
    char line[MEMTABLE_BYTES + 32];
    (void)state;

    s->config.memtable_bytes_max = MEMTABLE_BYTES;
    r->disk_stalled = true;
    snprintf(line, sizeof line, "SET large %0*d", MEMTABLE_BYTES, 0);
    expect_in_same_iteration(w, 1, line, "+OK\r\n");
    shards_run(w, 50);
    assert_true(s->site->memtable_is_paused);
    expect_in_same_iteration(w, 1, "DEL large", ":1\r\n");
    shards_run(w, 50);
    r->disk_stalled = false;
    shards_run(w, 50);

    s->evict.options.policy = EVICT_LRU;
    s->evict.options.maxmemory_bytes = s->evict.options.part_bytes = LIMIT_BYTES;
    shards_run(w, 50);
    for (int key = 0; key < KEYS; key++) {
        snprintf(line, sizeof line, "SET k%d %0*d", key, VALUE_BYTES, key);
        shards_expect(w, 1, line, "+OK\r\n");
    }
    assert_in_range(shard_data_size(s).bytes, LIMIT_BYTES / 2, LIMIT_BYTES);
    snprintf(line, sizeof line, ":%d\r\n", KEYS - (int)r->counts.evicted);
    shards_expect(w, 1, "DBSIZE", line);
    /* A checkpoint would also have ended the pause. */
    assert_int_equal(store_checkpoint_base(shard_store(s)).index.v, checkpoint.v);
    shards_free(w);
}

static void edited_whole_document_keeps_its_ttl_after_an_eviction(void **state)
{
    struct policy whole = policy_of(CONFLICT_CRDT);
    (void)state;

    whole.has_whole_documents = true;
    struct shard_world *w = shards_new_leaderless(2, &whole);
    struct shard *s = w->replicas[1].shard;

    shards_expect(w, 1, "JSON.SET k $ [1]", "+OK\r\n");
    shards_expect(w, 1, "EXPIREAT k 4000000000", ":1\r\n");
    shards_run(w, 500);
    partition_all_sites(w, true);
    shards_expect(w, 2, "JSON.ARRAPPEND k . 2", ":2\r\n");
    const struct shard_evict_options unlimited = s->evict.options;
    s->evict.options.policy = EVICT_RANDOM;
    s->evict.options.maxmemory_bytes = s->evict.options.part_bytes = 1;
    for (int i = 0; i < 100 && w->replicas[1].counts.evicted == 0; i++) {
        shards_run(w, 50);
        (void)shard_remove_expired(s, w->wall, w->now);
    }
    shards_expect(w, 1, "EXISTS k", ":0\r\n");
    s->evict.options = unlimited;
    partition_all_sites(w, false);
    expect_reply_at_all_sites(w, "JSON.GET k", "$5\r\n[1,2]\r\n");
    expect_reply_at_all_sites(w, "EXPIRETIME k", ":4000000000\r\n");
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(isolated_sites_accept_writes_and_converge_later),
        cmocka_unit_test(remote_transaction_is_applied_atomically),
        cmocka_unit_test(crash_during_checkpoint_counts_no_key_twice),
        cmocka_unit_test(state_transfer_keeps_local_writes_of_receiver),
        cmocka_unit_test(tombstone_is_removed_after_all_sites_receive_delete),
        cmocka_unit_test(checkpoint_keeps_ttl_extension),
        cmocka_unit_test(edited_whole_document_keeps_its_ttl_after_an_eviction),
        cmocka_unit_test(replay_applies_ttl_extension_to_later_write),
        cmocka_unit_test(ttl_extension_covers_write_of_removed_site),
        cmocka_unit_test(site_reports_peer_lag_tombstones_and_conflicts),
        cmocka_unit_test(vset_replaces_only_siblings_in_its_context),
        cmocka_unit_test(sites_with_same_writes_have_same_digest),
        cmocka_unit_test(backup_contains_all_visible_values_and_siblings),
        cmocka_unit_test(moved_client_waits_for_its_write_even_if_origin_is_down),
        cmocka_unit_test(write_is_lost_only_after_each_site_has_reported),
        cmocka_unit_test(writes_in_one_iteration_share_one_site_entry),
        cmocka_unit_test(vsets_in_one_iteration_stay_separate_siblings),
        cmocka_unit_test(watch_detects_write_in_same_iteration),
        cmocka_unit_test(state_transfer_starts_again_soon_after_sender_restarts),
        cmocka_unit_test(sender_serves_another_site_soon_after_receiver_restarts),
        cmocka_unit_test(state_transfer_survives_reconnect_and_later_partition),
        cmocka_unit_test(read_of_replicated_data_needs_no_disk_during_disk_failure),
        cmocka_unit_test(site_evicts_after_checkpoint_is_no_longer_needed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
