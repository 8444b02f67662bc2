/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the write-ahead log on a simulated disk with injected faults (see wal_disk.h).
 * Ids such as R101 are scenarios in tests/scenarios.md. */
#include <errno.h>
#include <stdio.h>

#include "unit.h"
#include "wal/wal_state.h"
#include "wal_disk.h"

/* Asserts that the entries in `list` have exactly the serial numbers `from` to `upto`, in
 * order. */
static void expect_entries(const struct record_list *list, uint64_t from, uint64_t upto)
{
    uint64_t next = from;

    for (size_t i = 0; i < list->n; i++) {
        if (list->at[i].record.kind != WAL_ENTRY) continue;
        assert_int_equal(record_copy_serial(&list->at[i]), next);
        next++;
    }
    assert_int_equal(next, upto + 1);
}

static void append_entries(struct world *w, uint64_t from, uint64_t upto, size_t len)
{
    for (uint64_t i = from; i <= upto; i++)
        world_append_entry(w, 1, i, i, len);
    world_run(w);
}

/* Returns whether some group still needs the oldest segment. */
static bool is_oldest_segment_needed(const struct world *w)
{
    if (w->wal->n_segments < 2) return false;
    /* Use a copy, because wal_segment_is_needed() advances the segment's cursor. */
    struct wal_segment oldest = w->wal->segments[0];
    return wal_segment_is_needed(w->wal, &oldest);
}

static void restart_log(struct world *w)
{
    world_stop(w);
    world_start(w);
}

static struct disk_file *find_file_by_magic(struct world *w, const char *magic)
{
    for (uint32_t i = 0; i < w->disk->n_files; i++)
        if (w->disk->files[i].exists && memcmp(w->disk->files[i].cached, magic, 6) == 0)
            return &w->disk->files[i];
    return NULL;
}

static void new_log_opens_empty_and_preallocates_segment(void **state)
{
    (void)state;
    struct world *w = world_new(1, 4096);
    world_start(w);

    assert_true(w->opened);
    assert_int_equal(w->recovered.n, 0);
    assert_false(w->torn);
    world_run(w);
    assert_int_equal(w->disk->n_files, 1);
    world_free(w);
}

static void synced_entries_are_recovered_in_order(void **state)
{
    (void)state;
    struct world *w = world_new(2, 4096);
    world_start(w);
    append_entries(w, 1, 300, 40);
    assert_int_equal(w->durable, w->wal->end);

    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 0);
    assert_false(w->torn);
    expect_entries(&w->recovered, 1, 300);
    /* Appending continues after the recovered entries. */
    append_entries(w, 301, 400, 40);
    restart_log(w);
    expect_entries(&w->recovered, 1, 400);
    world_free(w);
}

/* R104: no record is reported as durable before its sync. */
static void durable_lsn_advances_on_sync_not_on_write(void **state)
{
    (void)state;
    struct world *w = world_new(3, 4096);
    world_start(w);
    append_entries(w, 1, 3, 40);
    const uint64_t before = w->durable;
    world_append_entry(w, 1, 4, 4, 40);
    world_end_iteration(w);
    assert_int_equal(w->durable, before);
    assert_true(world_perform_op(w)); /* Performs the write. */
    assert_int_equal(w->durable, before);
    assert_true(world_perform_op(w)); /* Performs the sync. */
    assert_int_equal(w->durable, w->wal->end);
    world_free(w);
}

static void mutant_durable_before_sync_is_detected(void **state)
{
    (void)state;
    struct world *w = world_new(3, 4096);
    w->config.mutant = "durable_before_sync";
    world_start(w);
    append_entries(w, 1, 3, 40);
    world_append_entry(w, 1, 4, 4, 40);
    world_end_iteration(w);
    assert_true(world_perform_op(w));
    assert_int_equal(w->durable, w->wal->end);
    world_free(w);
}

/* R116: the entries of all groups in one event loop iteration share one write and one
 * sync. */
static void all_groups_share_one_write_and_one_sync(void **state)
{
    (void)state;
    struct world *w = world_new(4, 1 << 16);
    world_start(w);
    append_entries(w, 1, 1, 8);
    for (uint32_t g = 1; g <= 20; g++)
        world_append_entry(w, g, g == 1 ? 2 : 1, g, 8);
    const uint64_t before = w->disk->n_ops;
    world_run(w);
    assert_int_equal(w->disk->n_ops - before, 2);
    world_free(w);
}

/* The kernel would read a page from the disk if the first write covered only a part. */
static void first_write_to_page_covers_entire_page(void **state)
{
    enum { PAGE = 4096, SEGMENT = 16 * PAGE, ENTRIES = 200 };
    (void)state;
    struct world *w = world_new(4, SEGMENT);
    uint64_t filled = PAGE;

    world_start(w);
    append_entries(w, 1, 1, 8);
    for (uint64_t i = 2; i <= ENTRIES; i++) {
        world_append_entry(w, 1, i, i, 64);
        world_end_iteration(w);
        const struct wal_op op = w->queue[w->queue_at];
        assert_int_equal(op.kind, WAL_OP_WRITE);
        if (op.offset + op.length > filled) {
            filled += PAGE;
            assert_int_equal(op.offset + op.length, filled);
        } else {
            assert_int_equal(op.length, wal_record_size(sizeof(uint64_t) + 64));
        }
        world_run(w);
    }
    assert_true(filled > 4 * PAGE);
    restart_log(w);
    assert_false(w->torn);
    expect_entries(&w->recovered, 1, ENTRIES);
    world_free(w);
}

/* R116: a truncation in one group does not affect other groups. */
static void truncation_does_not_affect_other_groups(void **state)
{
    (void)state;
    struct world *w = world_new(5, 4096);
    world_start(w);
    for (uint64_t i = 1; i <= 100; i++) {
        world_append_entry(w, 1, i, i, 20);
        world_append_entry(w, 2, i, 1000 + i, 20);
    }
    for (uint64_t i = 50; i <= 60; i++)
        world_append_entry(w, 1, i, 5000 + i, 20);
    world_run(w);
    for (int round = 0; round < 2; round++) {
        world_read(w, 1, 40, 100, 1 << 20);
        assert_int_equal(w->read.n, 21);
        for (uint64_t i = 0; i < 21; i++)
            assert_int_equal(record_copy_serial(&w->read.at[i]), i < 10 ? 40 + i : 5040 + i);
        world_read(w, 2, 40, 100, 1 << 20);
        assert_int_equal(w->read.n, 61);
        assert_int_equal(record_copy_serial(&w->read.at[60]), 1100);
        restart_log(w); /* The second round checks the index that recovery rebuilds. */
    }
    world_free(w);
}

/* R101: the last record is torn at each of its bytes in turn. The earlier, acknowledged
 * records must survive. */
