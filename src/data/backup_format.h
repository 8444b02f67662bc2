/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the backup stream of one shard: its keys with their values and expiry times.
 * The same bytes are sent by the server, stored in the backup file and read during a restore.
 *
 * The stream is a sequence of records. Integers are little-endian; varint and blob are defined in
 * base/bytes.h.
 *
 *   record   u32 body length, body, u64 checksum of the body
 *   body     u8 kind, then depending on the kind:
 *   HEAD     8 bytes "SNTCOPY" 0, u8 format 1, u32 shard, u64 term, u64 index
 *   KEY      u8 type, i64 expiry time in ms (0 = no TTL), blob key, varint value length,
 *            then the value if it has at most BACKUP_PIECE_BYTES
 *   PIECE    the next BACKUP_PIECE_BYTES of a longer value, or its remainder
 *   TRAILER  u64 number of keys, u64 total bytes of all values
 *   SIBLINGS varint n >= 2. The next n KEY records hold concurrently written values
 *            (siblings) of one key, the latest last. Only MODE multi has this record.
 *   PART     varint n_before, varint n_total. The next KEY holds part of a collection with
 *            `n_total` elements. If n_before > 0, it continues the previous key.
 *
 * Each checksum is seeded with the previous one (0 for the first record), so the last checksum
 * covers the whole stream.
 *
 * The value of a collection is its DUMP payload (data/rdb/dump.h). A collection is written in PARTs
 * if it is longer than one piece or has more than about BACKUP_PART_ELEMENTS elements. A hash with
 * field TTLs also uses PARTs, because its DUMP changes as fields expire. Version 0.1.0 rejects
 * SIBLINGS and PART as corrupt.
 *
 * The format is independent of the storage engine and of snapshots, so older backups stay readable
 * when those formats change. The stream includes keys that have expired but were not yet deleted.
 *
 *     struct backup_reader r = {0};
 *     while (backup_read_record(&r, in, &record, &used) == BACKUP_OK)
 *         ...                        advance `in` by `used` bytes */
#pragma once

#include "base/ids.h"
#include "data/effect.h"

enum backup_kind {
    BACKUP_HEAD = 1,
    BACKUP_KEY,
    BACKUP_PIECE,
    BACKUP_TRAILER,
    BACKUP_SIBLINGS,
    BACKUP_PART,
};
enum {
    BACKUP_FORMAT = 1,
    BACKUP_PIECE_BYTES = 256 * 1024,
    /* Approximate maximum number of collection elements in one PART record. A server
     * restores all elements of one part at once. */
    BACKUP_PART_ELEMENTS = 4096,
    BACKUP_BODY_MAX = BACKUP_PIECE_BYTES + KEY_MAX + 64,
    BACKUP_RECORD_MAX = 4 + BACKUP_BODY_MAX + 8,
};

struct backup_key_part {
    /* A large collection is backed up in parts. `n_before` is the number of elements in the
     * earlier parts, and `n_total` is the number in the whole collection. */
    uint64_t n_before, n_total;
};

struct backup_record {
    enum backup_kind kind;
    struct { /* For HEAD: the shard and the log position that the backup was taken at. */
        struct group_id group;
        struct term term;
        struct log_index index;
    } origin;
    enum item_type type; /* For KEY: the type of the value. */
    int64_t expires_at_ms;
    struct bytes key; /* For KEY: the name of the key. */
    uint64_t length;  /* For KEY: the length of the whole value. */
    /* For KEY: the whole value, or empty if PIECE records follow. For PIECE: the next
     * part of the value. */
    struct bytes value;
    /* For SIBLINGS: the number of concurrent values of one key that follow. */
    uint64_t n_siblings;
    /* For PART: which elements of the collection the next KEY record holds. */
    struct backup_key_part part;
    uint64_t n_keys, bytes; /* For TRAILER: the total keys and value bytes. */
};

