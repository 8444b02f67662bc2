/* SPDX-License-Identifier: Apache-2.0 */
/* Writes records to the storage engine inside a background job's transaction. This code
 * runs on the background thread and does not allocate memory. */
#include <errno.h>

#include "base/check.h"
#include "store/recount.h"

int batch_allocate_generation(const struct engine_batch *b, uint32_t *gen)
{
    struct engine_key key;
    struct bytes value;
    uint8_t next[4];

    engine_key_for_gen_counter(&key);
    *gen = 1;
    if (b->ops->txn_get(b->txn, engine_key_bytes(&key), &value)) {
        if (value.len != sizeof next) return EILSEQ;
        *gen = load_u32le(value.at);
    }
    check(*gen != 0 && *gen != UINT32_MAX);
    store_u32le(next, *gen + 1);
    return b->ops->put(b->txn, engine_key_bytes(&key), (struct bytes){next, sizeof next});
}

int batch_mark_for_sweep(const struct engine_batch *b, uint32_t gen, enum gen_state state,
                         struct group_id group)
{
    struct engine_key key;
    uint8_t value[GEN_ENTRY_BYTES];

    engine_key_for_prefix(&key, 'G', gen);
    value[0] = (uint8_t)state;
    store_u32le(value + 1, group.v);
    return b->ops->put(b->txn, engine_key_bytes(&key), (struct bytes){value, sizeof value});
}

int batch_put_root(const struct engine_batch *b, struct group_id group,
                   const struct root_record *root)
{
    struct engine_key key;
    uint8_t value[ROOT_RECORD_BYTES_MAX];

    engine_key_for_root(&key, group);
    const size_t len = root_record_encode(root, value);
    return b->ops->put(b->txn, engine_key_bytes(&key), (struct bytes){value, len});
}

struct log_index batch_get_root_index(const struct engine_batch *b, struct group_id group)
{
    struct engine_key key;
    struct bytes value;
    struct log_index index = {0};
    uint8_t format;

    engine_key_for_root(&key, group);
    if (!b->ops->txn_get(b->txn, engine_key_bytes(&key), &value) || kv_is_corrupt(value))
        return index;
    struct cursor in = cursor_of(value);
    return get_u8(&in, &format) && get_u64(&in, &index.v) ? index : (struct log_index){0};
}

/* The facts about a key's previous record that are needed to remove its expiry index
 * entry and, for a large value, its separately stored 1 MB pieces. */
struct old_record {
    bool exists;
    int64_t expires_at_ms;
    uint32_t pieces;
};

/* Counts the stored pieces of an item whose record is corrupt. */
static uint32_t count_pieces(const struct engine_batch *b, const struct data_key *at)
{
    struct bytes value;
    struct engine_key key;

    for (uint32_t n = 0; n < value_piece_count(STORED_VALUE_MAX); n++) {
        engine_key_for_piece(&key, b->gen, at->position, at->suffix, n);
        if (!b->ops->txn_get(b->txn, engine_key_bytes(&key), &value)) return n;
    }
    return value_piece_count(STORED_VALUE_MAX);
}

/* Reads the record that `n` replaces, and adds the replacement to b->written. */
static struct old_record read_old_record(const struct engine_batch *b, const struct engine_key *key,
                                         const struct data_key *at, const struct node *n)
{
    struct bytes value;
    struct item_record r;

    if (b->is_new_generation || !b->ops->txn_get(b->txn, engine_key_bytes(key), &value)) {
        recount_add_write(b->written, NULL, n);
        return (struct old_record){0};
    }
    if (!record_decode(value, &r)) {
        b->written->is_unknown = true;
        return (struct old_record){.exists = true, .pieces = count_pieces(b, at)};
    }
    recount_add_write(b->written, &r, n);
    return (struct old_record){
        .exists = true,
        .expires_at_ms = record_earliest_expiry_ms(&r),
        .pieces = (r.flags & RECORD_PIECES) != 0 ? value_piece_count(r.length) : 0,
    };
}

static int update_expiry_index(const struct engine_batch *b, const struct data_key *at,
                               int64_t old_ms, int64_t new_ms)
{
    struct engine_key key;
    int rc = 0;

    if (old_ms == new_ms) return 0;
    if (old_ms > 0) {
        engine_key_for_expiry(&key, b->gen, old_ms, at->position, at->suffix);
        rc = b->ops->remove(b->txn, engine_key_bytes(&key));
    }
    if (rc == 0 && new_ms > 0) {
        engine_key_for_expiry(&key, b->gen, new_ms, at->position, at->suffix);
        rc = b->ops->put(b->txn, engine_key_bytes(&key), (struct bytes){(const uint8_t *)"", 0});
    }
    return rc;
}

