/* SPDX-License-Identifier: Apache-2.0 */
/* Tests lazy records in the write-ahead log, which are written immediately but synced
 * later. The tests check when such records are synced, and which are lost in a process
 * crash or a power failure. */
#include "unit.h"

#include "wal/wal_state.h"
#include "wal_disk.h"

enum { SEGMENT_BYTES = 4096 };

static struct world *start_lazy_world(void)
{
    struct world *w = world_new(1, SEGMENT_BYTES);

    w->config.sync_every_ns = NS_PER_SEC;
    world_start(w);
    w->now.ns += NS_PER_SEC;
    world_run(w); /* The first batch after a start is always synced, so finish it here. */
    return w;
}

/* Appends an entry, runs the log until it is idle, and returns the entry's end LSN. */
static uint64_t append_and_run(struct world *w, uint64_t index, bool lazy)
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

static uint32_t count_queued_syncs(const struct world *w)
{
    uint32_t n = 0;

    for (size_t i = w->queue_at; i < w->queue_n; i++)
        n += w->queue[i].kind == WAL_OP_SYNC;
    return n;
}

static void lazy_batch_is_written_without_sync(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    const uint64_t before = w->durable;
    const uint64_t lsn = append_and_run(w, 2, true);
    assert_int_equal(w->out.written.v, lsn);
    assert_int_equal(w->durable, before);
    assert_int_equal(count_queued_syncs(w), 0);
    world_free(w);
}

static void lazy_records_survive_crash_but_not_power_loss(void **state)
{
    (void)state;
    for (int loses_power = 0; loses_power < 2; loses_power++) {
        struct world *w = start_lazy_world();
        append_and_run(w, 1, false);
        append_and_run(w, 2, true);
        append_and_run(w, 3, true);
        world_stop(w);
        if (loses_power) disk_crash(w->disk, DISK_LOSE_ALL);
        world_start(w);
        assert_true(w->opened);
        assert_int_equal(w->n_corrupt_ranges, 0);
        assert_int_equal(record_list_n_entries(&w->recovered), loses_power ? 1 : 3);
        world_free(w);
    }
}

static void synced_record_makes_earlier_lazy_records_durable(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    append_and_run(w, 2, true);
    const uint64_t lsn = append_and_run(w, 3, false);
    assert_int_equal(w->durable, lsn);
    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_int_equal(record_list_n_entries(&w->recovered), 3);
    world_free(w);
}

static void busy_log_syncs_lazy_records_periodically(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    uint64_t index = 2, lsn = 0;
    for (; index < 40; index++) { /* Write every 30 ms, so that the log is never idle. */
        w->now.ns += 30 * NS_PER_MS;
        lsn = append_and_run(w, index, true);
    }
    assert_true(w->durable > 0);
    assert_true(lsn - w->durable < 40 * 128);
    assert_true(w->durable > 20 * 64);
    world_free(w);
}

/* New batches are written during a background sync, and must not count as covered by that
 * sync. */
static void background_sync_does_not_block_or_cover_new_writes(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    const uint64_t before = append_and_run(w, 2, true);
    w->now.ns += w->config.sync_every_ns;
    /* The test disk performs this write before the background sync. */
    const uint64_t lsn = append_and_run(w, 3, true);
    assert_int_equal(w->out.written.v, lsn);
    assert_int_equal(w->durable, before);
    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_true(record_list_n_entries(&w->recovered) >= 2);
    world_free(w);
}

static void burst_memory_is_freed_after_sync(void **state)
{
    static const uint8_t body[10000];
    struct world *w = world_new(1, 16 << 20);
    struct wal_record record = {
        .kind = WAL_ENTRY, .group = {1}, .term = {1}, .lazy = true, .body = {body, sizeof body}};
    (void)state;
    w->config.sync_every_ns = NS_PER_SEC;
    world_start(w);
    append_and_run(w, 1, false);
    const size_t before = w->mem.used;
    for (record.index.v = 2; record.index.v < 400; record.index.v++) {
        world_append(w, &record);
        world_run(w);
    }
    assert_true(w->mem.used > before + WAL_BACKGROUND_SYNC_BYTES);
    world_run_until_watermark(w);
    assert_true(w->mem.used < before + (1 << 20));
    world_free(w);
}