static void torn_last_record_is_dropped_at_every_offset(void **state)
{
    (void)state;
    const uint64_t size = wal_record_size(48);
    for (uint64_t length = 0; length < size; length++) {
        struct world *w = world_new(6, 4096);
        world_start(w);
        append_entries(w, 1, 5, 40);
        world_append_entry(w, 1, 6, 6, 40);
        world_end_iteration(w);
        struct wal_op write = w->queue[w->queue_at];
        assert_int_equal(write.kind, WAL_OP_WRITE);
        struct disk_file *f = disk_find_file(w->disk, write.file);
        memcpy(f->cached + write.offset, write.data.at, length);

        world_stop(w);
        world_start(w);
        assert_true(w->opened);
        assert_int_equal(w->n_corrupt_ranges, 0);
        expect_entries(&w->recovered, 1, 5);
        append_entries(w, 6, 9, 40);
        restart_log(w);
        assert_int_equal(w->n_corrupt_ranges, 0);
        expect_entries(&w->recovered, 1, 9);
        world_free(w);
    }
}

/* Intact records after a torn one are dropped, and must not reappear when a new record
 * fills the gap before them. */
static void records_after_torn_record_never_reappear(void **state)
{
    (void)state;
    struct world *w = world_new(7, 8192);
    world_start(w);
    append_entries(w, 1, 5, 40);
    for (uint64_t i = 6; i <= 12; i++)
        world_append_entry(w, 1, i, i, 40);
    world_end_iteration(w);
    struct wal_op write = w->queue[w->queue_at];
    struct disk_file *f = disk_find_file(w->disk, write.file);
    memcpy(f->cached + write.offset, write.data.at, write.length);
    /* The first record of the batch did not reach the disk. */
    memset(f->cached + write.offset, 0xaa, 100);

    restart_log(w);
    assert_true(w->torn);
    assert_int_equal(w->n_corrupt_ranges, 0);
    expect_entries(&w->recovered, 1, 5);
    /* Append an entry with the same size and LSN as the lost one. */
    world_append_entry(w, 1, 6, 6, 40);
    world_run(w);
    restart_log(w);
    expect_entries(&w->recovered, 1, 6);
    assert_int_equal(w->n_corrupt_ranges, 0);
    world_free(w);
}

/* For each offset in [from, upto) of the only segment in use, corrupts that byte,
 * restarts the log and calls `verify`. */
static void corrupt_each_byte(struct world *w, uint64_t from, uint64_t upto,
                              void (*verify)(struct world *w, uint64_t at))
{
    struct disk *clean = disk_copy(w->disk);

    for (uint64_t at = from; at < upto; at++) {
        world_stop(w);
        disk_free(w->disk);
        w->disk = disk_copy(clean);
        struct disk_file *f = find_file_by_magic(w, "SNTWAL");
        f->cached[at] ^= (uint8_t)(1 + prng_below(&w->disk->prng, 255));
        memcpy(f->durable, f->cached, f->length);
        world_start(w);
        verify(w, at);
    }
    disk_free(clean);
}

static void expect_one_corrupt_entry(struct world *w, uint64_t lost, uint64_t upto)
{
    assert_true(w->opened);
    assert_false(w->torn);
    assert_int_equal(w->n_corrupt_ranges, 1);
    uint64_t next = 1;
    for (size_t i = 0; i < w->recovered.n; i++) {
        if (w->recovered.at[i].record.kind != WAL_ENTRY) continue;
        if (next == lost) next++;
        assert_int_equal(record_copy_serial(&w->recovered.at[i]), next);
        next++;
    }
    if (next == lost) next++;
    assert_int_equal(next, upto + 1);
}

static void expect_middle_entry_lost(struct world *w, uint64_t at)
{
    (void)at;
    expect_one_corrupt_entry(w, 5, 9);
    assert_int_equal(w->corrupt_ranges[0].upto.v - w->corrupt_ranges[0].from.v,
                     wal_record_size(45));
}

/* R102: a corrupt byte in an acknowledged record is reported as corruption, and all other
 * records survive. */
static void corrupt_byte_in_synced_record_is_reported(void **state)
{
    (void)state;
    struct world *w = world_new(8, 4096);
    world_start(w);
    append_entries(w, 1, 8, 37);
    append_entries(w, 9, 9, 37);
    const uint64_t size = wal_record_size(45);
    corrupt_each_byte(w, 64 + 4 * size, 64 + 5 * size, expect_middle_entry_lost);
    world_free(w);
}

static void expect_last_entry_lost(struct world *w, uint64_t at)
{
    (void)at;
    expect_one_corrupt_entry(w, 9, 9);
}

/* R102: once a MARK record follows, corruption in the last batch is not mistaken for a
 * torn tail. */
static void corrupt_last_batch_is_reported_after_watermark(void **state)
{
    (void)state;
    struct world *w = world_new(9, 4096);
    world_start(w);
    append_entries(w, 1, 9, 37);
    world_run_until_watermark(w);
    const uint64_t size = wal_record_size(45);
    corrupt_each_byte(w, 64 + 8 * size, 64 + 9 * size, expect_last_entry_lost);
    world_free(w);
}

static void expect_unreported_loss(struct world *w, uint64_t at)
{
    (void)at;
    assert_int_equal(w->n_corrupt_ranges, 0);
    assert_true(record_list_n_entries(&w->recovered) < 9);
}

static void mutant_corrupt_tail_is_torn_is_detected(void **state)
{
    (void)state;
    struct world *w = world_new(9, 4096);
    w->config.mutant = "tail_damage_is_torn";
    world_start(w);
    append_entries(w, 1, 9, 37);
    world_run_until_watermark(w);
    corrupt_each_byte(w, 64 + 3 * wal_record_size(45) + 20, 64 + 3 * wal_record_size(45) + 24,
                      expect_unreported_loss);
    world_free(w);
}

static void truncate_file(struct world *w, uint32_t file, uint64_t length)
{
    struct disk_file *f = disk_find_file(w->disk, file);

    world_stop(w);
    f->length = length;
}

/* Asserts that recovery returned the `n_retained` old entries and then the `n_added` new ones,
 * without a gap and without any dropped entry. */
static void expect_old_then_new_entries(struct world *w, uint64_t n_retained, uint64_t n_added)
{
    uint64_t next = 1;

    for (size_t i = 0; i < w->recovered.n; i++) {
        if (w->recovered.at[i].record.kind != WAL_ENTRY) continue;
        const uint64_t serial = record_copy_serial(&w->recovered.at[i]);
        assert_int_equal(serial, next <= n_retained ? next : 1000 + next);
        next++;
    }
    assert_int_equal(next, n_retained + n_added + 1);
}

