/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes a shard's last checkpoint as a snapshot stream for another server. The snapshot
 * has its own reader, so later checkpoints do not affect the stream. store/store_state.h
 * describes the stream. */
#include "base/check.h"
#include "base/hash.h"
#include "store/quarantine.h"

/* Already sent bytes are removed from the stream buffer (`window`) only in amounts of at
 * least this size, because removing them moves the remaining bytes. */
enum { WINDOW_TRIM_BYTES_MIN = 1 << 20 };

struct store_snapshot {
    struct store *store;
    bool omits_corrupt, failed;
    struct mem *mem;
    struct checkpoint_iter iter;

    struct buf window; /* The encoded stream from offset `window_offset` on. */
    uint64_t window_offset;
    uint64_t last_checksum;
    struct item_counts counts;
    enum { AT_HEAD = 0, AT_ITEM, AT_PIECE, AT_END } state;
};

void store_snapshot_close(struct store_snapshot *snap)
{
    buf_free(&snap->window);
    checkpoint_iter_close(&snap->iter, snap->mem);
    mem_free(snap->mem, snap, sizeof *snap);
}

struct store_snapshot *store_snapshot_open_lenient(struct store *s)
{
    struct store_snapshot *snap = mem_alloc_zeroed(s->config.mem, sizeof *snap);

    snap->mem = s->config.mem;
    snap->store = s;
    snap->omits_corrupt = true;
    snap->window = buf_new(snap->mem);
    if (checkpoint_iter_open(&snap->iter, s->config.kv, snap->mem, s->config.group)) return snap;
    store_snapshot_close(snap);
    return NULL;
}

struct store_snapshot *store_snapshot_open(struct store *s)
{
    if (store_checkpoint_is_corrupt(s) || store_corruption_status(s).has_missing_records)
        return NULL;

    struct store_snapshot *snap = store_snapshot_open_lenient(s);
    if (snap == NULL) return NULL;
    snap->omits_corrupt = false;
    snap->iter.fetcher = s->fetcher;
    return snap;
}

bool store_snapshot_failed(const struct store_snapshot *snap)
{
    return snap->failed;
}

static void handle_corrupt_record(struct store_snapshot *snap, struct bytes key)
{
    if (snap->omits_corrupt) return;
    snap->failed = true;
    (void)store_report_corrupt(snap->store, key);
}

struct store_base store_snapshot_base(const struct store_snapshot *snap)
{
    return root_record_base(&snap->iter.root);
}

/* ---- the stream ---- */

static size_t begin_record(struct store_snapshot *snap, enum snapshot_record_kind kind)
{
    const size_t at = snap->window.len;

    buf_put_u32(&snap->window, 0);
    buf_put_u8(&snap->window, (uint8_t)kind);
    return at;
}

static void end_record(struct store_snapshot *snap, size_t at)
{
    const struct bytes body = {snap->window.at + at + 4, snap->window.len - at - 4};
    check(body.len <= SNAPSHOT_RECORD_BODY_MAX);

    store_u32le(snap->window.at + at, (uint32_t)body.len);
    snap->last_checksum = hash64_seed(body, snap->last_checksum);
    buf_put_u64(&snap->window, snap->last_checksum);
}

static void put_item_location(struct store_snapshot *snap)
{
    const struct data_key key = checkpoint_iter_data_key(&snap->iter);

    buf_put_u64(&snap->window, key.position);
    buf_put_u16(&snap->window, (uint16_t)key.suffix.len);
    buf_put(&snap->window, key.suffix.at, key.suffix.len);
}

/* Encodes one item. A value above 1 MB is not part of the item's record; its 1 MB pieces
 * become the next records of the stream. */
static void put_item(struct store_snapshot *snap, const struct checkpoint_record *item)
{
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_ITEM);

    put_item_location(snap);
    buf_put(&snap->window, item->value.at, item->value.len);
    end_record(snap, at);
    item_counts_add_record(&snap->counts, item->at.position, item->r.type);
    snap->state = (item->r.flags & RECORD_PIECES) != 0 ? AT_PIECE : AT_ITEM;
}

static void put_piece(struct store_snapshot *snap)
{
    const uint32_t number = snap->iter.next_piece;
    struct engine_key key;
    struct bytes piece;

    if (!checkpoint_iter_next_piece(&snap->iter, &key, &piece)) {
        handle_corrupt_record(snap, engine_key_bytes(&key));
        snap->state = AT_ITEM;
        return;
    }
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_PIECE);
    put_item_location(snap);
    buf_put_u32(&snap->window, number);
    buf_put(&snap->window, piece.at, piece.len);
    end_record(snap, at);
    if (!checkpoint_iter_has_piece(&snap->iter)) snap->state = AT_ITEM;
}

