/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the readers of the RocksDB engine. A read that fails never looks like a missing
 * key: the read is repeated or deferred, the result is corrupt, or the process ends. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/check.h"
#include "base/file_error.h"
#include "host/engine/rocksdb_state.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "host/os/read_guard.h"
#include "store/disk/held_records.h"
#include "store/disk/record.h"

enum { BLOCK_CACHE_TIER = 1, FILTER_STEP_BYTES = 16 << 20 };
enum {
    /* One move of a cursor with gaps passes at most this many deleted or replaced records. */
    SKIPS_MAX = 1024,
    SKIPS_PER_STEP = 4,
    PROBE_STEPS = 32,   /* The cost of creating an iterator and seeking. */
    GAP_KEY_BYTES = 16, /* The length of a gap's placeholder, without the cursor's prefix. */
    /* An iterator that had to read the disk itself continues to do so for this many records. */
    BLOCKING_MOVES = 64,
    FETCH_SEEK_BYTES = 16 << 10,
    FETCH_SCAN_BYTES = 1 << 20,
    FETCH_SKIPS_MAX = 32 * SKIPS_MAX,
};

struct rocks_iterator {
    rocksdb_iterator_t *it;
    rocksdb_readoptions_t *options;
    struct rocks_prefix end; /* The iterator's upper limit. RocksDB points to these bytes. */
    /* The iterator reads the duplicates of control records (rocksdb_state.h), and strips their
     * one-byte key prefix. */
    bool is_mirror;
    bool is_cache_only;            /* The iterator fails instead of reading the disk. */
    uint32_t blocking_moves;       /* The moves until the iterator may become cache-only again. */
    enum kv_fetch_kind fetch_kind; /* The fetch for a miss of the last move. */
    bool is_valid;                 /* The iterator is on the record that was returned last. */
    /* No record exists from `from` up to the iterator's position. */
    struct engine_key from;
    /* The remaining fields are for a cursor with gaps (seek_with_gaps() in kv.h). */
    rocksdb_perfcontext_t *counters; /* NULL for a cursor without gaps. */
    int64_t *steps;
    uint32_t prefix_len;
    /* No record exists from `from` up to `gap_end`, which was returned last, or up to `end`. */
    bool is_at_gap, is_at_end;
    struct engine_key gap_end;
};

struct kv_reader {
    struct kv_rocksdb *e;
    struct rocks_snapshot *snapshot;
    struct rocks_iterator *iterator; /* NULL until the first seek. */
    enum kv_check_result last_check;
    struct mem mem;
    struct held_records held;
    struct engine_key *absent;    /* The last key that is_cached() has not found, or NULL. */
    struct kv_deferral *deferral; /* May be NULL. */
    uint32_t gap_bits;            /* Determines the range of the next probe; see pass_gap(). */
};

/* ---- snapshots ---- */

static void snapshot_free(struct kv_rocksdb *e, struct rocks_snapshot *s)
{
    rocksdb_readoptions_destroy(s->blocking);
    rocksdb_readoptions_destroy(s->cached_only);
    rocksdb_release_snapshot(e->db, s->handle);
    key_filter_unref(s->filter);
    free(s);
}

static void snapshot_unref(struct kv_rocksdb *e, struct rocks_snapshot *s)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    const bool is_unused = --s->refs == 0;
    if (is_unused) {
        *(s->older != NULL ? &s->older->newer : &e->oldest) = s->newer;
        if (s->newer != NULL) s->newer->older = s->older;
    }
    check(pthread_mutex_unlock(&e->lock) == 0);
    if (is_unused) snapshot_free(e, s);
}

static struct rocks_snapshot *snapshot_ref_newest(struct kv_rocksdb *e)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    struct rocks_snapshot *s = e->newest;
    s->refs++;
    check(pthread_mutex_unlock(&e->lock) == 0);
    return s;
}

