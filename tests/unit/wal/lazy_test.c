/* SPDX-License-Identifier: Apache-2.0 */
/* Tests lazy records in the write-ahead log, which are written immediately but synced
 * later. The tests check when such records are synced, and which are lost in a process
 * crash or a power failure. */
#include "unit.h"

#include "wal/wal_state.h"
#include "wal_disk.h"

enum { SEGMENT = 4096 };

static struct world *world_lazy(void)
{
    struct world *w = world_new(1, SEGMENT);

    w->config.sync_every_ns = NS_PER_SEC;
    world_start(w);
    w->now.ns += NS_PER_SEC;
    world_run(w); /* The first batch after a start is always synced, so finish it here. */
    return w;
}

/* Appends an entry, runs the log until it is idle, and returns the entry's end LSN. */
static uint64_t put(struct world *w, uint64_t index, bool lazy)
{
    const struct wal_record record = {
        .kind = WAL_ENTRY,
        .group = {1},
        .index = {index},
        .term = {1},
        .lazy = lazy,
        .body = BYTES_OF("twelve bytes"),
    };
    const uint64_t lsn = world_append(w, &record);

    world_run(w);
    return lsn;
}

static uint32_t syncs_queued(const struct world *w)
{
    uint32_t n = 0;

    for (size_t i = w->queue_at; i < w->queue_n; i++)
        n += w->queue[i].kind == WAL_OP_SYNC;
    return n;
}

static void a_batch_of_lazy_records_is_written_and_not_synced(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    const uint64_t before = w->durable;
    const uint64_t lsn = put(w, 2, true);
    assert_int_equal(w->out.written.v, lsn);
    assert_int_equal(w->durable, before);
    assert_int_equal(syncs_queued(w), 0);
    world_free(w);
}

static void it_outlives_the_process_and_not_the_power(void **state)
{
    (void)state;
    for (int power = 0; power < 2; power++) {
        struct world *w = world_lazy();
        put(w, 1, false);
        put(w, 2, true);
        put(w, 3, true);
        world_stop(w);
        if (power) disk_crash(w->disk, DISK_LOSE_ALL);
        world_start(w);
        assert_true(w->opened);
        assert_int_equal(w->n_damage, 0);
        assert_int_equal(kept_entries(&w->recovered), power ? 1 : 3);
        world_free(w);
    }
}

static void what_must_be_synced_takes_along_what_need_not(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    put(w, 2, true);
    const uint64_t lsn = put(w, 3, false);
    assert_int_equal(w->durable, lsn);
    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_int_equal(kept_entries(&w->recovered), 3);
    world_free(w);
}

static void nothing_waits_longer_than_it_may(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    uint64_t index = 2, lsn = 0;
    for (; index < 40; index++) { /* Write every 30 ms, so that the log is never idle. */
        w->now.ns += 30 * NS_PER_MS;
        lsn = put(w, index, true);
    }
    assert_true(w->durable > 0);
    assert_true(lsn - w->durable < 40 * 128);
    assert_true(w->durable > 20 * 64);
    world_free(w);
}

/* New batches are written during a background sync, and must not count as covered by that
 * sync. */
static void nothing_waits_for_a_sync_beside(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    const uint64_t before = put(w, 2, true);
    w->now.ns += w->config.sync_every_ns;
    /* The test disk performs this write before the background sync. */
    const uint64_t lsn = put(w, 3, true);
    assert_int_equal(w->out.written.v, lsn);
    assert_int_equal(w->durable, before);
    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_true(kept_entries(&w->recovered) >= 2);
    world_free(w);
}

static void the_room_of_a_burst_is_given_back_once_it_is_synced(void **state)
{
    static const uint8_t body[10000];
    struct world *w = world_new(1, 16 << 20);
    struct wal_record record = {
        .kind = WAL_ENTRY, .group = {1}, .term = {1}, .lazy = true, .body = {body, sizeof body}};
    (void)state;
    w->config.sync_every_ns = NS_PER_SEC;
    world_start(w);
    put(w, 1, false);
    const size_t before = w->mem.used;
    for (record.index.v = 2; record.index.v < 400; record.index.v++) {
        world_append(w, &record);
        world_run(w);
    }
    assert_true(w->mem.used > before + (3 << 20));
    world_idle(w);
    assert_true(w->mem.used < before + (1 << 20));
    world_free(w);
}

