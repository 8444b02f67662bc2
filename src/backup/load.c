/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the records of a backup's shard file into calls of the loader. */
#include "backup/load.h"

#include <stdckdint.h>

#include "base/glob/glob.h"
#include "base/minmax.h"
#include "data/rdb/dump.h"
#include "libclient/report.h"

/* A value that is stored as a series of PIECE records. */
struct piecewise_value {
    struct backup_loader *backup;
    struct shard_file_position start;
    uint64_t length;
    struct load_key *key;
};

bool backup_load_wants_key(const struct backup_loader *b, struct bytes key)
{
    for (int i = 0; b->patterns != NULL && i < b->patterns->n; i++)
        if (glob_match(bytes_of_str(b->patterns->items[i]), key)) return true;
    return b->patterns == NULL;
}

int64_t backup_load_expiry_ms(const struct backup_loader *b, int64_t stored_ms)
{
    int64_t ms;

    if (stored_ms == 0 || ckd_add(&ms, stored_ms, b->ttl_shift_ms)) return stored_ms;
    return max_i64(ms, 1);
}

/* Rewrites the payload of a hash with field TTLs, piece by piece. The fields' times are relative to
 * the earliest one, which follows the payload's first byte (data/rdb/dump.h). */
struct field_ttl_shift {
    uint64_t length, offset, crc;
    struct buf piece;
};

static struct bytes shift_field_ttls(const struct backup_loader *b, struct field_ttl_shift *s,
                                     struct bytes piece)
{
    enum { CRC_BYTES = 8, HEADER_BYTES = 1 + 8 };

    if (b->ttl_shift_ms == 0 || s->length < HEADER_BYTES + DUMP_FOOTER_BYTES) return piece;
    const uint64_t crc_offset = s->length - CRC_BYTES;
    const size_t n_covered = min_u64(piece.len, crc_offset - min_u64(crc_offset, s->offset));
    buf_set(&s->piece, piece);
    if (s->offset == 0)
        store_u64le(s->piece.at + 1,
                    (uint64_t)backup_load_expiry_ms(b, (int64_t)load_u64le(piece.at + 1)));
    s->crc = crc64(s->crc, (struct bytes){s->piece.at, n_covered});
    for (size_t i = n_covered; i < piece.len; i++)
        s->piece.at[i] = (uint8_t)(s->crc >> 8 * (s->offset + i - crc_offset));
    s->offset += piece.len;
    return buf_bytes(&s->piece);
}

bool backup_load_next_record(struct backup_loader *b, enum backup_kind kind,
                             struct backup_record *out)
{
    bool end;

    if (!shard_reader_next(&b->reader, out, &end)) return print_failure("%s", b->dir->error);
    /* The backup file was verified before loading, so the record must be valid. */
    check(!end && out->kind == kind);
    return true;
}

/* Passes the pieces to `on_piece`, unless that is NULL. Always leaves the reader after the last
 * piece. */
static bool read_value_pieces(void *source, load_chunk_fn *on_piece, void *context)
{
    const struct piecewise_value *p = source;
    struct backup_loader *b = p->backup;
    struct field_ttl_shift shift = {p->length, .piece = buf_new(b->load.mem)};
    struct backup_record piece;
    bool ok = true;

    if (b->reader.position.offset != p->start.offset && !shard_reader_seek(&b->reader, &p->start))
        return print_failure("%s", b->dir->error);
    for (uint64_t at = 0; at < p->length; at += piece.value.len) {
        ok = backup_load_next_record(b, BACKUP_PIECE, &piece);
        if (!ok) break;
        if (at == 0 && p->key->type == ITEM_HASH)
            p->key->has_field_ttls = backup_has_field_ttls(piece.value.at[0]);
        if (on_piece != NULL && p->key->has_field_ttls)
            piece.value = shift_field_ttls(b, &shift, piece.value);
        if (on_piece != NULL && !on_piece(context, piece.value)) on_piece = NULL;
    }
    buf_free(&shift.piece);
    return ok;
}

/* Loads a long string or one part of a collection, unless `should_skip` is set. */
static bool load_large_record(struct backup_loader *b, struct load_key *key,
                              const struct backup_record *r, uint64_t n_before, bool should_skip)
{
    const bool has_pieces = r->value.len < r->length;
    struct piecewise_value pieces = {b, b->reader.position, r->length, key};
    const struct load_value value = {r->length, r->value, has_pieces ? read_value_pieces : NULL,
                                     &pieces};
    struct buf name = buf_new(b->load.mem);
    bool ok = true;

    /* Copy the key's name, because reading a piece of the value invalidates the record that holds
     * the name. */
    buf_put(&name, key->name.at, key->name.len);
    key->name = buf_bytes(&name);
    if (!should_skip)
        ok = key->type == ITEM_STRING ? load_large_string(&b->load, key, &value)
                                      : load_collection_part(&b->load, key, n_before, &value);
    if (ok && has_pieces && b->reader.position.offset == pieces.start.offset)
        ok = read_value_pieces(&pieces, NULL, NULL);
    buf_free(&name);
    return ok;
}