void rocks_publish_snapshot(struct kv_rocksdb *e)
{
    struct rocks_snapshot *s = malloc_or_exit(sizeof *s), *previous = e->newest;

    *s = (struct rocks_snapshot){.older = previous,
                                 .handle = rocksdb_create_snapshot(e->db),
                                 .blocking = rocksdb_readoptions_create(),
                                 .cached_only = rocksdb_readoptions_create(),
                                 .serial = previous != NULL ? previous->serial + 1 : 1,
                                 .refs = 1,
                                 .filter = key_filter_ref(e->filter)};
    rocksdb_readoptions_set_snapshot(s->blocking, s->handle);
    rocksdb_readoptions_set_snapshot(s->cached_only, s->handle);
    rocksdb_readoptions_set_read_tier(s->cached_only, BLOCK_CACHE_TIER);
    check(pthread_mutex_lock(&e->lock) == 0);
    *(previous != NULL ? &previous->newer : &e->oldest) = s;
    e->newest = s;
    check(pthread_mutex_unlock(&e->lock) == 0);
    if (previous != NULL) snapshot_unref(e, previous);
}

void rocks_free_snapshots(struct kv_rocksdb *e)
{
    snapshot_unref(e, e->newest);
    check(e->oldest == NULL);
}

/* ---- lookups ---- */

enum read_result { READ_DONE, READ_FAILED, READ_AGAIN };

/* Returns whether an earlier read was deferred. The owner will repeat all of its work, so further
 * reads would only waste time on a failing disk. */
static bool is_deferring(const struct kv_deferral *d)
{
    return d != NULL && UNLIKELY(d->has_deferred) && d->is_allowed;
}

/* Takes over the error `text`. The maintenance thread finds out whether the error is permanent. */
static void defer_read(struct kv_rocksdb *e, struct kv_deferral *d, char *text)
{
    d->has_deferred = true;
    rocksdb_free(atomic_exchange(&e->deferred_error, text));
}

/* Handles the error text of a read, which may be NULL. `attempt` counts from 1. An error such as a
 * lack of descriptors does not indicate corrupt data. If that error lasts, the process therefore
 * ends instead of starting a repair. */
static enum read_result check_read_error(struct kv_rocksdb *e, struct kv_deferral *d, char *text,
                                         uint32_t attempt)
{
    if (LIKELY(text == NULL)) return READ_DONE;
    if (d != NULL && d->is_allowed && rocks_error_may_pass(text)) {
        defer_read(e, d, text);
        return READ_FAILED;
    }
    const int error = rocks_error_to_errno(text);
    if (error == EILSEQ) {
        rocks_mark_corrupt(e);
        return READ_FAILED;
    }
    if (!file_error_is_transient(error) || attempt == READ_ATTEMPTS_MAX) {
        const int cause = error == EAGAIN ? EIO : error;
        fprintf(stderr, "fatal: the store cannot be read: %s; %s\n", file_error_text(cause),
                file_error_remedy(cause));
        _exit(1);
    }
    if (attempt > 1) usleep(READ_RETRY_US);
    return READ_AGAIN;
}

static struct bytes make_mirror_key(struct bytes key, uint8_t out[KV_KEY_MAX + 1])
{
    out[0] = MIRROR_BYTE;
    memcpy(out + 1, key.at, key.len);
    return (struct bytes){out, key.len + 1};
}

static rocksdb_pinnableslice_t *look_up(struct kv_rocksdb *e, const rocksdb_readoptions_t *options,
                                        struct kv_deferral *d, struct bytes key, bool *is_corrupt)
{
    for (uint32_t attempt = 1;; attempt++) {
        char *text = NULL;
        rocksdb_pinnableslice_t *slice = rocksdb_get_pinned(e->db, options, bytes_as_chars(key),
                                                            key.len, &text);
        const enum read_result result = check_read_error(e, d, text, attempt);
        *is_corrupt = result == READ_FAILED;
        if (result != READ_AGAIN) return slice;
    }
}

rocksdb_pinnableslice_t *rocks_get(struct kv_rocksdb *e, const rocksdb_readoptions_t *options,
                                   struct bytes key, bool *is_corrupt)
{
    uint8_t mirror[KV_KEY_MAX + 1];
    rocksdb_pinnableslice_t *slice = look_up(e, options, NULL, key, is_corrupt);

    if (LIKELY(!*is_corrupt) || !kv_is_control_key(key)) return slice;
    return look_up(e, options, NULL, make_mirror_key(key, mirror), is_corrupt);
}

struct bytes rocks_slice_bytes(const rocksdb_pinnableslice_t *slice)
{
    struct bytes b;

    b.at = (const uint8_t *)rocksdb_pinnableslice_value(slice, &b.len);
    return b;
}