/* Returns whether a DUMP payload that starts with the byte `kind` is a hash with field
 * TTLs. Such a hash disappears when its last field expires, even if the key has no
 * TTL. */
bool backup_has_field_ttls(uint8_t kind);
/* Returns whether two DUMP payloads hold the same collection, in any encoding. Ignores the
 * order of a hash's fields, and the fields that have expired at `now`. */
bool backup_is_same_value(struct bytes a, struct bytes b, struct wall_time now, struct mem *mem);

/* ---- Writing ---- */

struct backup_writer {
    /* Checksum of the previous record, which seeds the checksum of the next record. */
    uint64_t prev_checksum;
    /* Number of KEY records still to be written for the concurrent values (siblings) of
     * the current key. */
    uint64_t siblings_left;
    /* The next KEY record holds a further part of the same collection as the previous KEY
     * record. */
    bool continues_key;
    uint64_t n_keys, bytes; /* Number of keys and value bytes written so far. */
};

/* Appends the HEAD record, which starts the stream. */
void backup_put_head(struct backup_writer *w, struct buf *out, struct group_id group,
                     struct term term, struct log_index index);
/* Appends a SIBLINGS record, which announces that the next `n_siblings` KEY records are concurrent
 * values (siblings) of one key. */
void backup_put_siblings(struct backup_writer *w, struct buf *out, uint64_t n_siblings);
/* Appends a PART record. The KEY record with the part's elements must follow. */
void backup_put_part(struct backup_writer *w, struct buf *out, struct backup_key_part part);
/* Appends a KEY record. If `length` exceeds BACKUP_PIECE_BYTES, `value` must be empty and
 * the caller must append the whole value with backup_put_piece(). */
void backup_put_key(struct backup_writer *w, struct buf *out, enum item_type type,
                    int64_t expires_at_ms, struct bytes key, uint64_t length, struct bytes value);
/* Appends a PIECE record with the next bytes of a long value. */
void backup_put_piece(struct backup_writer *w, struct buf *out, struct bytes piece);
/* Appends the TRAILER record, which ends the stream. */
void backup_put_trailer(struct backup_writer *w, struct buf *out);

/* ---- Reading ---- */

enum backup_result {
    BACKUP_OK = 1,     /* A record was read. */
    BACKUP_INCOMPLETE, /* The input ends in the middle of a record. */
    /* The TRAILER was already read. Any further bytes do not belong to the stream. */
    BACKUP_DONE,
    /* The stream is corrupt: a checksum, encoding, record order or count is wrong. */
    BACKUP_CORRUPT,
    BACKUP_NOT_A_BACKUP, /* The input is not a backup stream. */
    BACKUP_NEWER_FORMAT, /* The stream has a newer format than this version reads. */
};

/* The state of a reader of a backup stream. The reader enforces these rules on the order
 * of records:
 *
 *    C1  HEAD comes first and only once. Nothing follows TRAILER.
 *    C2  While `value_bytes_left` bytes of a long value are missing, only PIECE records may follow.
 *    C3  `n_keys` and `bytes` count the KEY records read and their value bytes. TRAILER
 *        must have the same totals.
 *    C4  `siblings_left` is the number of concurrent values (siblings) of one key that are still
 *        missing. Until that number is 0, only their records may follow.
 *    C5  `part` is set after a PART record, and the KEY record of a collection must then
 *        follow. If `continues_key` is also set, that record continues the previous collection. */
struct backup_reader {
    bool has_head, has_trailer;
    uint64_t prev_checksum;
    uint64_t value_bytes_left, siblings_left;
    uint64_t n_keys, bytes;
    bool part, continues_key;
};

/* Reads the record at the start of `in`. On BACKUP_OK, sets *out to the record and
 * *used to its encoded size; the record points into `in`. On any other result, the reader
 * is unchanged. */
MUST_USE enum backup_result backup_read_record(struct backup_reader *r, struct bytes in,
                                               struct backup_record *out, size_t *used);
