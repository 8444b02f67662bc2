/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the reader of a continuous backup. The input is a sequence of record bodies, each
 * in a blob. The target adds valid checksums, and writes them as a segment and the file
 * `end` to a temporary directory.
 *
 * A record that decodes must encode to the same bytes. If the generation loads, its catalog
 * must be consistent, and one changed or missing byte must make the load fail.
 *
 * Each body is also decoded as a record of format 2, with the same round trip, and applied to a
 * generation's state. A head of that state must rebuild the state, and the state must accept a cut.
 *
 * The effects of all entries are also replayed. If they are accepted, the store must be
 * consistent, and the export must have all its keys. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "backup/archive/format1/generation.h"
#include "backup/archive/generation_state.h"
#include "backup/archive/replay.h"
#include "base/hash.h"
#include "libclient/output/timestamp.h"
#include "mem_test_alloc.h"
#include "store/store.h"

#define SEGMENT "segment-00000001"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char directory[] = "/tmp/sennit-fuzz-XXXXXX";
static int directory_fd = -1, segment_fd, end_fd;

static void remove_files(void)
{
    unlinkat(directory_fd, SEGMENT, 0);
    unlinkat(directory_fd, "end", 0);
    rmdir(directory);
}

static void create_files(void)
{
    check(mkdtemp(directory) != NULL);
    directory_fd = open(directory, O_RDONLY | O_DIRECTORY);
    segment_fd = openat(directory_fd, SEGMENT, O_WRONLY | O_CREAT, 0600);
    end_fd = openat(directory_fd, "end", O_WRONLY | O_CREAT, 0600);
    check(segment_fd >= 0 && end_fd >= 0 && atexit(remove_files) == 0);
}

static void write_file(int fd, struct bytes content)
{
    check(pwrite(fd, content.at, content.len, 0) == (ssize_t)content.len);
    check(ftruncate(fd, (off_t)content.len) == 0);
}

static void write_end(uint64_t segment_bytes, uint64_t checksum)
{
    uint8_t end[32];

    store_u64le(end, 1);
    store_u64le(end + 8, segment_bytes);
    store_u64le(end + 16, checksum);
    store_u64le(end + 24, hash64((struct bytes){end, 24}));
    write_file(end_fd, (struct bytes){end, sizeof end});
}

static void check_round_trip(struct mem *mem, struct bytes body)
{
    struct buf again = buf_new(mem);
    struct archive_record r;

    if (archive_record_decode(body, &r) != ARCHIVE_DECODED) return;
    archive_record_encode(&again, &r);
    check(bytes_equal(buf_bytes(&again), body));
    buf_free(&again);
}

static void check_catalog(const struct archive_catalog *c)
{
    const struct catalog_keyspace *k;
    const struct catalog_stream *s;
    char text[TIMESTAMP_TEXT_MAX];

    for (uint64_t at = 0; (k = hmap_next_value(&c->keyspaces, &at)) != NULL;)
        check(catalog_find_keyspace(c, bytes_of_str(k->name)) == k);
    for (uint64_t at = 0; (s = hmap_next_value(&c->streams, &at)) != NULL;) {
        check(catalog_find_keyspace(c, bytes_of_str(s->keyspace->name)) == s->keyspace);
        check(s->slot_first <= s->slot_last && s->slot_last < SLOTS);
    }
    for (size_t i = 0; i < catalog_n_spans(c); i++) {
        const struct archive_span span = catalog_span_at(c, i);
        check(i == 0 || catalog_span_at(c, i - 1).from_ms < span.from_ms);
        check(strlen(timestamp_format(span.to_ms, text)) < sizeof text);
    }
}

static bool try_load_generation(struct mem *mem, struct bytes segment)
{
    struct archive_generation g;

    write_file(segment_fd, segment);
    const bool is_loaded = generation_open(&g, mem, directory) &&
                           generation_load_catalog(&g, false);
    check_catalog(&g.catalog);
    generation_close(&g);
    return is_loaded;
}