static bool is_known_absent(const struct kv_reader *r, struct bytes key)
{
    return key_filter_excludes(r->snapshot->filter, r->snapshot->serial, key) ||
           (r->absent != NULL && bytes_equal(engine_key_bytes(r->absent), key));
}

static const struct held_record *hold_slice(struct kv_reader *r, struct bytes key,
                                            rocksdb_pinnableslice_t *slice, bool is_transient)
{
    const struct bytes stored = rocks_slice_bytes(slice);
    const struct held_record *held = is_transient
                                         ? held_records_add_transient(&r->held, key, stored)
                                         : held_records_add(&r->held, key, stored);

    rocksdb_pinnableslice_destroy(slice);
    return held;
}

/* Returns false if the lookup needs the disk. Otherwise sets *held, to NULL if the key is absent.
 * For a block that is not cached, RocksDB returns either an error or an empty value. */
static bool search_block_cache(struct kv_reader *r, struct bytes key, bool is_transient,
                               const struct held_record **held)
{
    char *text = NULL;

    read_guard_set(true);
    rocksdb_pinnableslice_t *slice = rocksdb_get_pinned(r->e->db, r->snapshot->cached_only,
                                                        bytes_as_chars(key), key.len, &text);
    read_guard_set(false);
    if (text != NULL) {
        rocksdb_free(text);
        return false;
    }
    if (slice == NULL) {
        if (r->absent == NULL) r->absent = mem_alloc(&r->mem, sizeof *r->absent);
        engine_key_set(r->absent, key);
    } else if (rocks_slice_bytes(slice).len == 0) {
        rocksdb_pinnableslice_destroy(slice);
        return false;
    }
    *held = slice != NULL ? hold_slice(r, key, slice, is_transient) : NULL;
    return true;
}

static bool get_record(struct kv_reader *r, struct bytes key, struct bytes *value,
                       bool is_transient)
{
    const struct held_record *held = held_records_find(&r->held, key);
    struct kv_deferral *d = r->deferral;
    bool is_corrupt;

    if (held == NULL && is_known_absent(r, key)) return false;
    *value = KV_CORRUPT_VALUE;
    if (held == NULL && is_deferring(d)) return true;
    if (held == NULL && !(kv_may_fetch(d) && search_block_cache(r, key, is_transient, &held))) {
        if (kv_defer_miss(d, key, KV_FETCH_RECORD)) return true;
        rocksdb_pinnableslice_t *slice =
            kv_is_control_key(key) ? rocks_get(r->e, r->snapshot->blocking, key, &is_corrupt)
                                   : look_up(r->e, r->snapshot->blocking, d, key, &is_corrupt);
        if (slice == NULL) return is_corrupt;
        held = hold_slice(r, key, slice, is_transient);
    }
    if (held != NULL) *value = held->value;
    return held != NULL;
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get_record(r, key, value, false);
}

static bool reader_get_transient(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get_record(r, key, value, true);
}

static bool reader_is_cached(struct kv_reader *r, struct bytes key)
{
    struct fetch_results *fetched = r->e->fetched;
    const struct held_record *held;

    if (is_known_absent(r, key) || held_records_find(&r->held, key) != NULL ||
        fetch_results_take(fetched, r->snapshot->serial, key, &r->held))
        return true;
    if (!fetch_results_should_search(fetched, key)) return false;
    const bool is_hit = search_block_cache(r, key, false, &held);
    fetch_results_record_search(fetched, key, is_hit);
    return is_hit;
}

/* ---- iterators ---- */

struct rocks_prefix rocks_prefix_end(struct bytes prefix)
{
    struct rocks_prefix end = {.len = prefix.len};

    check(prefix.len <= PREFIX_MAX);
    memcpy(end.at, prefix.at, prefix.len);
    while (end.len > 0 && ++end.at[end.len - 1] == 0)
        end.len--;
    return end;
}

static void close_iterator(struct kv_reader *r)
{
    if (r->iterator == NULL) return;
    rocksdb_iter_destroy(r->iterator->it);
    rocksdb_readoptions_destroy(r->iterator->options);
    if (r->iterator->counters != NULL) rocksdb_perfcontext_destroy(r->iterator->counters);
    mem_free(&r->mem, r->iterator, sizeof *r->iterator);
    r->iterator = NULL;
}