static void check_truncated_file_recovery(struct world *w, uint64_t length, uint64_t n,
                                          uint64_t size)
{
    const uint64_t end = WAL_SEGMENT_HEADER_BYTES + n * size;
    const uint64_t n_complete = length < WAL_SEGMENT_HEADER_BYTES
                                    ? 0
                                    : (length - WAL_SEGMENT_HEADER_BYTES) / size;
    const uint64_t n_retained = n_complete < n ? n_complete : n;

    world_start(w);
    assert_true(w->opened);
    assert_false(w->torn);
    /* An empty file is not corruption, because its creation may have been interrupted. */
    assert_int_equal(w->n_corrupt_ranges, length > 0 && length < end + WAL_RECORD_HEADER_BYTES);
    expect_old_then_new_entries(w, n_retained, 0);
    if (w->n_corrupt_ranges > 0) {
        assert_int_equal(w->corrupt_ranges[0].from.v, WAL_LSN_FIRST + n_retained * size);
        assert_true(w->corrupt_ranges[0].upto.v >= WAL_LSN_FIRST + n * size || length < 64);
    }
    /* The log continues in other files. Each restart reports the corruption again until
     * the truncated segment is retired. */
    for (uint64_t i = n_retained + 1; i <= n_retained + 4; i++)
        world_append_entry(w, 1, i, 1000 + i, 40);
    world_run(w);
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, length > 0 && length < end + WAL_RECORD_HEADER_BYTES);
    expect_old_then_new_entries(w, n_retained, 4);
}

static void check_segments_roll_over(struct world *w, uint64_t from)
{
    for (uint64_t i = from; i < from + 400; i++) {
        world_append_entry(w, 1, i, i, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
        world_run(w);
    }
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 0);
    for (uint32_t i = 0; i < w->disk->n_files; i++)
        assert_true(!w->disk->files[i].exists || w->disk->files[i].length == 4096);
}

/* R101, R102: a segment's header stores the length of the file, so a shorter file has
 * been truncated and may have lost acknowledged records. Recovery returns all complete
 * records, and reports corruption instead of a torn tail. */
static void truncated_last_segment_is_reported_as_corrupt(void **state)
{
    (void)state;
    const uint64_t n = 5, size = wal_record_size(48);
    for (uint64_t length = 0; length < 4096; length++) {
        struct world *w = world_new(31, 4096);
        world_start(w);
        append_entries(w, 1, n, 40);
        truncate_file(w, wal_last_segment(w->wal)->file, length);
        check_truncated_file_recovery(w, length, n, size);
        if (length % 16 == 0) check_segments_roll_over(w, 10);
        world_free(w);
    }
}

/* Like the previous test, but the truncated file is recycled and is not the last
 * segment. */
static void truncated_older_segment_is_corrupt_if_records_are_lost(void **state)
{
    (void)state;
    for (uint64_t length = 8; length < 4096; length += 56) {
        struct world *w = world_new(32, 4096);
        world_start(w);
        for (uint64_t i = 1; i <= 400; i++) {
            world_append_entry(w, 1, i, i, 40);
            if (i < 300) wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
            world_run(w);
        }
        const struct wal_segment *s = &w->wal->segments[1];
        const uint64_t end = wal_file_offset(s, s->end), base = s->base;
        truncate_file(w, s->file, length);
        world_start(w);
        assert_true(w->opened);
        /* If the header is lost too, the gap in the segment numbers is reported as a
         * second corruption. */
        assert_int_equal(w->n_corrupt_ranges, length < WAL_SEGMENT_HEADER_BYTES ? 2 : length < end);
        if (length < end) assert_true(w->corrupt_ranges[0].from.v >= base);
        assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, 400);
        world_free(w);
    }
}

/* All segments in use are truncated to less than a header. Only the remains of earlier,
 * retired segments show that a log existed. */
static void log_with_all_segments_truncated_opens_as_corrupt(void **state)
{
    (void)state;
    for (uint64_t length = 1; length < WAL_SEGMENT_HEADER_BYTES; length += 3) {
        struct world *w = world_new(34, 4096);
        world_start(w);
        for (uint64_t i = 1; i <= 400; i++) {
            world_append_entry(w, 1, i, i, 40);
            wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
            world_run(w);
        }
        assert_true(w->wal->segments[0].seq > 1);
        for (size_t i = 0; i < w->wal->n_segments; i++)
            disk_find_file(w->disk, w->wal->segments[i].file)->length = length;
        world_stop(w);
        world_start(w);
        assert_true(w->opened);
        assert_true(w->n_corrupt_ranges > 0);
        assert_int_equal(w->recovered.n, 0);
        append_entries(w, 401, 420, 40);
        restart_log(w);
        assert_true(w->opened);
        expect_entries(&w->recovered, 401, 420);
        check_segments_roll_over(w, 421);
        world_free(w);
    }
}

static void expect_corruption_without_loss(struct world *w, uint64_t at)
{
    (void)at;
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 1);
    expect_entries(&w->recovered, 1, 9);
}

static void corrupt_segment_header_is_reported_without_loss(void **state)
{
    (void)state;
    struct world *w = world_new(10, 4096);
    world_start(w);
    append_entries(w, 1, 9, 37);
    world_run_until_watermark(w);
    corrupt_each_byte(w, 0, 64, expect_corruption_without_loss);
    world_free(w);
}

/* R102: a whole sector is corrupt in a segment that is not the last. */
static void corruption_in_older_segment_is_reported_with_range(void **state)
{
    (void)state;
    struct world *w = world_new(11, 4096);
    world_start(w);
    append_entries(w, 1, 200, 40);
    struct wal_segment second = w->wal->segments[1];
    memset(disk_find_file(w->disk, second.file)->cached + 1024, 0x5a, 512);
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 1);
    assert_int_equal(w->corrupt_ranges[0].file, second.file);
    assert_true(w->corrupt_ranges[0].from.v >= second.base);
    assert_true(w->corrupt_ranges[0].upto.v - w->corrupt_ranges[0].from.v >= 512);
    assert_true(w->corrupt_ranges[0].upto.v - w->corrupt_ranges[0].from.v <=
                512 + 2 * wal_record_size(48));
    assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, 200);
    world_free(w);
}

static void replaced_entry_is_not_read_if_its_replacement_is_lost(void **state)
{
    (void)state;
    struct world *w = world_new(11, 4096);
    struct wal_record entry = {.kind = WAL_ENTRY, .group = {1}, .index = {1}, .term = {1}};
    world_start(w);
    const uint64_t replacement_lsn = world_append(w, &entry);
    entry.term.v = 2;
    world_append(w, &entry);
    entry.index.v = 2;
    world_append(w, &entry);
    world_run(w);
    world_run_until_watermark(w);
    find_file_by_magic(w, "SNTWAL")->cached[wal_file_offset(w->wal->segments, replacement_lsn)] ^=
        1;
    restart_log(w);
    assert_int_equal(w->n_corrupt_ranges, 1);
    world_read(w, 1, 1, 2, 4096);
    assert_true(w->read_failed);
    world_read(w, 1, 2, 2, 4096);
    assert_int_equal(w->read.n, 1);
    world_free(w);
}

/* Restarts the log. `expected` has 'h' for each handled corrupt range and 'n' for each new one. */
static void restart_and_expect_ranges(struct world *w, const char *expected)
{
    restart_log(w);
    assert_int_equal(w->n_corrupt_ranges, strlen(expected));
    for (uint32_t i = 0; i < w->n_corrupt_ranges; i++)
        assert_int_equal(w->corrupt_ranges[i].was_handled, expected[i] == 'h');
    world_run_until_watermark(w);
}