/* A flush of an even shard deletes all hash slots, and one of an odd shard half of them. */
static void replay_entries(struct mem *mem, struct bytes input)
{
    struct backup_dir dir = {.mem = mem, .path = directory, .fd = directory_fd};
    struct manifest_shard shard = {0};
    bool ok = true;
    struct cursor in = cursor_of(input);
    struct archive_record r;
    struct archive_replay replay;
    struct bytes body;

    check(replay_open(&replay, &dir, 1, 1, false));
    while (ok && get_blob(&in, &body))
        if (archive_record_decode(body, &r) == ARCHIVE_DECODED && r.effects.len > 0)
            ok = replay_apply_entry(&replay, 0,
                                    &(struct replay_entry){r.effects, r.entry.shard % 2 * SLOTS / 2,
                                                           SLOTS - 1, .keyspace = BYTES_OF("k")});
    if (ok) {
        store_verify(replay.stores[0]);
        check(replay_write_shard_file(&replay, 0, &shard)
                  ? shard.n_keys == store_key_count(replay.stores[0])
                  : dir.error[0] != 0);
    }
    replay_close(&replay);
}

/* ---- format 2 ---- */

static void apply_segment_record(struct generation_state *state, struct bytes body)
{
    struct buf encoded = buf_new(state->mem), again = buf_new(state->mem);
    struct segment_record r;

    buf_put_u32(&encoded, (uint32_t)body.len);
    buf_put(&encoded, body.at, body.len);
    struct cursor in = cursor_of(buf_bytes(&encoded));
    if (segment_record_decode(&in, &r) == SEGMENT_DECODED) {
        segment_record_encode(&again, &r);
        check(bytes_equal(buf_bytes(&again), buf_bytes(&encoded)));
        if (generation_state_apply(state, &r))
            (void)segment_record_covers(&r, &(struct arg_list){{"k"}, 1}, r.settled_ms);
    }
    buf_free(&encoded);
    buf_free(&again);
}

static void check_head_rebuilds_state(const struct generation_state *state)
{
    struct generation_state copy = generation_state_new(state->mem);
    struct buf head = buf_new(state->mem);
    const struct arg_list all = {0};
    struct segment_record r;

    generation_state_encode_head(state, 0, &head);
    struct cursor in = cursor_of(buf_bytes(&head));
    check(segment_record_decode(&in, &r) == SEGMENT_DECODED && generation_state_apply(&copy, &r));
    check(copy.streams.count == state->streams.count && copy.gaps.len == state->gaps.len);
    check(span_list_extent(&copy.spans, &all).to_ms == span_list_extent(&state->spans, &all).to_ms);
    generation_state_free(&copy);
    buf_free(&head);
}

static void apply_segment_records(struct mem *mem, struct bytes input)
{
    struct generation_state state = generation_state_new(mem);
    const struct stream_progress stream = {.keyspace = "k", .closed_ms = INT64_MAX};
    struct buf cut = buf_new(mem);
    struct bytes body;

    for (struct cursor in = cursor_of(input); get_blob(&in, &body);)
        apply_segment_record(&state, body);
    check_head_rebuilds_state(&state);
    if (state.settled_ms < INT64_MAX / 4)
        generation_state_advance(&state, &stream, 1, state.settled_ms + 10000);
    generation_state_encode_cut(&state, &cut);
    check_head_rebuilds_state(&state);
    generation_state_free(&state);
    buf_free(&cut);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf segment = buf_new(&mem);
    uint64_t checksum = 0;
    struct bytes body;

    if (directory_fd < 0) create_files();
    for (struct cursor in = cursor_of((struct bytes){data, size}); get_blob(&in, &body);) {
        check_round_trip(&mem, body);
        checksum = hash64_seed(body, checksum);
        buf_put_u32(&segment, (uint32_t)body.len);
        buf_put(&segment, body.at, body.len);
        buf_put_u64(&segment, checksum);
    }
    write_end(segment.len, checksum);
    if (segment.len > 0 && try_load_generation(&mem, buf_bytes(&segment))) {
        const size_t at = checksum % segment.len;
        check(!try_load_generation(&mem, (struct bytes){segment.at, at}));
        segment.at[at] ^= 1 << (checksum >> 61);
        check(!try_load_generation(&mem, buf_bytes(&segment)));
    }
    buf_free(&segment);
    replay_entries(&mem, (struct bytes){data, size});
    apply_segment_records(&mem, (struct bytes){data, size});
    check(mem.used == 0);
    return 0;
}