/* Returns the options for an iterator that ends before `end`, which must outlive the options. */
static rocksdb_readoptions_t *iterator_options(const struct rocks_snapshot *s, struct bytes end,
                                               uint64_t skips_max)
{
    rocksdb_readoptions_t *options = rocksdb_readoptions_create();

    rocksdb_readoptions_set_snapshot(options, s->handle);
    rocksdb_readoptions_set_iterate_upper_bound(options, bytes_as_chars(end), end.len);
    /* Before version 8.5.1, an iterator that applies range deletions drops the error if it cannot
     * read the start of a level's next file, and skips the rest of that level. */
    rocksdb_readoptions_set_ignore_range_deletions(options, true);
    rocksdb_readoptions_set_max_skippable_internal_keys(options, skips_max);
    return options;
}

/* Replaces RocksDB's iterator with a new one, which has no position yet. */
static void recreate_iterator(struct kv_reader *r, bool is_cache_only)
{
    struct rocks_iterator *i = r->iterator;

    if (i->it != NULL) rocksdb_iter_destroy(i->it);
    i->is_cache_only = is_cache_only;
    rocksdb_readoptions_set_read_tier(i->options, is_cache_only ? BLOCK_CACHE_TIER : 0);
    i->it = rocksdb_create_iterator(r->e->db, i->options);
}

/* Returns an iterator over the keys with `prefix`, which has gaps unless `steps` is NULL. A scan
 * with an empty prefix reads much data only once, so it does not fill the block cache. */
static struct rocks_iterator *iterator_for_prefix(struct kv_reader *r, struct bytes prefix,
                                                  int64_t *steps)
{
    const struct rocks_prefix end = prefix.len > 0 ? rocks_prefix_end(prefix)
                                                   : (struct rocks_prefix){{ENGINE_KEY_BYTE}, 1};
    struct rocks_iterator *i = r->iterator;

    if (i == NULL || i->end.len != end.len || memcmp(i->end.at, end.at, end.len) != 0 ||
        (i->counters == NULL) != (steps == NULL)) {
        close_iterator(r);
        i = r->iterator = mem_alloc_zeroed(&r->mem, sizeof *i);
        i->end = end;
        i->options = iterator_options(r->snapshot, (struct bytes){i->end.at, end.len},
                                      steps != NULL ? SKIPS_MAX : 0);
        rocksdb_readoptions_set_fill_cache(i->options, prefix.len > 0);
        recreate_iterator(r, kv_may_fetch(r->deferral));
        if (steps != NULL) i->counters = rocksdb_perfcontext_create();
    }
    i->steps = steps;
    i->prefix_len = (uint32_t)prefix.len;
    return i;
}

static struct bytes iterator_key(const struct rocks_iterator *i)
{
    struct bytes key;

    key.at = (const uint8_t *)rocksdb_iter_key(i->it, &key.len) + i->is_mirror;
    key.len -= i->is_mirror;
    return key;
}

enum iterator_status { ITERATOR_AT_RECORD, ITERATOR_AT_END, ITERATOR_AT_GAP, ITERATOR_FAILED };

/* Returns the number of records that this thread's iterators have passed without returning them. */
static uint64_t count_skips(const struct rocks_iterator *i)
{
    if (i->counters == NULL) return 0;
    return rocksdb_perfcontext_metric(i->counters, rocksdb_internal_key_skipped_count) +
           rocksdb_perfcontext_metric(i->counters, rocksdb_internal_delete_skipped_count);
}

static void charge_skips_since(const struct rocks_iterator *i, uint64_t before)
{
    if (i->steps != NULL) *i->steps -= (int64_t)((count_skips(i) - before) / SKIPS_PER_STEP);
}

/* Returns whether an iterator's error `text`, which may be NULL, reports too many skips. */
static bool is_skip_limit(const char *text)
{
    return text != NULL && strstr(text, "Too many internal keys skipped") != NULL;
}

/* Moves the iterator to the first key >= i->from. */
static void seek_iterator(struct rocks_iterator *i)
{
    uint8_t mirror[KV_KEY_MAX + 1];
    const struct bytes from = engine_key_bytes(&i->from);
    const struct bytes key = i->is_mirror ? make_mirror_key(from, mirror) : from;
    const uint64_t skips = count_skips(i);

    i->is_at_gap = i->is_at_end = false;
    i->fetch_kind = KV_FETCH_SEEK;
    read_guard_set(i->is_cache_only);
    rocksdb_iter_seek(i->it, bytes_as_chars(key), key.len);
    read_guard_set(false);
    charge_skips_since(i, skips);
}