static void only_unchanged_corruption_stays_handled(void **state)
{
    (void)state;
    struct world *w = world_new(11, 4096);
    world_start(w);
    append_entries(w, 1, 200, 40);
    uint8_t *file = disk_find_file(w->disk, w->wal->segments[1].file)->cached;

    file[2048] ^= 1;
    restart_and_expect_ranges(w, "n");
    w->handles_corruption = true;
    restart_and_expect_ranges(w, "n");
    restart_and_expect_ranges(w, "h");
    /* The range is readable for a while. */
    file[2048] ^= 1;
    restart_and_expect_ranges(w, "");
    file[2048] ^= 1;
    restart_and_expect_ranges(w, "n");
    /* An earlier record becomes corrupt, and then the first range grows. */
    file[1024] ^= 1;
    restart_and_expect_ranges(w, "nh");
    file[2048 + wal_record_size(48)] ^= 1;
    restart_and_expect_ranges(w, "hn");
    restart_and_expect_ranges(w, "hh");
    world_free(w);
}

/* R105: a failed sync is never retried, because a successful retry would not prove that
 * the data is on disk. */
static void failed_sync_stops_log_without_retry(void **state)
{
    (void)state;
    struct world *w = world_new(12, 4096);
    world_start(w);
    append_entries(w, 1, 3, 40);
    const uint64_t before = w->durable;
    world_append_entry(w, 1, 4, 4, 40);
    w->disk->error_at = w->disk->n_ops + 2;
    world_run(w);
    assert_true(w->failed);
    assert_non_null(strstr(w->out.failed_text, "sync"));
    assert_int_equal(w->durable, before);
    world_run(w);
    assert_true(w->failed);
    assert_int_equal(w->out.n_ops, 0);
    assert_int_equal(w->durable, before);
    assert_false(wal_has_space(w->wal));
    world_free(w);
}

/* R106: recovered records may have come from the page cache. The log writes and syncs
 * them again before it opens, so a power failure just afterwards loses nothing. */
static void recovered_records_are_synced_before_open(void **state)
{
    (void)state;
    struct world *w = world_new(13, 4096);
    world_start(w);
    append_entries(w, 1, 3, 40);
    world_append_entry(w, 1, 4, 4, 40);
    world_end_iteration(w);
    /* The process dies after the write and before the sync. */
    assert_true(world_perform_op(w));
    restart_log(w);
    expect_entries(&w->recovered, 1, 4);
    world_stop(w);
    disk_crash(w->disk, DISK_LOSE_ALL);
    world_start(w);
    expect_entries(&w->recovered, 1, 4);
    world_free(w);
}

/* R107: a valid record at the wrong position is detected as corruption. */
static void misdirected_record_is_reported_as_corrupt(void **state)
{
    (void)state;
    struct world *w = world_new(14, 4096);
    world_start(w);
    append_entries(w, 1, 9, 40);
    world_run_until_watermark(w);
    const uint64_t size = wal_record_size(48);
    uint8_t *bytes = find_file_by_magic(w, "SNTWAL")->cached;
    memcpy(bytes + 64 + 2 * size, bytes + 64 + 6 * size, size);
    restart_log(w);
    expect_one_corrupt_entry(w, 3, 9);
    world_free(w);
}

/* R107: the disk loses a write to a recycled file, which exposes records of the file's
 * previous segment. */
static void lost_write_to_recycled_file_is_reported_as_corrupt(void **state)
{
    (void)state;
    struct world *w = world_new(15, 4096);
    world_start(w);
    for (uint64_t i = 1; i <= 400; i++) {
        world_append_entry(w, 1, i, i, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
        world_run(w);
    }
    struct wal_segment *last = wal_last_segment(w->wal);
    struct disk_file *f = disk_find_file(w->disk, last->file);
    uint8_t stale[512];
    memcpy(stale, f->cached + 1024, sizeof stale);
    const uint64_t seq = last->seq;
    uint64_t at = 400;
    while (wal_last_segment(w->wal)->seq == seq || wal_last_segment(w->wal)->file != f->file ||
           wal_last_segment(w->wal)->end - wal_last_segment(w->wal)->base < 2048) {
        at++;
        world_append_entry(w, 1, at, at, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){at});
        world_run(w);
    }
    world_run_until_watermark(w);
    memcpy(f->cached + 1024, stale, sizeof stale);
    restart_log(w);
    assert_true(w->opened);
    assert_false(w->torn);
    assert_int_equal(w->n_corrupt_ranges, 1);
    assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, at);
    world_free(w);
}

/* R109: when there is no space for a new segment, acknowledged entries survive and new
 * entries wait. The log continues when space is free again. */
static void full_disk_blocks_appends_until_space_is_freed(void **state)
{
    (void)state;
    struct world *w = world_new(16, 4096);
    w->disk->bytes_max = 3 * 4096 + 2048;
    world_start(w);
    uint64_t n = 0;
    while (!w->full) {
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
        assert_true(n < 1000);
    }
    assert_true(w->out.accepts_deletes);
    while (wal_has_space(w->wal)) { /* Use up the space that is reserved for deletes. */
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
        assert_true(n < 1000);
    }
    const uint64_t durable = w->durable;
    assert_false(w->out.accepts_deletes);
    assert_false(w->failed);
    assert_int_equal(durable, w->wal->end); /* Every accepted entry has become durable. */
    world_run(w);
    assert_true(w->full);
    wal_allow_retry(w->wal);
    world_run(w);
    assert_true(w->full);
    assert_int_equal(w->durable, durable);

    w->disk->bytes_max = 0;
    wal_allow_retry(w->wal);
    world_run(w);
    assert_false(w->full);
    assert_true(wal_has_space(w->wal));
    assert_int_equal(w->durable, w->wal->end);
    restart_log(w);
    expect_entries(&w->recovered, 1, n);
    world_free(w);
}

/* Running out of file descriptors is handled like a full disk, not as a permanent
 * error. */
static void log_waits_when_out_of_file_descriptors(void **state)
{
    static const int errors[] = {EMFILE, ENFILE};
    (void)state;
    for (size_t i = 0; i < 2; i++) {
        struct world *w = world_new(18, 4096);
        world_start(w);
        w->disk->create_error = errors[i];
        uint64_t n = 0;
        while (!w->full) {
            n++;
            world_append_entry(w, 1, n, n, 40);
            world_run(w);
            assert_false(w->failed);
            assert_true(n < 1000);
        }
        w->disk->create_error = 0;
        wal_allow_retry(w->wal);
        world_run(w);
        assert_true(wal_has_space(w->wal));
        assert_int_equal(w->durable, w->wal->end);
        restart_log(w);
        expect_entries(&w->recovered, 1, n);
        world_free(w);
    }
}