static void an_idle_log_is_synced_by_its_mark(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    const uint64_t lsn = put(w, 2, true);
    world_idle(w);
    assert_true(w->durable >= lsn);
    world_free(w);
}

/* Otherwise a new segment's header would wrongly imply that the previous segment is
 * durable. */
static void a_segment_is_synced_before_the_next_one_begins(void **state)
{
    (void)state;
    for (enum disk_loss loss = DISK_LOSE_ALL; loss <= DISK_LOSE_SOME; loss++) {
        struct world *w = world_lazy();
        put(w, 1, false);
        uint64_t index = 2;
        for (; index < 120; index++)
            put(w, index, true);
        /* Only the last segment can have unsynced records. */
        assert_true(w->durable > SEGMENT);
        world_stop(w);
        disk_crash(w->disk, loss);
        world_start(w);
        assert_true(w->opened);
        assert_int_equal(w->n_damage, 0);
        assert_true(kept_entries(&w->recovered) > 50);
        world_free(w);
    }
}

/* Records that wait for a new segment on a full disk must not delay the sync of records
 * that are already written. */
static void what_is_written_is_synced_though_the_disk_is_full(void **state)
{
    (void)state;
    struct world *w = world_new(1, SEGMENT);
    uint64_t index = 1;
    w->config.sync_every_ns = NS_PER_SEC;
    w->disk->bytes_max = 2 * SEGMENT + 100;
    world_start(w);
    w->now.ns += NS_PER_SEC;
    world_run(w);
    put(w, index, false);
    while (w->wal->shortage_errno == 0) /* A real server refuses client writes earlier. */
        put(w, ++index, true);
    put(w, ++index, true);
    const uint64_t written = w->out.written.v;
    assert_true(w->durable < written);
    assert_true(written < w->wal->end);
    assert_true(w->out.wake_at.ns > w->now.ns && w->out.wake_at.ns <= w->now.ns + NS_PER_SEC);

    w->now = w->out.wake_at;
    world_turn(w);
    assert_int_equal(syncs_queued(w), 1);
    world_turn(w);
    assert_int_equal(syncs_queued(w), 1); /* Only one sync is pending at a time. */
    world_run(w);
    assert_true(w->full);
    assert_int_equal(w->durable, written);
    /* There is nothing to sync until space is free. */
    assert_int_equal(w->out.wake_at.ns, 0);
    w->now.ns += 2 * NS_PER_SEC;
    world_turn(w);
    assert_int_equal(syncs_queued(w), 0);
    w->disk->bytes_max = 0;
    wal_allow_retry(w->wal);
    world_run(w);
    assert_false(w->full);
    /* The waiting records are overdue, so they are synced immediately. */
    assert_int_equal(w->durable, w->wal->end);

    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_int_equal(w->n_damage, 0);
    assert_int_equal(kept_entries(&w->recovered), index);
    world_free(w);
}

/* Entries may be evicted from memory once written, so they must be readable from disk
 * even before their sync. */
static void written_entries_are_read_back(void **state)
{
    struct world *w = world_lazy();
    (void)state;
    put(w, 1, false);
    put(w, 2, true);
    put(w, 3, true);
    world_read(w, 1, 1, 3, 4096);
    assert_true(w->read_done);
    assert_false(w->read_failed);
    assert_int_equal(w->read.n, 3);
    world_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_batch_of_lazy_records_is_written_and_not_synced),
        cmocka_unit_test(it_outlives_the_process_and_not_the_power),
        cmocka_unit_test(what_must_be_synced_takes_along_what_need_not),
        cmocka_unit_test(nothing_waits_longer_than_it_may),
        cmocka_unit_test(nothing_waits_for_a_sync_beside),
        cmocka_unit_test(the_room_of_a_burst_is_given_back_once_it_is_synced),
        cmocka_unit_test(an_idle_log_is_synced_by_its_mark),
        cmocka_unit_test(a_segment_is_synced_before_the_next_one_begins),
        cmocka_unit_test(what_is_written_is_synced_though_the_disk_is_full),
        cmocka_unit_test(written_entries_are_read_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