static void put_end(struct store_snapshot *snap)
{
    /* Check the key count, because corruption of the storage engine's own structure can hide intact
     * records. */
    if (snap->counts.keys < snap->iter.root.keys && !snap->omits_corrupt) {
        snap->failed = true;
        quarantine_flag_missing_records(snap->store);
        return;
    }
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_END);
    buf_put_u64(&snap->window, snap->counts.keys);
    buf_put_u64(&snap->window, snap->counts.system_items);
    end_record(snap, at);
    snap->state = AT_END;
}

static void put_next_item(struct store_snapshot *snap, bool may_defer)
{
    struct checkpoint_record item;

    switch (checkpoint_iter_next_or_pause(&snap->iter, may_defer, &item)) {
    case ITEM_READ_OK: put_item(snap, &item); break;
    case ITEM_READ_CORRUPT: handle_corrupt_record(snap, item.key); break;
    case ITEM_READ_END: put_end(snap); break;
    case ITEM_READ_PAUSED: break;
    }
}

static void put_header(struct store_snapshot *snap)
{
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_HEAD);

    buf_put_u8(&snap->window, SNAPSHOT_STREAM_FORMAT);
    buf_put_u64(&snap->window, snap->iter.root.index.v);
    buf_put_u64(&snap->window, snap->iter.root.term.v);
    end_record(snap, at);
    snap->state = AT_ITEM;
}

static void put_next_record(struct store_snapshot *snap, bool may_defer)
{
    switch (snap->state) {
    case AT_HEAD: put_header(snap); break;
    case AT_ITEM: put_next_item(snap, may_defer); break;
    case AT_PIECE: put_piece(snap); break;
    case AT_END: check(snap->state != AT_END);
    }
}

/* Discards buffered stream bytes that are too old to be requested again by a resend. */
static void trim_window(struct store_snapshot *snap, uint64_t offset, size_t bytes_max)
{
    const uint64_t keep = offset > bytes_max ? offset - bytes_max : 0;
    if (keep <= snap->window_offset) return;

    const size_t cut = (size_t)(keep - snap->window_offset);
    if (cut < WINDOW_TRIM_BYTES_MIN) return;
    buf_remove_prefix(&snap->window, cut);
    snap->window_offset = keep;
}

/* The offset may come from another server and be invalid. For an offset outside the
 * buffered part of the stream (`window`), return no bytes instead of aborting. */
void store_snapshot_read(struct store_snapshot *snap, uint64_t offset, size_t bytes_max,
                         struct buf *out, bool *end)
{
    *end = false;
    if (offset < snap->window_offset || offset - snap->window_offset > snap->window.len) return;

    const size_t from = (size_t)(offset - snap->window_offset);
    while (snap->state != AT_END && !snap->failed && snap->window.len - from < bytes_max) {
        put_next_record(snap, true);
        if (snap->iter.must_seek) return;
    }
    const size_t left = snap->window.len - from;
    const size_t len = left < bytes_max ? left : bytes_max;
    if (len > 0) buf_put(out, snap->window.at + from, len);
    *end = snap->state == AT_END && len == left;
    trim_window(snap, offset, bytes_max);
}

bool store_snapshot_is_skipping(const struct store_snapshot *snap)
{
    return snap->iter.must_seek && !snap->iter.is_deferred;
}

bool store_snapshot_next(struct store_snapshot *snap, uint64_t *position, struct bytes *record)
{
    struct buf *window = &snap->window;
    struct data_key at = {0};

    if (snap->state == AT_END) return false;
    window->len = 0;
    if (!snap->failed) put_next_record(snap, false);
    if (snap->failed) return false;
    const bool is_last = snap->state == AT_END;
    (void)!data_key_decode(engine_key_bytes(&snap->iter.key), &at);
    *position = is_last ? UINT64_MAX : at.position;
    *record = (struct bytes){NULL, 0};
    if (window->len > 0)
        *record = (struct bytes){window->at + 4,
                                 window->len - (is_last ? 4 : SNAPSHOT_FRAME_BYTES)};
    return true;
}

/* The stream's last record keeps the checksum that the sender computed, because that checksum
 * covers the whole stream. */
void store_snapshot_append_record(struct buf *stream, struct bytes record, uint64_t *last_checksum)
{
    const bool has_checksum = record.len > sizeof *last_checksum &&
                              record.at[0] == SNAPSHOT_RECORD_END;

    buf_put_u32(stream, (uint32_t)(record.len - (has_checksum ? sizeof *last_checksum : 0)));
    buf_put(stream, record.at, record.len);
    if (has_checksum) return;
    *last_checksum = hash64_seed(record, *last_checksum);
    buf_put_u64(stream, *last_checksum);
}

bool snapshot_record_decode(struct bytes body, struct snapshot_record *out)
{
    struct cursor c = cursor_of(body);
    uint8_t kind;
    uint64_t position;
    uint16_t len;
    struct bytes suffix;

    if (!get_u8(&c, &kind) || !get_u64(&c, &position) || !get_u16(&c, &len)) return false;
    if (len > KEY_SUFFIX_MAX || !get_bytes(&c, len, &suffix)) return false;
    *out = (struct snapshot_record){position, suffix, {c.at, cursor_remaining(&c)}};
    return true;
}