/* If the disk stalls, wal_has_space() returns false once a full batch is waiting. */
static void stalled_disk_limits_backlog_to_one_batch(void **state)
{
    (void)state;
    struct world *w = world_new(36, 1 << 20);
    uint64_t n = 3;
    world_start(w);
    append_entries(w, 1, n, 40);
    for (; wal_has_space(w->wal); n++) {
        world_append_entry(w, 1, n + 1, n + 1, 150);
        world_end_iteration(w);
        assert_true(n < 1000);
    }
    assert_true(wal_backlog_bytes(w->wal) >= w->config.batch_bytes_max);
    assert_true(wal_backlog_bytes(w->wal) <= w->config.batch_bytes_max + 4096);
    world_run(w);
    assert_true(wal_has_space(w->wal));
    restart_log(w);
    expect_entries(&w->recovered, 1, n);
    world_free(w);
}

/* R109: on a full disk, the log continues in segments that are no longer needed. */
static void full_disk_reuses_released_segments(void **state)
{
    (void)state;
    struct world *w = world_new(17, 4096);
    w->config.keep_bytes = 1 << 20;
    w->disk->bytes_max = 3 * 4096 + 2048;
    world_start(w);
    uint64_t n = 0;
    while (!w->full) {
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
    }
    assert_true(is_oldest_segment_needed(w));
    assert_true(w->wal->segment_file_bytes >= 3 * 4096);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){n - 1});
    world_run(w);
    assert_false(w->full);
    assert_int_equal(w->durable, w->wal->end);
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 0);
    assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, n);
    world_free(w);
}

static size_t count_files(const struct disk *disk)
{
    size_t n = 0;
    for (uint32_t i = 0; i < disk->n_files; i++)
        n += disk->files[i].exists;
    return n;
}

/* Each simulated checkpoint releases the entries written since the previous one. */
static void steady_writes_recycle_segments(void **state)
{
    (void)state;
    struct world *w = world_new(38, 4096);
    uint32_t files = 0;
    world_start(w);
    for (uint64_t n = 1; n <= 5000; n++) {
        world_append_entry(w, 1, n, n, 40);
        world_end_iteration(w); /* Some entries are appended while a batch is in flight. */
        if (n % 10 == 0) world_run(w);
        if (n % 300 == 0) wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){n});
        if (n == 2000) files = w->disk->n_files;
    }
    /* No file was created after the first 2000 entries. */
    assert_int_equal(w->disk->n_files, files);
    assert_int_equal(count_files(w->disk), files);
    assert_true(files < 12);
    world_free(w);
}

/* A burst of writes leaves many spare files, which must be removed when the load
 * falls. */
static void spare_files_are_removed_when_load_falls(void **state)
{
    (void)state;
    struct world *w = world_new(36, 4096);
    world_start(w);
    append_entries(w, 1, 1000, 40);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){1000});
    world_run_until_watermark(w);
    for (uint64_t n = 1001; n < 1020; n++) { /* Write one entry per second. */
        w->now.ns += NS_PER_SEC;
        world_append_entry(w, 1, n, n, 40);
        world_run_until_watermark(w);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){n});
    }
    assert_true(count_files(w->disk) <= 4);
    assert_true(w->wal->n_spares > 0);
    world_free(w);
}

/* After many writes, the log removes its unneeded files even if nothing more is written,
 * and then stops its timer. */
static void idle_log_removes_released_segments(void **state)
{
    (void)state;
    struct world *w = world_new(35, 4096);
    world_start(w);
    append_entries(w, 1, 1000, 40);
    const size_t files_peak = count_files(w->disk);
    assert_true(files_peak > 20);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){1000});
    world_run(w);
    assert_true(count_files(w->disk) + 4 > files_peak);
    while (w->out.wake_at.ns > 0) {
        assert_true(w->now.ns < 10 * NS_PER_SEC);
        w->now = w->out.wake_at;
        world_run(w);
    }
    assert_true(count_files(w->disk) <= 7);
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 0);
    world_free(w);
}

/* The log keeps these spares, because no segment header confirms their retirement yet. A
 * timer for their removal would stay due, and the event loop would never sleep. */
static void unremovable_spare_files_set_no_overdue_timer(void **state)
{
    (void)state;
    struct world *w = world_new(35, 4096);
    world_start(w);
    append_entries(w, 1, 400, 40);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){400});
    world_run(w);
    wal_set_engine_out_of_space(w->wal, true);
    for (int i = 0; i < 10; i++) {
        w->now.ns += NS_PER_SEC;
        world_run(w);
        assert_true(w->out.wake_at.ns == 0 || w->out.wake_at.ns > w->now.ns);
    }
    assert_true(w->wal->n_spares > 4);
    world_free(w);
}

/* On btrfs at its quota, even overwriting part of a file can fail. The log then reports a
 * full disk until it can create a whole file, even if the next small write succeeds. */
static void quota_error_on_write_reserves_segment_for_deletes(void **state)
{
    (void)state;
    struct world *w = world_new(19, 1 << 16);
    world_start(w);
    append_entries(w, 1, 3, 40);
    world_run(w);
    w->disk->transient_errno = EDQUOT;
    w->disk->transient_from = w->disk->n_ops + 1;
    w->disk->transient_upto = w->disk->n_ops + 2;
    w->disk->create_error = EDQUOT;
    world_append_entry(w, 1, 4, 4, 40);
    world_run(w);
    assert_int_equal(w->out.shortage_errno, EDQUOT);
    wal_allow_retry(w->wal);
    world_run(w);
    assert_int_equal(w->durable, w->wal->end);
    assert_int_equal(w->out.shortage_errno, EDQUOT);
    assert_true(w->out.accepts_deletes);
    assert_true(wal_has_space(w->wal));

    w->disk->create_error = 0;
    wal_allow_retry(w->wal);
    world_run(w);
    assert_int_equal(w->out.shortage_errno, 0);
    restart_log(w);
    expect_entries(&w->recovered, 1, 4);
    world_free(w);
}

/* When a checkpoint runs out of disk space, the log creates no more files and gives up
 * its spare files and the entries kept for followers. The log returns to normal once the
 * store has enough space. */
static void log_frees_disk_space_for_storage_engine(void **state)
{
    (void)state;
    struct world *w = world_new(37, 4096);
    w->config.keep_bytes = 1 << 20;
    world_start(w);
    uint64_t n = 0;
    while (w->wal->n_segments < 4 || w->wal->n_spares == 0) {
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
        assert_true(n < 1000);
    }
    wal_set_engine_out_of_space(w->wal, true);
    world_run(w);
    assert_int_equal(w->wal->n_spares, 0);
    assert_int_equal(w->wal->n_segments, 4); /* All four segments are still needed. */
    assert_true(wal_has_space(w->wal));      /* The last segment can still be filled. */
    while (!w->full) {
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
        assert_true(n < 1000);
    }
    wal_allow_retry(w->wal);
    world_run(w);
    assert_true(w->full);
    const size_t files = count_files(w->disk);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){n - 1});
    world_run(w);
    assert_false(w->full); /* The log continues in a recycled file. */
    assert_true(count_files(w->disk) <= files);
    for (uint64_t upto = n + 500; n < upto && !w->full;) {
        n++;
        world_append_entry(w, 1, n, n, 40);
        world_run(w);
        assert_true(count_files(w->disk) <= files);
    }
    assert_true(w->full);
    wal_set_engine_out_of_space(w->wal, false);
    wal_allow_retry(w->wal);
    world_run(w);
    assert_false(w->full);
    assert_int_equal(w->durable, w->wal->end);
    restart_log(w);
    assert_true(w->opened);
    assert_int_equal(w->n_corrupt_ranges, 0);
    assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, n);
    world_free(w);
}