/* After a temporary error or a cache miss, repeats the last step with a new iterator, because an
 * iterator of RocksDB keeps its error. After ITERATOR_AT_GAP, the caller must call pass_gap(). */
static enum iterator_status check_iterator_status(struct kv_reader *r)
{
    struct rocks_iterator *i = r->iterator;

    for (uint32_t attempt = 1;; attempt++) {
        char *text = NULL;
        i->is_valid = rocksdb_iter_valid(i->it);
        if (i->is_valid) return ITERATOR_AT_RECORD;
        rocksdb_iter_get_error(i->it, &text);
        if (is_skip_limit(text)) {
            rocksdb_free(text);
            return ITERATOR_AT_GAP;
        }
        enum read_result result = READ_AGAIN;
        if (text == NULL || !i->is_cache_only) {
            result = check_read_error(r->e, r->deferral, text, attempt);
        } else {
            rocksdb_free(text);
            if (kv_defer_miss(r->deferral, engine_key_bytes(&i->from), i->fetch_kind))
                result = READ_FAILED;
            i->blocking_moves = BLOCKING_MOVES;
        }
        if (result != READ_AGAIN) return result == READ_DONE ? ITERATOR_AT_END : ITERATOR_FAILED;
        recreate_iterator(r, false);
        seek_iterator(i);
    }
}

/* Sets *end to the first key after all keys that share the cursor's prefix and `bits` further bits
 * with i->from. Returns false if that key would not have the prefix. */
static bool get_probe_end(const struct rocks_iterator *i, uint32_t bits, struct engine_key *end)
{
    uint8_t *rest = end->at + i->prefix_len;

    end->len = i->prefix_len + GAP_KEY_BYTES;
    memset(end->at, 0, end->len);
    memcpy(end->at, i->from.at, i->from.len < end->len ? i->from.len : end->len);
    for (uint32_t bit = bits; bit < 8 * GAP_KEY_BYTES; bit++)
        rest[bit / 8] |= (uint8_t)(0x80 >> bit % 8);
    for (uint32_t n = GAP_KEY_BYTES; n > 0; n--)
        if (++rest[n - 1] != 0) return true;
    return false;
}

/* Looks for a record from i->from up to `end` with a temporary iterator. If there is one, moves
 * i->from to that record. ITERATOR_AT_GAP means that the range has too many deleted records. */
static enum iterator_status probe_range(struct kv_reader *r, struct bytes end, bool is_cache_only)
{
    struct rocks_iterator *i = r->iterator;
    rocksdb_readoptions_t *options = iterator_options(r->snapshot, end, SKIPS_MAX);
    if (is_cache_only) rocksdb_readoptions_set_read_tier(options, BLOCK_CACHE_TIER);
    struct rocks_iterator probe = {.it = rocksdb_create_iterator(r->e->db, options)};
    const uint64_t skips = count_skips(i);
    char *text = NULL;

    read_guard_set(is_cache_only);
    rocksdb_iter_seek(probe.it, (const char *)i->from.at, i->from.len);
    read_guard_set(false);
    rocksdb_iter_get_error(probe.it, &text);
    const enum iterator_status status = rocksdb_iter_valid(probe.it) ? ITERATOR_AT_RECORD
                                        : text == NULL               ? ITERATOR_AT_END
                                        : is_skip_limit(text)        ? ITERATOR_AT_GAP
                                                                     : ITERATOR_FAILED;
    if (status == ITERATOR_AT_RECORD) engine_key_set(&i->from, iterator_key(&probe));
    *i->steps -= PROBE_STEPS + (status == ITERATOR_AT_GAP ? SKIPS_MAX / SKIPS_PER_STEP : 0);
    if (status != ITERATOR_AT_GAP) charge_skips_since(i, skips);
    rocksdb_free(text);
    rocksdb_iter_destroy(probe.it);
    rocksdb_readoptions_destroy(options);
    return status;
}