static int write_pieces(const struct engine_batch *b, const struct data_key *at, uint32_t n_old,
                        struct bytes value)
{
    const uint32_t n_new = value.len > STORE_PIECE_BYTES ? value_piece_count(value.len) : 0;
    struct engine_key key;
    int rc = 0;

    for (uint32_t n = 0; rc == 0 && n < n_new; n++) {
        const struct bytes piece = {value.at + (size_t)n * STORE_PIECE_BYTES,
                                    value_piece_len(value.len, n)};
        engine_key_for_piece(&key, b->gen, at->position, at->suffix, n);
        rc = b->ops->put_borrowed(b->txn, engine_key_bytes(&key), piece);
    }
    for (uint32_t n = n_new; rc == 0 && n < n_old; n++) {
        engine_key_for_piece(&key, b->gen, at->position, at->suffix, n);
        rc = b->ops->remove(b->txn, engine_key_bytes(&key));
    }
    return rc;
}

int batch_write_node(const struct engine_batch *b, const struct node *n)
{
    const bool is_deleted = n->kind == NODE_DELETED;
    uint8_t scratch[KEY_SUFFIX_MAX];
    const struct data_key at = {n->position, engine_key_suffix(node_key(n), scratch)};
    const struct bytes value = is_deleted ? (struct bytes){NULL, 0} : node_value(n);
    struct engine_key key;

    engine_key_for_item(&key, b->gen, at.position, at.suffix);
    const struct old_record old = read_old_record(b, &key, &at, n);
    if (is_deleted && !old.exists) return 0;

    int rc = is_deleted ? b->ops->remove(b->txn, engine_key_bytes(&key))
                        : b->ops->put_borrowed(b->txn, engine_key_bytes(&key), node_record(n));
    if (rc == 0)
        rc = update_expiry_index(b, &at, old.expires_at_ms,
                                 is_deleted ? 0 : node_earliest_expiry_ms(n));
    if (rc == 0) rc = write_pieces(b, &at, old.pieces, value);
    return rc;
}

/* System items, such as locks, survive a wipe (FLUSHALL). They all fit into one
 * transaction, because the code that creates them limits their number. Corrupt ones are
 * dropped. */
int batch_copy_system_items(const struct engine_batch *b, uint32_t gen_from)
{
    struct engine_key from, to;
    struct bytes key, value;
    int rc = 0;

    engine_key_for_item(&from, gen_from, system_kind_start(0).v, (struct bytes){NULL, 0});
    while (rc == 0 && b->ops->txn_seek(b->txn, engine_key_bytes(&from), &key, &value) &&
           engine_key_has_prefix(key, 'D', gen_from)) {
        struct data_key at;

        if (!data_key_decode(key, &at) || at.suffix.len > KEY_SUFFIX_MAX ||
            !key_position_is_system((struct key_position){at.position}))
            break;
        engine_key_for_item(&to, b->gen, at.position, at.suffix);
        memcpy(from.at, key.at, key.len);
        /* Appending a 0 byte gives the next possible key, so the next seek starts after
         * this one. */
        from.at[key.len] = 0;
        from.len = (uint32_t)key.len + 1;
        if (!kv_is_corrupt(value)) rc = b->ops->put(b->txn, engine_key_bytes(&to), value);
    }
    return rc;
}

/* A received snapshot is written under a new generation, so there is no previous record to clean
 * up. */
int batch_put_item(const struct engine_batch *b, const struct snapshot_record *item)
{
    struct engine_key key;
    struct item_record r;

    check(record_decode(item->payload, &r));
    engine_key_for_item(&key, b->gen, item->position, item->suffix);
    const int rc = b->ops->put(b->txn, engine_key_bytes(&key), item->payload);
    const struct data_key at = {item->position, item->suffix};
    return rc == 0 ? update_expiry_index(b, &at, 0, record_earliest_expiry_ms(&r)) : rc;
}

int batch_put_piece(const struct engine_batch *b, const struct snapshot_record *piece)
{
    struct engine_key key;

    engine_key_for_piece(&key, b->gen, piece->position, piece->suffix,
                         load_u32le(piece->payload.at));
    return b->ops->put(b->txn, engine_key_bytes(&key),
                       (struct bytes){piece->payload.at + 4, piece->payload.len - 4});
}
