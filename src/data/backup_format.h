/* SPDX-License-Identifier: Apache-2.0 */
/* copy - the stream of one shard in a backup: its keys with their values and deadlines, as a
 * server gives them out, as they lie in a file, and as they are read to be restored.
 *
 *   record  u32 length of the body, body, u64 checksum: of the body, seeded by the checksum
 *           before it (0 at first), so that the last one stands for the whole
 *   body    u8 kind, then by kind:
 *     HEAD    8 bytes "SNTCOPY" 0, u8 format 1, u32 shard, u64 term, u64 index
 *     KEY     u8 type, i64 deadline in ms (0: none), blob key, varint length of the value,
 *             then the value, if it is no longer than BACKUP_PIECE_BYTES
 *     PIECE   else: the value's next BACKUP_PIECE_BYTES, or what is left of it
 *     END     u64 keys, u64 bytes of all values
 *     BESIDE  varint n: the next n KEYs, two or more, are of one key, and have the values that were
 *             written side by side, the latest last.  0.1.0 takes it for damage; only multi-master
 *             has it
 *     PART    varint before, varint all: the next KEY has some elements of a collection of so many in all; unless
 *             none came before, it is of the key before
 *   The value of a collection is what DUMP would answer (data/rdb/dump.h).  One that is longer than a piece, or has
 *   more than about BACKUP_PART_ELEMENTS, comes in PARTs; so does a hash with deadlines of fields, since a later
 *   DUMP of it would differ.  0.1.0 takes both for damage.
 *   Integers little-endian, varint and blob as in base/bytes.h.
 *
 * It is apart from how an engine or a snapshot lays keys out, so that those may change and
 * an older copy can still be read.  Keys that were expired but not yet deleted are in it.
 *
 *     struct backup_reader r = {0};
 *     while (backup_read(&r, in, &record, &used) == BACKUP_READ)
 *         ...                                      then `in` goes on behind `used` bytes
 *
 * Errors   a reader tells what it refuses by name, and is unchanged then
 * Owner    what is read is borrowed from the input
 */
#pragma once

#include "base/ids.h"
#include "data/effect.h"

enum backup_kind {
    BACKUP_HEAD = 1,
    BACKUP_KEY,
    BACKUP_PIECE,
    BACKUP_TRAILER,
    BACKUP_BESIDE,
    BACKUP_PART,
};
enum {
    BACKUP_FORMAT = 1,
    BACKUP_PIECE_BYTES = 256 * 1024,
    BACKUP_PART_ELEMENTS = 4096, /* a server restores them in one step */
    BACKUP_BODY_MAX = BACKUP_PIECE_BYTES + KEY_MAX + 64,
    BACKUP_RECORD_MAX = 4 + BACKUP_BODY_MAX + 8,
};

struct backup_key_part {
    uint64_t before, all; /* elements */
};

struct backup_record {
    enum backup_kind kind;
    struct { /* HEAD: what it is of */
        struct group_id group;
        struct term term;
        struct log_index index;
    } of;
    enum item_type type; /* KEY, and PIECE of one: */
    int64_t deadline_ms;
    struct bytes key;            /* KEY */
    uint64_t length;             /* KEY: of the whole value */
    struct bytes value;          /* KEY: all of it, or nothing; PIECE: the next of it */
    uint64_t values;             /* BESIDE */
    struct backup_key_part part; /* PART */
    uint64_t keys, bytes;        /* END */
};

/* By the first byte of a collection's value: its fields have deadlines, so it may go without one of its own. */
bool backup_is_timed(uint8_t kind);
/* Returns whether two DUMP payloads hold hashes with the same fields and values, in any order. */
bool backup_is_same_hash(struct bytes a, struct bytes b, struct mem *mem);

/* ---- writing ---- */

struct backup_writer {
    uint64_t chain;
    uint64_t beside;      /* KEYs to come that are of one key */
    bool more;            /* the next KEY is of the key before */
    uint64_t keys, bytes; /* written so far */
};

void backup_put_head(struct backup_writer *w, struct buf *out, struct group_id group,
                     struct term term, struct log_index index);
void backup_put_beside(struct backup_writer *w, struct buf *out, uint64_t values);
void backup_put_part(struct backup_writer *w, struct buf *out,
                     struct backup_key_part part);
/* A value longer than BACKUP_PIECE_BYTES follows in pieces, in order and whole. */
void backup_put_key(struct backup_writer *w, struct buf *out, enum item_type type,
                    int64_t deadline_ms, struct bytes key, uint64_t length,
                    struct bytes value);
void backup_put_piece(struct backup_writer *w, struct buf *out, struct bytes piece);
void backup_put_end(struct backup_writer *w, struct buf *out);

/* ---- reading ---- */

enum backup_result {
    BACKUP_READ = 1, /* *out is the next record, *used the bytes it took */
    BACKUP_MORE,     /* the input ends within a record */
    BACKUP_DONE,     /* the END has been read; bytes behind it are none of the stream's */
    BACKUP_BROKEN,   /* not what was written: checksum, form, order or counts */
    BACKUP_FOREIGN,  /* no such stream at all */
    BACKUP_NEWER,    /* of a format that this version does not know */
};

/* C1  a HEAD comes first and once, nothing after the END
 * C2  `left` bytes of the last key's value are missing: nothing but its pieces may come
 * C3  keys and bytes are those of the KEY records read; the END must say the same
 * C4  so many KEYs that lie `beside` each other are missing: nothing else may come
 * C5  a `part` of a collection must come next, perhaps `more` of the last key */
struct backup_reader {
    bool headed, ended;
    uint64_t chain;
    uint64_t left, beside;
    uint64_t keys, bytes;
    bool part, more;
};

MUST_USE enum backup_result backup_read(struct backup_reader *r, struct bytes in,
                                        struct backup_record *out, size_t *used);