/* Replaces the cursor's iterator with one that has no gaps, and seeks to the same key. */
static enum iterator_status seek_without_gaps(struct kv_reader *r)
{
    const struct engine_key from = r->iterator->from;
    const struct bytes prefix = {from.at, r->iterator->prefix_len};
    struct rocks_iterator *i = iterator_for_prefix(r, prefix, NULL);

    i->from = from;
    seek_iterator(i);
    return check_iterator_status(r);
}

/* Moves the cursor past some of the many deleted records at i->from. RocksDB's C API does not
 * report where an iterator has reached its skip limit. So this function narrows a range that starts
 * at i->from until a probe reaches a record or the range's end. The next call first tries twice
 * that range. An iterator without gaps handles errors, and ranges that cannot be narrowed. */
static enum iterator_status pass_gap(struct kv_reader *r)
{
    struct rocks_iterator *i = r->iterator;
    enum iterator_status status = ITERATOR_AT_GAP;
    const struct engine_key from = i->from;
    bool has_end = false;

    for (uint32_t bits = r->gap_bits, more = 1; status == ITERATOR_AT_GAP;
         bits += more, more *= 2) {
        if (bits > 8 * GAP_KEY_BYTES && r->gap_bits == 8 * GAP_KEY_BYTES) break;
        r->gap_bits = bits < 8 * GAP_KEY_BYTES ? bits : 8 * GAP_KEY_BYTES;
        has_end = get_probe_end(i, r->gap_bits, &i->gap_end);
        const struct bytes end = has_end ? engine_key_bytes(&i->gap_end)
                                         : (struct bytes){i->end.at, i->end.len};
        status = probe_range(r, end, kv_may_fetch(r->deferral));
        if (status != ITERATOR_FAILED || !kv_may_fetch(r->deferral)) continue;
        if (kv_defer_miss(r->deferral, engine_key_bytes(&from), KV_FETCH_SCAN)) return status;
        status = probe_range(r, end, false);
    }
    r->gap_bits -= r->gap_bits > 0;
    i->is_at_gap = status == ITERATOR_AT_END && has_end;
    if (status == ITERATOR_AT_END) return has_end ? ITERATOR_AT_GAP : status;
    if (status != ITERATOR_AT_RECORD) return seek_without_gaps(r);
    seek_iterator(i);
    status = check_iterator_status(r);
    i->from = from;
    return status == ITERATOR_AT_GAP ? seek_without_gaps(r) : status;
}

/* Continues a scan of one kind of control record in the records' duplicates (mirrors, see
 * rocksdb_state.h). */
static enum iterator_status seek_mirror(struct kv_reader *r)
{
    const struct engine_key from = r->iterator->from;
    const uint8_t prefix[] = {MIRROR_BYTE, from.at[0]};
    struct rocks_iterator *i = iterator_for_prefix(r, (struct bytes){prefix, sizeof prefix}, NULL);

    i->is_mirror = true;
    i->from = from;
    seek_iterator(i);
    return check_iterator_status(r);
}

static bool return_current_record(struct kv_reader *r, enum iterator_status status,
                                  struct bytes *key, struct bytes *value)
{
    const struct held_record *held;
    struct bytes stored;

    if (status == ITERATOR_AT_GAP && !r->iterator->is_at_gap) status = pass_gap(r);
    if (status == ITERATOR_FAILED && !is_deferring(r->deferral) && r->iterator->end.len == 1 &&
        r->iterator->end.at[0] != ENGINE_KEY_BYTE &&
        kv_is_control_key(engine_key_bytes(&r->iterator->from)))
        status = seek_mirror(r);
    r->iterator->is_at_end = status == ITERATOR_AT_END && r->iterator->steps != NULL;
    if (status == ITERATOR_AT_END) return false;
    if (status == ITERATOR_AT_GAP) {
        r->last_check = KV_GAP;
        *key = engine_key_bytes(&r->iterator->gap_end);
        *value = KV_CORRUPT_VALUE;
        return true;
    }
    if (status == ITERATOR_FAILED) {
        held = held_records_add_lost(&r->held, engine_key_bytes(&r->iterator->from));
        /* Discard the iterator, because after a failure it may skip records. */
        close_iterator(r);
    } else {
        stored.at = (const uint8_t *)rocksdb_iter_value(r->iterator->it, &stored.len);
        held = held_records_add(&r->held, iterator_key(r->iterator), stored);
    }
    r->last_check = held->check;
    *key = held->key;
    *value = held->value;
    return true;
}