static void idle_watermark_syncs_lazy_records(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    const uint64_t lsn = append_and_run(w, 2, true);
    world_run_until_watermark(w);
    assert_true(w->durable >= lsn);
    world_free(w);
}

/* Otherwise a new segment's header would wrongly imply that the previous segment is
 * durable. */
static void segment_is_synced_before_next_one_starts(void **state)
{
    (void)state;
    for (enum disk_loss loss = DISK_LOSE_ALL; loss <= DISK_LOSE_SOME; loss++) {
        struct world *w = start_lazy_world();
        append_and_run(w, 1, false);
        uint64_t index = 2;
        for (; index < 120; index++)
            append_and_run(w, index, true);
        /* Only the last segment can have unsynced records. */
        assert_true(w->durable > SEGMENT_BYTES);
        world_stop(w);
        disk_crash(w->disk, loss);
        world_start(w);
        assert_true(w->opened);
        assert_int_equal(w->n_corrupt_ranges, 0);
        assert_true(record_list_n_entries(&w->recovered) > 50);
        world_free(w);
    }
}

/* Records that wait for a new segment on a full disk must not delay the sync of records
 * that are already written. */
static void written_records_are_synced_on_full_disk(void **state)
{
    (void)state;
    struct world *w = world_new(1, SEGMENT_BYTES);
    uint64_t index = 1;
    w->config.sync_every_ns = NS_PER_SEC;
    w->disk->bytes_max = 2 * SEGMENT_BYTES + 100;
    world_start(w);
    w->now.ns += NS_PER_SEC;
    world_run(w);
    append_and_run(w, index, false);
    while (w->wal->shortage_errno == 0) /* A real server refuses client writes earlier. */
        append_and_run(w, ++index, true);
    append_and_run(w, ++index, true);
    const uint64_t written = w->out.written.v;
    assert_true(w->durable < written);
    assert_true(written < w->wal->end);
    assert_true(w->out.wake_at.ns > w->now.ns && w->out.wake_at.ns <= w->now.ns + NS_PER_SEC);

    w->now = w->out.wake_at;
    world_end_iteration(w);
    assert_int_equal(count_queued_syncs(w), 1);
    world_end_iteration(w);
    assert_int_equal(count_queued_syncs(w), 1); /* Only one sync is pending at a time. */
    world_run(w);
    assert_true(w->full);
    assert_int_equal(w->durable, written);
    /* There is nothing to sync until space is free. */
    assert_int_equal(w->out.wake_at.ns, 0);
    w->now.ns += 2 * NS_PER_SEC;
    world_end_iteration(w);
    assert_int_equal(count_queued_syncs(w), 0);
    w->disk->bytes_max = 0;
    wal_allow_retry(w->wal);
    world_run(w);
    assert_false(w->full);
    /* The waiting records are overdue, so they are synced immediately. */
    assert_int_equal(w->durable, w->wal->end);

    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_int_equal(w->n_corrupt_ranges, 0);
    assert_int_equal(record_list_n_entries(&w->recovered), index);
    world_free(w);
}

/* Entries may be evicted from memory once written, so they must be readable from disk
 * even before their sync. */
static void unsynced_entries_are_readable(void **state)
{
    struct world *w = start_lazy_world();
    (void)state;
    append_and_run(w, 1, false);
    append_and_run(w, 2, true);
    append_and_run(w, 3, true);
    world_read(w, 1, 1, 3, 4096);
    assert_true(w->read_done);
    assert_false(w->read_failed);
    assert_int_equal(w->read.n, 3);
    world_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lazy_batch_is_written_without_sync),
        cmocka_unit_test(lazy_records_survive_crash_but_not_power_loss),
        cmocka_unit_test(synced_record_makes_earlier_lazy_records_durable),
        cmocka_unit_test(busy_log_syncs_lazy_records_periodically),
        cmocka_unit_test(background_sync_does_not_block_or_cover_new_writes),
        cmocka_unit_test(burst_memory_is_freed_after_sync),
        cmocka_unit_test(idle_watermark_syncs_lazy_records),
        cmocka_unit_test(segment_is_synced_before_next_one_starts),
        cmocka_unit_test(written_records_are_synced_on_full_disk),
        cmocka_unit_test(unsynced_entries_are_readable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