/* Returns by how much a record adds to the size of its key, or 0 if no check needs that size. */
static uint64_t measure_record(struct backup_loader *b, const struct backup_record *r,
                               struct backup_key_part part)
{
    if (!b->load.compare_only && !b->capacity->can_evict_live_keys) return 0;
    const enum policy_mode mode = b->capacity->to.mode;
    const uint64_t before = part.n_before > 0 ? admission_key_bytes(&b->current_key, mode) : 0;

    backup_key_add_record(&b->current_key, b->load.mem, r, part);
    return admission_key_bytes(&b->current_key, mode) - before;
}

/* Adds the size of a record to the missing bytes if the cluster lacks the record's key. */
static bool compare_record(struct backup_loader *b, struct load_key *key,
                           const struct backup_record *r, struct backup_key_part part,
                           bool should_skip)
{
    uint64_t missing_bytes = 0;

    key->missing_size = &b->capacity->missing_bytes;
    if (r->length <= BACKUP_PIECE_BYTES && part.n_total == 0)
        return should_skip || load_small_value(&b->load, key, r->value);
    /* The first part shows whether the key exists. */
    key->missing_size = &missing_bytes;
    const bool ok = load_large_record(b, key, r, part.n_before, should_skip || part.n_before > 0);
    key->missing_size = NULL;
    if (part.n_before == 0) b->is_compared_key_missing = missing_bytes > 0;
    if (b->is_compared_key_missing) b->capacity->missing_bytes += key->size;
    return ok;
}

static bool write_record(struct backup_loader *b, struct load_key *key,
                         const struct backup_record *r, struct backup_key_part part,
                         bool should_skip)
{
    if (!should_skip && !capacity_reserve(b->limits, b->capacity, &b->load, key, part.n_before))
        return false;
    return r->length > BACKUP_PIECE_BYTES || part.n_total > 0
               ? load_large_record(b, key, r, part.n_before, should_skip)
               : should_skip || load_small_value(&b->load, key, r->value);
}

/* Loads a KEY record, unless the key has expired or is not wanted. `part` is all zero if the record holds the entire
 * key. */
static bool load_key_record(struct backup_loader *b, struct backup_record *r,
                            struct backup_key_part part)
{
    struct key_loader *l = &b->load;
    const bool is_first = part.n_before == 0;
    const int64_t expiry_ms = backup_load_expiry_ms(b, r->expires_at_ms);
    const bool is_wanted = backup_load_wants_key(b, r->key);
    const bool should_skip = is_first ? !is_wanted || load_is_expired(l, expiry_ms)
                                      : l->collection_counter == NULL;
    struct load_key key = {.name = r->key,
                           .type = r->type,
                           .expiry_ms = expiry_ms,
                           .elements = part.n_total > 0 ? part.n_total : r->length,
                           .has_field_ttls = r->type == ITEM_HASH && r->value.len > 0 &&
                                             backup_has_field_ttls(r->value.at[0]),
                           .is_strict = b->strict,
                           .size = measure_record(b, r, part)};
    struct field_ttl_shift shift = {r->length, .piece = buf_new(l->mem)};

    if (key.has_field_ttls) r->value = shift_field_ttls(b, &shift, r->value);
    if (is_first) l->collection_counter = NULL;
    l->counts->expired += is_first && is_wanted && should_skip;
    const bool ok = l->compare_only ? compare_record(b, &key, r, part, should_skip)
                                    : write_record(b, &key, r, part, should_skip);
    buf_free(&shift.piece);
    return ok;
}

bool backup_load_shard(struct backup_loader *b, const struct manifest_shard *shard)
{
    struct key_loader *l = &b->load;
    struct backup_key_part part = {0};
    struct buf pieces = buf_new(l->mem);
    struct backup_record record;
    uint64_t reported_offset = 0;
    bool end = false;
    bool ok = shard_reader_open(&b->reader, b->dir, shard) || print_failure("%s", b->dir->error);

    while (ok) {
        ok = shard_reader_next(&b->reader, &record, &end) || print_failure("%s", b->dir->error);
        if (!ok || end) break;
        const bool is_key = record.kind == BACKUP_KEY || record.kind == BACKUP_SIBLINGS;
        if (record.kind == BACKUP_PART) part = record.part;
        if (is_key && part.n_before == 0) ok = load_finish_collection(l);
        if (!ok) break;
        if (b->keeps_ttl && is_key && part.n_before == 0)
            b->ttl_shift_ms = l->clock_offset_ms + (int64_t)clock_ms() - shard->time_ms;
        /* A comparison treats each sibling as a key. */
        if (record.kind == BACKUP_SIBLINGS && !l->compare_only)
            ok = backup_load_siblings(b, record.n_siblings);
        if (record.kind == BACKUP_KEY)
            ok = backup_read_collection_pieces(&b->reader, &record, &pieces)
                     ? load_key_record(b, &record, part)
                     : print_failure("%s", b->dir->error);
        progress_add(l->progress, is_key && part.n_before == 0,
                     b->reader.position.offset - reported_offset);
        if (is_key) part = (struct backup_key_part){0};
        reported_offset = b->reader.position.offset;
    }
    shard_reader_close(&b->reader);
    buf_free(&pieces);
    return ok && load_finish_collection(l) && load_flush(l);
}
