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
    struct kv kv;
    struct mem *mem;
    struct kv_reader *reader;
    struct root_record root;

    struct buf window; /* The encoded stream from offset `window_offset` on. */
    uint64_t window_offset;
    uint64_t last_checksum;
    struct item_counts counts;
    enum { AT_HEAD = 0, AT_ITEM, AT_PIECE, AT_END } state;
    /* Storage engine key of the item that was last written to the snapshot stream. */
    struct engine_key item;
    /* In the state AT_PIECE: total length of the large value that is being sent in 1 MB
     * pieces. */
    uint64_t length;
    /* In the state AT_PIECE: the number of the large value's next 1 MB piece. */
    uint32_t piece;
};

void store_snapshot_close(struct store_snapshot *snap)
{
    snap->kv.ops->reader_close(snap->kv.engine, snap->reader);
    buf_free(&snap->window);
    root_record_free(&snap->root, snap->mem);
    mem_free(snap->mem, snap, sizeof *snap);
}

struct store_snapshot *store_snapshot_open_lenient(struct store *s)
{
    const struct kv kv = s->config.kv;
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);

    struct engine_key key;
    struct bytes value;
    engine_key_for_root(&key, s->config.group);
    if (!kv.ops->get(reader, engine_key_bytes(&key), &value)) {
        kv.ops->reader_close(kv.engine, reader);
        return NULL;
    }
    struct store_snapshot *snap = mem_alloc_zeroed(s->config.mem, sizeof *snap);
    snap->kv = kv;
    snap->mem = s->config.mem;
    snap->reader = reader;
    snap->store = s;
    snap->omits_corrupt = true;
    snap->window = buf_new(snap->mem);
    if (root_record_decode(value, snap->mem, &snap->root) && snap->root.partial_index.v == 0)
        return snap;
    store_snapshot_close(snap);
    return NULL;
}

struct store_snapshot *store_snapshot_open(struct store *s)
{
    if (store_checkpoint_is_corrupt(s) || store_corruption_status(s).has_missing_records)
        return NULL;

    struct store_snapshot *snap = store_snapshot_open_lenient(s);
    if (snap != NULL) snap->omits_corrupt = false;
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
    return root_record_base(&snap->root);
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
    struct data_key key;

    check(data_key_decode(engine_key_bytes(&snap->item), &key));
    buf_put_u64(&snap->window, key.position);
    buf_put_u16(&snap->window, (uint16_t)key.suffix.len);
    buf_put(&snap->window, key.suffix.at, key.suffix.len);
}

/* Encodes one item. A value above 1 MB is not part of the item's record; its 1 MB pieces
 * become the next records of the stream. */
static void put_item(struct store_snapshot *snap, struct bytes key, struct bytes value)
{
    struct data_key at_key;
    struct item_record r;

    engine_key_set(&snap->item, key);
    if (!record_decode(value, &r) || !data_key_decode(key, &at_key)) {
        handle_corrupt_record(snap, key);
        return;
    }
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_ITEM);
    put_item_location(snap);
    buf_put(&snap->window, value.at, value.len);
    end_record(snap, at);
    item_counts_add_record(&snap->counts, at_key.position, r.type);
    snap->state = (r.flags & RECORD_PIECES) != 0 ? AT_PIECE : AT_ITEM;
    snap->length = r.length;
    snap->piece = 0;
}

static void put_piece(struct store_snapshot *snap)
{
    struct data_key of;
    struct engine_key key;
    struct bytes piece;

    check(data_key_decode(engine_key_bytes(&snap->item), &of));
    engine_key_for_piece(&key, snap->root.gen, of.position, of.suffix, snap->piece);
    if (!value_piece_read(snap->kv.ops, snap->reader, &key,
                          value_piece_len(snap->length, snap->piece), &piece)) {
        handle_corrupt_record(snap, engine_key_bytes(&key));
        snap->state = AT_ITEM;
        return;
    }
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_PIECE);
    put_item_location(snap);
    buf_put_u32(&snap->window, snap->piece);
    buf_put(&snap->window, piece.at, piece.len);
    end_record(snap, at);
    snap->piece++;
    if (snap->piece == value_piece_count(snap->length)) snap->state = AT_ITEM;
}

static void put_next_item(struct store_snapshot *snap)
{
    const struct kv_ops *ops = snap->kv.ops;
    struct bytes key, value;
    bool any;

    if (snap->item.len == 0) {
        engine_key_for_prefix(&snap->item, 'D', snap->root.gen);
        any = ops->seek(snap->reader, engine_key_bytes(&snap->item), &key, &value);
    } else {
        any = ops->next(snap->reader, &key, &value);
    }
    if (any && engine_key_has_prefix(key, 'D', snap->root.gen)) {
        put_item(snap, key, value);
        return;
    }
    /* Check the key count, because corruption of the storage engine's own structure can hide intact
     * records. */
    if (snap->counts.keys < snap->root.keys && !snap->omits_corrupt) {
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

static void put_header(struct store_snapshot *snap)
{
    const size_t at = begin_record(snap, SNAPSHOT_RECORD_HEAD);

    buf_put_u8(&snap->window, SNAPSHOT_STREAM_FORMAT);
    buf_put_u64(&snap->window, snap->root.index.v);
    buf_put_u64(&snap->window, snap->root.term.v);
    end_record(snap, at);
    snap->state = AT_ITEM;
}

static void put_next_record(struct store_snapshot *snap)
{
    snap->kv.ops->release(snap->reader, NULL, 0);
    switch (snap->state) {
    case AT_HEAD: put_header(snap); break;
    case AT_ITEM: put_next_item(snap); break;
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
    while (snap->state != AT_END && !snap->failed && snap->window.len - from < bytes_max)
        put_next_record(snap);
    const size_t left = snap->window.len - from;
    const size_t len = left < bytes_max ? left : bytes_max;
    if (len > 0) buf_put(out, snap->window.at + from, len);
    *end = snap->state == AT_END && len == left;
    trim_window(snap, offset, bytes_max);
}

bool store_snapshot_next(struct store_snapshot *snap, uint64_t *position, struct bytes *record)
{
    struct buf *window = &snap->window;
    struct data_key at = {0};

    if (snap->state == AT_END) return false;
    window->len = 0;
    if (!snap->failed) put_next_record(snap);
    if (snap->failed) return false;
    const bool is_last = snap->state == AT_END;
    (void)!data_key_decode(engine_key_bytes(&snap->item), &at);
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