/* R111: if a segment is missing, the log does not open and the error names the
 * segment. */
static void missing_segment_fails_open_and_is_named(void **state)
{
    (void)state;
    for (size_t missing = 0; missing < 2; missing++) {
        struct world *w = world_new(18, 4096);
        char want[64];
        world_start(w);
        append_entries(w, 1, 200, 40);
        struct disk_file *f = disk_find_file(w->disk, w->wal->segments[missing].file);
        world_stop(w);
        f->exists = false;
        world_start(w);
        f->exists = true;
        assert_false(w->opened);
        assert_int_equal(w->open_error, WAL_OPEN_GAP);
        snprintf(want, sizeof want, "segment %zu is missing", missing + 1);
        assert_non_null(strstr(w->open_text, want));
        world_free(w);
    }
}

static void log_of_another_server_fails_open(void **state)
{
    (void)state;
    struct world *w = world_new(19, 4096);
    world_start(w);
    append_entries(w, 1, 5, 40);
    world_stop(w);
    w->config.server.v = 4;
    world_start(w);
    assert_int_equal(w->open_error, WAL_OPEN_FOREIGN);
    world_free(w);
}

static void unreadable_segment_header_fails_open(void **state)
{
    (void)state;
    struct world *w = world_new(20, 4096);
    world_start(w);
    append_entries(w, 1, 5, 40);
    w->disk->unreadable_file = wal_last_segment(w->wal)->file;
    w->disk->unreadable_upto = 10;
    restart_log(w);
    assert_int_equal(w->open_error, WAL_OPEN_IO);
    world_free(w);
}

/* An unreadable range is reported as corruption, never as a torn tail. */
static void unreadable_range_is_reported_as_corrupt(void **state)
{
    (void)state;
    for (int last = 0; last < 2; last++) {
        struct world *w = world_new(21, 1 << 16);
        world_start(w);
        append_entries(w, 1, 300, 100);
        w->disk->unreadable_file = wal_last_segment(w->wal)->file;
        w->disk->unreadable_from = last ? 64 + wal_record_size(108) * 295 + 30 : 20000;
        w->disk->unreadable_upto = w->disk->unreadable_from + (last ? 4096 : 10);
        if (!last) world_run_until_watermark(w);
        restart_log(w);
        assert_true(w->opened);
        assert_false(w->torn && last == 0);
        assert_int_equal(w->n_corrupt_ranges, 1);
        assert_int_equal(w->recovered.at[0].record.index.v, 1);
        if (!last)
            assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, 300);
        else
            assert_true(record_list_n_entries(&w->recovered) >= 270);
        world_free(w);
    }
}

/* The whole log is unreadable during one start only. The segment must be kept until the
 * caller's STATE record about the corruption is durable. A later start then finds either
 * the entries or that record. */
static void corrupt_segment_stays_until_state_record_is_durable(void **state)
{
    (void)state;
    const struct wal_record repair_state = {.kind = WAL_STATE, .group = {1}, .term = {9}};
    bool powered = false;
    for (uint64_t nth = 1; !powered; nth++) {
        struct world *w = world_new(33, 4096);
        world_start(w);
        append_entries(w, 1, 5, 40);
        w->disk->unreadable_file = wal_last_segment(w->wal)->file;
        w->disk->unreadable_from = 64;
        w->disk->unreadable_upto = 4096;
        restart_log(w);
        assert_true(w->opened);
        assert_true(w->n_corrupt_ranges > 0);
        assert_int_equal(w->recovered.n, 0);
        w->disk->crash_at = w->disk->n_ops + nth;
        world_append(w, &repair_state);
        world_run(w);
        world_run_until_watermark(w);
        powered = w->powered;

        w->disk->unreadable_file = UINT64_MAX;
        w->disk->crash_at = 0;
        world_stop(w);
        disk_crash(w->disk, DISK_LOSE_SOME);
        world_start(w);
        assert_true(w->opened);
        bool has_state = false;
        for (size_t i = 0; i < w->recovered.n; i++)
            has_state = has_state || w->recovered.at[i].record.kind == WAL_STATE;
        assert_true(has_state || record_list_n_entries(&w->recovered) == 5);
        world_free(w);
    }
}

/* Each segment starts with every group's STATE and BASE records, so older segments can be
 * retired. */
static void state_and_base_records_survive_segment_retirement(void **state)
{
    (void)state;
    struct world *w = world_new(22, 4096);
    world_start(w);
    struct wal_record r = {.kind = WAL_STATE, .group = {7}, .term = {9}, .body = BYTES_OF("vote3")};
    world_append(w, &r);
    r = (struct wal_record){
        .kind = WAL_BASE, .group = {7}, .index = {42}, .term = {8}, .body = BYTES_OF("\1base")};
    world_append(w, &r);
    world_append_entry(w, 7, 43, 43, 8);
    wal_release_entries(w->wal, (struct group_id){7}, (struct log_index){43});
    for (uint64_t i = 1; i <= 1000; i++) {
        world_append_entry(w, 1, i, i, 40);
        if (i > 30) wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i - 30});
        world_run(w);
    }
    assert_true(w->wal->segments[0].seq > 5);
    assert_true(w->disk->n_files <= 5); /* Files were recycled instead of created. */
    restart_log(w);
    assert_int_equal(w->n_corrupt_ranges, 0);
    bool seen_state = false, seen_base = false;
    for (size_t i = 0; i < w->recovered.n; i++) {
        const struct wal_record *got = &w->recovered.at[i].record;
        if (got->group.v != 7) continue;
        if (got->kind == WAL_STATE) {
            seen_state = true;
            assert_int_equal(got->term.v, 9);
            assert_true(bytes_equal(got->body, BYTES_OF("vote3")));
        } else {
            seen_base = true;
            assert_int_equal(got->kind, WAL_BASE);
            assert_int_equal(got->index.v, 42);
            /* The repeated BASE record no longer discards later entries. */
            assert_true(bytes_equal(got->body, BYTES_OF("\0base")));
        }
    }
    assert_true(seen_state && seen_base);
    world_free(w);
}

static void removed_group_pins_no_segment_and_is_not_recovered(void **state)
{
    (void)state;
    struct world *w = world_new(23, 4096);
    world_start(w);
    const struct wal_record vote = {.kind = WAL_STATE, .group = {2}, .term = {1}};
    world_append(w, &vote);
    world_append_entry(w, 2, 1, 1, 40);
    for (uint64_t i = 1; i <= 100; i++)
        world_append_entry(w, 1, i, i, 40);
    world_run(w);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){100});
    world_run(w);
    assert_true(is_oldest_segment_needed(w));
    const struct wal_record remove_group = {.kind = WAL_REMOVE_GROUP, .group = {2}};
    world_append(w, &remove_group);
    world_run(w);
    assert_false(is_oldest_segment_needed(w));
    for (uint64_t i = 101; i <= 300; i++) {
        world_append_entry(w, 1, i, i, 40);
        world_run(w);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
    }
    restart_log(w);
    for (size_t i = 0; i < w->recovered.n; i++)
        assert_int_equal(w->recovered.at[i].record.group.v, 1);
    world_free(w);
}

