/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a wrong data size is counted again. */
#include "shard/evict/limit.h"
#include "shard/replica/repair.h"
#include "shard/shard_world.h"
#include "store/disk/record.h"

struct removal {
    struct kv_job job;
    struct engine_key key;
};

static int remove_record(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove(txn, engine_key_bytes(&((struct removal *)(void *)job)->key));
}

/* Restarts replica `id` without the stored record of the key `name`. */
static void restart_without_record(struct shard_world *w, uint32_t id, struct bytes name)
{
    struct kv_memory *kv = w->replicas[id].kv;
    struct removal j = {
        .job = {.run = remove_record, .writes = true, .ops = kv_memory_as_kv(kv).ops}};

    (void)shards_digest(w, id);
    shards_crash(w, id);
    engine_key_for_item(&j.key, 1, key_position_of(name).v, name);
    assert_int_equal(kv_memory_run_job(kv, &j.job, 0), 0);
    shards_start(w, id, false);
}

static void set_maxmemory_on_all_replicas(struct shard_world *w)
{
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        w->replicas[id].shard->evict.options.maxmemory_bytes =
            w->replicas[id].shard->evict.options.part_bytes = 1 << 20;
}

static void make_replica_leader(struct shard_world *w, uint32_t to)
{
    shards_run(w, 500);
    const uint32_t from = shards_await_leader(w);
    if (from != to)
        shard_transfer_leadership(w->replicas[from].shard, (struct server_id){to}, w->now);
    shards_run(w, 500);
    assert_int_equal(shards_await_leader(w), to);
}

static void repair_corrects_data_size_logged_by_corrupt_leader(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t healthy = shards_await_leader(w), corrupt = shards_follower(w, healthy, 0);
    struct shard *leader = w->replicas[healthy].shard;

    (void)state;
    set_maxmemory_on_all_replicas(w);
    shards_expect(w, healthy, "SET key value", "+OK\r\n");
    shards_assert_equal(w);
    const uint64_t bytes = shard_data_size(leader).bytes;
    assert_true(bytes > 0);

    restart_without_record(w, corrupt, BYTES_OF("key"));
    set_maxmemory_on_all_replicas(w);
    make_replica_leader(w, corrupt);
    shards_expect(w, corrupt, "SET key value", "+OK\r\n");
    make_replica_leader(w, healthy);
    assert_int_equal(shard_data_size(leader).bytes, 2 * bytes);

    shard_send_snapshot(leader, (struct server_id){corrupt}, shard_applied_index(leader), w->now);
    shards_run(w, 500);
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        assert_int_equal(shard_data_size(w->replicas[id].shard).bytes, bytes);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(repair_corrects_data_size_logged_by_corrupt_leader),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