static enum iterator_status advance_iterator(struct kv_reader *r)
{
    struct rocks_iterator *i = r->iterator;

    engine_key_set(&i->from, iterator_key(i));
    if (i->from.len < KV_KEY_MAX) i->from.at[i->from.len++] = 0;
    if (!i->is_cache_only && kv_may_fetch(r->deferral) && i->blocking_moves-- == 0) {
        recreate_iterator(r, true);
        seek_iterator(i);
    } else {
        const uint64_t skips = count_skips(i);
        read_guard_set(i->is_cache_only);
        rocksdb_iter_next(i->it);
        read_guard_set(false);
        charge_skips_since(i, skips);
    }
    i->fetch_kind = KV_FETCH_SCAN;
    return check_iterator_status(r);
}

/* A seek searches every level of the database. Walks often seek to the current or the next
 * record, so those two are tried first. */
static bool reader_seek_with_gaps(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                                  int64_t *steps, struct bytes *key, struct bytes *value)
{
    if (from.len == 0 || from.at[0] <= MIRROR_BYTE) from = BYTES_OF("\x02");
    struct rocks_iterator *i = iterator_for_prefix(r, (struct bytes){from.at, prefix_len}, steps);
    const bool is_ahead = bytes_compare(engine_key_bytes(&i->from), from) <= 0;

    if (is_ahead && i->is_at_end) return false;
    if (is_ahead && i->is_at_gap && bytes_compare(from, engine_key_bytes(&i->gap_end)) < 0)
        return return_current_record(r, ITERATOR_AT_GAP, key, value);
    if (is_ahead && i->is_valid) {
        const enum iterator_status status = bytes_compare(iterator_key(i), from) >= 0
                                                ? ITERATOR_AT_RECORD
                                                : advance_iterator(r);
        if (status == ITERATOR_AT_END ||
            (status == ITERATOR_AT_RECORD && bytes_compare(iterator_key(i), from) >= 0))
            return return_current_record(r, status, key, value);
        if (status == ITERATOR_FAILED) close_iterator(r);
        i = iterator_for_prefix(r, (struct bytes){from.at, prefix_len}, steps);
    }
    engine_key_set(&i->from, from);
    if (is_deferring(r->deferral)) return return_current_record(r, ITERATOR_FAILED, key, value);
    if (!i->is_cache_only && kv_may_fetch(r->deferral)) recreate_iterator(r, true);
    seek_iterator(i);
    return return_current_record(r, check_iterator_status(r), key, value);
}

static bool reader_seek_in(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                           struct bytes *key, struct bytes *value)
{
    return reader_seek_with_gaps(r, from, prefix_len, NULL, key, value);
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    if (r->iterator != NULL && r->iterator->is_at_gap) {
        r->iterator->from = r->iterator->gap_end;
        r->iterator->is_at_gap = false;
        return return_current_record(r, ITERATOR_AT_GAP, key, value);
    }
    return r->iterator != NULL && r->iterator->is_valid &&
           return_current_record(r, advance_iterator(r), key, value);
}

static enum kv_check_result reader_last_check(const struct kv_reader *r)
{
    return r->last_check;
}

/* ---- fetches ---- */

static void fetch_record(struct kv_rocksdb *e, const struct rocks_snapshot *s, struct bytes key)
{
    bool is_corrupt;
    rocksdb_pinnableslice_t *slice = rocks_get(e, s->blocking, key, &is_corrupt);
    const struct bytes stored = slice != NULL ? rocks_slice_bytes(slice) : BYTES_OF("");

    fetch_results_add(e->fetched, s->serial, key, slice != NULL ? &stored : NULL);
    if (slice != NULL) rocksdb_pinnableslice_destroy(slice);
}