/* A deposed leader's entries are truncated, and the group's log may never grow that long
 * again. The truncated entries must not keep their segments forever. */
static void truncated_entries_are_released_with_their_replacement(void **state)
{
    (void)state;
    struct world *w = world_new(34, 4096);
    world_start(w);
    append_entries(w, 1, 200, 40);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){20});
    /* Truncate twice. Each entry of the first rewrite fills its own segment. */
    for (uint64_t i = 21; i <= 25; i++)
        world_append_entry(w, 1, i, 1000 + i, 3000);
    for (uint64_t i = 22; i <= 25; i++)
        world_append_entry(w, 1, i, 2000 + i, 40);
    world_run(w);
    const uint64_t tail = wal_last_segment(w->wal)->seq - 5;
    assert_true(is_oldest_segment_needed(w));
    assert_true(w->wal->segments[0].seq < tail);
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){22});
    world_run(w);
    /* The segments are retired although index 25 is not released. */
    assert_true(w->wal->segments[0].seq > tail);
    restart_log(w);
    assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, 25);
    assert_int_equal(record_copy_serial(&w->recovered.at[w->recovered.n - 1]), 2025);

    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){25});
    for (uint64_t i = 1; i <= 300; i++) {
        world_append_entry(w, 2, i, i, 40);
        world_run(w);
        wal_release_entries(w->wal, (struct group_id){2}, (struct log_index){i});
    }
    assert_true(w->wal->segment_file_bytes <= 3 * 4096);
    world_free(w);
}

/* Like the previous test, but the truncation happens within one segment. */
static void entries_truncated_within_segment_do_not_pin_it(void **state)
{
    (void)state;
    struct world *w = world_new(35, 8192);
    world_start(w);
    append_entries(w, 1, 20, 40);
    append_entries(w, 11, 12, 40);
    for (uint64_t i = 1; i <= 100; i++)
        world_append_entry(w, 2, i, i, 40);
    world_run(w);
    wal_release_entries(w->wal, (struct group_id){2}, (struct log_index){100});
    assert_true(is_oldest_segment_needed(w));
    wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){12});
    assert_false(is_oldest_segment_needed(w));
    world_free(w);
}

static void oversized_record_gets_own_segment(void **state)
{
    (void)state;
    struct world *w = world_new(24, 4096);
    world_start(w);
    append_entries(w, 1, 10, 40);
    world_append_entry(w, 1, 11, 11, 50000);
    append_entries(w, 12, 30, 40);
    assert_int_equal(w->durable, w->wal->end);
    restart_log(w);
    expect_entries(&w->recovered, 1, 30);
    assert_true(w->disk->n_read_bytes_max < 60000);
    world_read(w, 1, 9, 13, 1 << 20);
    assert_int_equal(record_copy_serial(&w->read.at[0]), 9);
    world_read(w, 1, 11, 11, 10);
    /* A read returns at least one entry, even above its byte limit. */
    assert_int_equal(w->read.n, 1);
    assert_int_equal(w->read.at[0].record.body.len, 50008);
    /* An oversized segment is removed instead of recycled. */
    for (uint64_t i = 31; i <= 300; i++) {
        world_append_entry(w, 1, i, i, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
        world_run(w);
    }
    for (uint32_t i = 0; i < w->disk->n_files; i++)
        assert_true(!w->disk->files[i].exists || w->disk->files[i].length == 4096);
    world_free(w);
}

/* A file whose creation was interrupted by a power failure is reused or ignored, and is
 * never reported as corruption. */
static void partly_created_file_is_not_reported_as_corrupt(void **state)
{
    (void)state;
    for (uint64_t length = 0; length <= 4096; length += 256) {
        struct world *w = world_new(25, 4096);
        world_start(w);
        append_entries(w, 1, 5, 40);
        world_stop(w);
        disk_add_file(w->disk, 99, length);
        world_start(w);
        expect_entries(&w->recovered, 1, 5);
        world_free(w);
    }
}

static void reads_return_requested_range_or_fail_outside_log(void **state)
{
    (void)state;
    struct world *w = world_new(26, 16384);
    world_start(w);
    for (uint64_t i = 1; i <= 1000; i++)
        world_append_entry(w, 1, i, i, 100);
    world_append_entry(w, 2, 1, 1, 100);
    world_read(w, 2, 1, 1, 100);
    assert_int_equal(w->read.n, 0);
    /* The entry is not on disk yet, so the caller still has it in memory. The read
     * returns nothing but does not fail. */
    assert_false(w->read_failed);
    world_run(w);
    uint64_t next = 1;
    while (next <= 1000) {
        world_read(w, 1, next, 1000, 3000);
        assert_true(w->read_done);
        assert_true(w->read.n > 0);
        for (size_t i = 0; i < w->read.n; i++)
            assert_int_equal(record_copy_serial(&w->read.at[i]), next++);
    }
    world_read(w, 1, 1001, 1005, 3000);
    assert_true(w->read_failed);
    world_read(w, 9, 1, 5, 3000);
    assert_true(w->read_failed);
    for (int i = 0; i < 40; i++)
        wal_read(w->wal, 1, (struct group_id){9}, (struct log_index){1}, (struct log_index){2}, 1);
    uint32_t n_completed = 0;
    for (int i = 0; i < 40; i++) {
        world_end_iteration(w);
        n_completed += w->out.n_reads;
        assert_true(n_completed == 40 || w->out.wake_at.ns > 0);
    }
    assert_int_equal(n_completed, 40);
    world_free(w);
}

static void a_large_entry_is_read_alone_and_without_a_copy(void **state)
{
    (void)state;
    struct world *w = world_new(28, 1 << 20);
    world_start(w);
    for (uint64_t i = 1; i <= 3; i++)
        world_append_entry(w, 1, i, i, i == 2 ? BLOCK_BYTES_MIN : 100);
    world_run(w);
    for (uint64_t i = 1; i <= 3; i++) {
        world_read(w, 1, i, 3, UINT32_MAX);
        assert_int_equal(w->read.n, 1);
        assert_int_equal(record_copy_serial(&w->read.at[0]), i);
        assert_int_equal(w->read.at[0].record.block != NULL, i == 2);
    }
    world_free(w);
}

static void released_entries_stay_readable_within_retention(void **state)
{
    (void)state;
    struct world *w = world_new(27, 4096);
    w->config.keep_bytes = 3 * 4096;
    world_start(w);
    for (uint64_t i = 1; i <= 500; i++) {
        world_append_entry(w, 1, i, i, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
        world_run(w);
    }
    assert_true(w->wal->segment_file_bytes >= 3 * 4096 && w->wal->segment_file_bytes <= 5 * 4096);
    world_read(w, 1, 450, 500, 1 << 20);
    assert_false(w->read_failed);
    assert_int_equal(w->read.n, 51);
    world_read(w, 1, 1, 500, 1 << 20);
    assert_true(w->read_failed);

    /* The newest segment may be almost empty, so write until the next one starts. The
     * kept entries are in the segments before it. */
    const uint64_t begun = w->wal->segments[w->wal->n_segments - 1].seq;
    for (uint64_t i = 501; w->wal->segments[w->wal->n_segments - 1].seq == begun; i++) {
        world_append_entry(w, 1, i, i, 40);
        wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i});
        world_run(w);
    }
    assert_true(w->wal->segment_file_bytes >= 4 * 4096);
    world_free(w);
}

