/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the records of a backup's shard file into calls of the loader. */
#include "cli/backup/load.h"

#include "cli/load/attempt.h"

/* A value that is stored as a series of PIECE records. */
struct pieces {
    struct backup_load *backup;
    struct shard_file_position start;
    uint64_t length;
    struct load_key *key;
};

bool load_next_record(struct backup_load *b, enum backup_kind kind, struct backup_record *out)
{
    bool end;

    if (!shard_reader_next(&b->source, out, &end)) return load_fail(&b->load, b->dir->error);
    /* The backup file was verified before loading, so the record must be valid. */
    check(!end && out->kind == kind);
    return true;
}

/* Passes the pieces to `take`, unless that is NULL. Always leaves the reader after the last
 * piece. */
static bool read_pieces(void *source, load_take_piece *take, void *context)
{
    const struct pieces *p = source;
    struct backup_load *b = p->backup;
    struct backup_record piece;

    if (b->source.at.offset != p->start.offset && !shard_reader_seek(&b->source, &p->start))
        return load_fail(&b->load, b->dir->error);
    for (uint64_t at = 0; at < p->length; at += piece.value.len) {
        if (!load_next_record(b, BACKUP_PIECE, &piece)) return false;
        if (at == 0 && p->key->type == ITEM_HASH)
            p->key->has_field_ttls = backup_has_field_ttls(piece.value.at[0]);
        if (take != NULL && !take(context, piece.value)) take = NULL;
    }
    return true;
}

/* Loads a long string or one part of a collection, unless `skips` is set. */
static bool load_large(struct backup_load *b, struct load_key *key, const struct backup_record *r,
                       uint64_t before, bool skips)
{
    const bool has_pieces = r->length > BACKUP_PIECE_BYTES;
    struct pieces pieces = {b, b->source.at, r->length, key};
    const struct load_value value = {r->length, r->value, has_pieces ? read_pieces : NULL, &pieces};
    struct buf name = buf_new(b->load.mem);
    bool good = true;

    /* Reading a piece invalidates the record. */
    buf_put(&name, key->name.at, key->name.len);
    key->name = buf_bytes(&name);
    if (!skips)
        good = key->type == ITEM_STRING ? load_string(&b->load, key, &value)
                                        : load_part(&b->load, key, before, &value);
    if (good && has_pieces && b->source.at.offset == pieces.start.offset)
        good = read_pieces(&pieces, NULL, NULL);
    buf_free(&name);
    return good;
}

/* `part` is all zero if the record holds a whole key. */
static bool load_record(struct backup_load *b, const struct backup_record *r,
                        struct backup_key_part part)
{
    struct load *l = &b->load;
    const bool is_first = part.n_before == 0;
    const bool skips = is_first ? load_is_expired(l, r->expires_at_ms) : l->counted == NULL;
    struct load_key key = {.name = r->key,
                           .type = r->type,
                           .expiry_ms = r->expires_at_ms,
                           .elements = part.n_total > 0 ? part.n_total : r->length,
                           .has_field_ttls = r->type == ITEM_HASH && r->value.len > 0 &&
                                             backup_has_field_ttls(r->value.at[0]),
                           .strict = b->strict};

    if (is_first) l->counted = NULL;
    l->tally->expired += is_first && skips;
    if (r->length > BACKUP_PIECE_BYTES || part.n_total > 0)
        return load_large(b, &key, r, part.n_before, skips);
    return skips || load_small(l, &key, r->value);
}

bool load_shard(struct backup_load *b, const struct manifest_shard *shard)
{
    struct load *l = &b->load;
    struct backup_key_part part = {0};
    struct backup_record record;
    uint64_t reported = 0;
    bool end = false;
    bool good = shard_reader_open(&b->source, b->dir, shard) || load_fail(l, b->dir->error);

    while (good) {
        good = shard_reader_next(&b->source, &record, &end) || load_fail(l, b->dir->error);
        if (!good || end) break;
        const bool is_key = record.kind == BACKUP_KEY || record.kind == BACKUP_SIBLINGS;
        if (record.kind == BACKUP_PART) part = record.part;
        if (record.kind == BACKUP_SIBLINGS) good = load_siblings(b, record.n_siblings);
        if (record.kind == BACKUP_KEY) good = load_record(b, &record, part);
        progress_add(l->progress, is_key && part.n_before == 0, b->source.at.offset - reported);
        if (is_key) part = (struct backup_key_part){0};
        reported = b->source.at.offset;
    }
    shard_reader_close(&b->source);
    return good && load_flush(l);
}