/* Reads records into the cache. The reader that repeats the read handles any error. */
static void fetch_range(struct kv_rocksdb *e, const struct rocks_snapshot *s, struct bytes from,
                        size_t bytes_max)
{
    const struct rocks_prefix end = rocks_prefix_end(
        (struct bytes){from.at, from.len < GEN_PREFIX_BYTES ? from.len : GEN_PREFIX_BYTES});
    rocksdb_readoptions_t *options = iterator_options(s, (struct bytes){end.at, end.len},
                                                      FETCH_SKIPS_MAX);
    rocksdb_iterator_t *it = rocksdb_create_iterator(e->db, options);
    size_t key_len, value_len;

    rocksdb_iter_seek(it, bytes_as_chars(from), from.len);
    for (size_t bytes = 0; rocksdb_iter_valid(it) && bytes < bytes_max; rocksdb_iter_next(it)) {
        (void)rocksdb_iter_key(it, &key_len);
        (void)rocksdb_iter_value(it, &value_len);
        bytes += key_len + value_len;
    }
    rocksdb_iter_destroy(it);
    rocksdb_readoptions_destroy(options);
}

void kv_rocksdb_fetch(void *engine, struct bytes key, enum kv_fetch_kind kind)
{
    struct kv_rocksdb *e = engine;
    struct rocks_snapshot *s = snapshot_ref_newest(e);

    if (kind == KV_FETCH_RECORD)
        fetch_record(e, s, key);
    else
        fetch_range(e, s, key, kind == KV_FETCH_SCAN ? FETCH_SCAN_BYTES : FETCH_SEEK_BYTES);
    snapshot_unref(e, s);
}

/* ---- readers ---- */

static struct kv_reader *reader_open(void *engine)
{
    struct kv_reader *r = malloc_or_exit(sizeof *r);

    *r = (struct kv_reader){
        .e = engine, .snapshot = snapshot_ref_newest(engine), .mem = memory_malloc_allocator()};
    r->held = held_records_new(&r->mem, false);
    return r;
}

static void reader_release(struct kv_reader *r, const void *const *keep, uint32_t n)
{
    held_records_release(&r->held, keep, n);
}

static void reader_set_deferral(struct kv_reader *r, struct kv_deferral *deferral)
{
    r->deferral = deferral;
}

/* Also closes the iterator, which would keep RocksDB from deleting obsolete files. */
static void release_reader_results(struct kv_reader *r)
{
    reader_release(r, NULL, 0);
    close_iterator(r);
    if (r->absent != NULL) mem_free(&r->mem, r->absent, sizeof *r->absent);
    r->absent = NULL;
}

static void reader_renew(void *engine, struct kv_reader *r)
{
    release_reader_results(r);
    if (r->snapshot == r->e->newest) return;
    snapshot_unref(engine, r->snapshot);
    r->snapshot = snapshot_ref_newest(engine);
}

static void reader_close(void *engine, struct kv_reader *r)
{
    release_reader_results(r);
    snapshot_unref(engine, r->snapshot);
    free(r);
}

/* Each call may scan a newer snapshot. The filter is still complete for the last snapshot: a key
 * either existed throughout the scan, or was added to the filter by the commit that wrote it. */
bool rocks_fill_key_filter(struct kv_rocksdb *e, struct engine_key *next)
{
    struct kv_reader *r = reader_open(e);
    struct key_filter *f = r->snapshot->filter;
    struct bytes key, value;
    uint64_t bytes = 0;
    const bool is_incomplete = f != NULL && f->first_serial == 0;
    bool more = is_incomplete &&
                reader_seek_in(r, next->len > 0 ? engine_key_bytes(next) : BYTES_OF("D"), 0, &key,
                               &value);

    for (; more && key.at[0] == 'D' && bytes < FILTER_STEP_BYTES;
         more = reader_next(r, &key, &value)) {
        key_filter_add(f, key);
        bytes += key.len + value.len;
        reader_release(r, NULL, 0);
    }
    more = more && key.at[0] == 'D';
    engine_key_set(next, more ? key : BYTES_OF(""));
    if (is_incomplete && !more && !e->has_corrupt_file) f->first_serial = r->snapshot->serial;
    reader_close(e, r);
    return more;
}

void rocks_set_read_ops(struct kv_ops *ops)
{
    ops->reader_open = reader_open;
    ops->reader_renew = reader_renew;
    ops->reader_close = reader_close;
    ops->release = reader_release;
    ops->set_deferral = reader_set_deferral;
    ops->get = reader_get;
    ops->get_transient = reader_get_transient;
    ops->is_cached = reader_is_cached;
    ops->seek_in = reader_seek_in;
    ops->seek_with_gaps = reader_seek_with_gaps;
    ops->next = reader_next;
    ops->last_check = reader_last_check;
}