static void recycled_files_expose_no_stale_records_on_restart(void **state)
{
    (void)state;
    struct world *w = world_new(28, 2048);
    world_start(w);
    for (uint64_t i = 1; i <= 5000; i++) {
        world_append_entry(w, 1, i, i, prng_below(&w->disk->prng, 200));
        if (i > 3) wal_release_entries(w->wal, (struct group_id){1}, (struct log_index){i - 3});
        world_run(w);
        if (i % 97 != 0) continue;
        restart_log(w);
        assert_true(w->opened);
        assert_false(w->torn);
        assert_int_equal(w->n_corrupt_ranges, 0);
        assert_int_equal(w->recovered.at[w->recovered.n - 1].record.index.v, i);
    }
    assert_true(w->disk->n_files < 12);
    world_free(w);
}

/* A large body is written directly from its block and synced in parts, so that the disk
 * shows progress during the write. */
static void large_body_is_synced_in_parts_without_copying(void **state)
{
    (void)state;
    const size_t len = 2 * WAL_SYNC_BYTES + 12345;
    struct world *w = world_new(30, 4096);
    world_start(w);
    append_entries(w, 1, 3, 40);
    const size_t used = w->mem.used;
    world_append_entry(w, 1, 4, 7, len);
    /* Memory holds the block, but no second copy. */
    assert_true(w->mem.used < used + 2 * len);
    uint32_t syncs = 0;
    const uint64_t before = w->durable;
    world_end_iteration(w);
    while (w->durable == before) {
        syncs += w->queue[w->queue_at].kind == WAL_OP_SYNC;
        assert_true(world_perform_op(w));
    }
    /* One sync for the segment header, two for the full parts, and one for the rest. */
    assert_int_equal(syncs, 1 + 3);
    restart_log(w);
    assert_int_equal(w->n_corrupt_ranges, 0);
    const struct record_copy *last = &w->recovered.at[w->recovered.n - 1];
    assert_int_equal(last->record.index.v, 4);
    assert_int_equal(last->record.body.len, len + 8);
    assert_int_equal(record_copy_serial(last), 7);
    world_free(w);
}

static void appending_allocates_nothing_once_warm(void **state)
{
    (void)state;
    struct world *w = world_new(29, 1 << 20);
    world_start(w);
    struct mem before = w->mem;
    for (uint64_t i = 1; i <= 700; i++) {
        world_append_entry(w, 1, i, i, 100);
        world_run(w);
        if (i == 600) before = w->mem;
    }
    assert_int_equal(w->mem.used, before.used);
    world_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_log_opens_empty_and_preallocates_segment),
        cmocka_unit_test(synced_entries_are_recovered_in_order),
        cmocka_unit_test(durable_lsn_advances_on_sync_not_on_write),
        cmocka_unit_test(mutant_durable_before_sync_is_detected),
        cmocka_unit_test(all_groups_share_one_write_and_one_sync),
        cmocka_unit_test(first_write_to_page_covers_entire_page),
        cmocka_unit_test(truncation_does_not_affect_other_groups),
        cmocka_unit_test(torn_last_record_is_dropped_at_every_offset),
        cmocka_unit_test(records_after_torn_record_never_reappear),
        cmocka_unit_test(corrupt_byte_in_synced_record_is_reported),
        cmocka_unit_test(corrupt_last_batch_is_reported_after_watermark),
        cmocka_unit_test(mutant_corrupt_tail_is_torn_is_detected),
        cmocka_unit_test(truncated_last_segment_is_reported_as_corrupt),
        cmocka_unit_test(truncated_older_segment_is_corrupt_if_records_are_lost),
        cmocka_unit_test(log_with_all_segments_truncated_opens_as_corrupt),
        cmocka_unit_test(corrupt_segment_header_is_reported_without_loss),
        cmocka_unit_test(corruption_in_older_segment_is_reported_with_range),
        cmocka_unit_test(replaced_entry_is_not_read_if_its_replacement_is_lost),
        cmocka_unit_test(only_unchanged_corruption_stays_handled),
        cmocka_unit_test(failed_sync_stops_log_without_retry),
        cmocka_unit_test(recovered_records_are_synced_before_open),
        cmocka_unit_test(misdirected_record_is_reported_as_corrupt),
        cmocka_unit_test(lost_write_to_recycled_file_is_reported_as_corrupt),
        cmocka_unit_test(full_disk_blocks_appends_until_space_is_freed),
        cmocka_unit_test(log_waits_when_out_of_file_descriptors),
        cmocka_unit_test(stalled_disk_limits_backlog_to_one_batch),
        cmocka_unit_test(full_disk_reuses_released_segments),
        cmocka_unit_test(quota_error_on_write_reserves_segment_for_deletes),
        cmocka_unit_test(steady_writes_recycle_segments),
        cmocka_unit_test(spare_files_are_removed_when_load_falls),
        cmocka_unit_test(unremovable_spare_files_set_no_overdue_timer),
        cmocka_unit_test(idle_log_removes_released_segments),
        cmocka_unit_test(log_frees_disk_space_for_storage_engine),
        cmocka_unit_test(missing_segment_fails_open_and_is_named),
        cmocka_unit_test(log_of_another_server_fails_open),
        cmocka_unit_test(unreadable_segment_header_fails_open),
        cmocka_unit_test(unreadable_range_is_reported_as_corrupt),
        cmocka_unit_test(corrupt_segment_stays_until_state_record_is_durable),
        cmocka_unit_test(state_and_base_records_survive_segment_retirement),
        cmocka_unit_test(removed_group_pins_no_segment_and_is_not_recovered),
        cmocka_unit_test(truncated_entries_are_released_with_their_replacement),
        cmocka_unit_test(entries_truncated_within_segment_do_not_pin_it),
        cmocka_unit_test(oversized_record_gets_own_segment),
        cmocka_unit_test(partly_created_file_is_not_reported_as_corrupt),
        cmocka_unit_test(reads_return_requested_range_or_fail_outside_log),
        cmocka_unit_test(a_large_entry_is_read_alone_and_without_a_copy),
        cmocka_unit_test(released_entries_stay_readable_within_retention),
        cmocka_unit_test(recycled_files_expose_no_stale_records_on_restart),
        cmocka_unit_test(large_body_is_synced_in_parts_without_copying),
        cmocka_unit_test(appending_allocates_nothing_once_warm),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
