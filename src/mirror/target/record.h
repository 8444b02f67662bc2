/* SPDX-License-Identifier: Apache-2.0 */
/* The records in which `sennit mirror` keeps its state in the target cluster
 * (shard/mirror/mirror_record.h). This module does no I/O. Every record but a journal's pages is:
 *
 *    u8 state (enum mirror_record_state), u64 stamp, u8 format, u32 first_shard, u64 cursor_sum,
 *    blob journal, body
 *
 * The body of a journal's head is u64 id, u64 size, u64 offset, and a blob for each host (page.c).
 * The body of a keyspace's record is empty in the state RECORD_IN_JOURNAL and if the keyspace has
 * no positions, and otherwise:
 *
 *    blob catalog_name, blob catalog_id, i64 cut_ms, u8 flags, u32 wanted_shards, blob policy,
 *    blob carried, with KEYSPACE_HAS_COMPLETENESS u32 planner and blob completeness,
 *    and for each stream: blob name, u16 first_slot, u16 last_slot, u32 epoch,
 *    blob id, blob ahead_id, i64 before_ms, i64 floor_ms
 *
 * The format is 2 with KEYSPACE_HAS_COMPLETENESS, and otherwise 1. */
#pragma once

#include "data/mirror_cursor.h"
#include "mirror/feed/cut_queue.h"

enum { RECORD_VERSION_BYTES = 1 + 8 }; /* The state and the stamp, which MIRROR STORE compares. */

struct mirror_record {
    enum mirror_record_state state;
    /* Differs for each transaction. The upper half identifies the session that wrote the record. */
    uint64_t stamp;
    /* The number of the keyspace's first shard in the target, and a hash of the cursors of all its
     * shards. They reveal that a shard has lost changes. */
    uint32_t first_shard;
    uint64_t cursor_sum;
    struct bytes journal; /* The name of the head of the writer's journal. */
    struct bytes body;
};

enum {
    KEYSPACE_IS_ADOPTED = 1,
    KEYSPACE_FOLLOWS_ALL = 2,
    KEYSPACE_HAS_COMPLETENESS = 4,
    KEYSPACE_SAW_REWIND = 8, /* See rewind.h for these two flags. */
    KEYSPACE_ACCEPTS_SOURCE = 16,
};

struct keyspace_state {
    struct bytes catalog_name; /* Identifies the source cluster. */
    struct bytes catalog_id;   /* The keyspace has the catalog's changes up to this id. */
    int64_t cut_ms;
    uint8_t flags;
    uint32_t wanted_shards; /* The target is to be resharded to this number, unless it is 0. */
    struct bytes policy;    /* The source's options. */
    /* In `default`: blobs such as "user/bob" for the keyspaces, function libraries and users that
     * have come from the source. Only those are deleted when the source deletes them. */
    struct bytes carried;
    /* The session that has planned the cut. Another one may have finished its journal. */
    uint32_t planner;
    /* The writes that the cut has in all its keyspaces. Both fields are 0 without the flag. */
    struct completeness completeness;
    struct cursor streams; /* For saved_stream_next(). */
};

struct saved_stream {
    struct bytes name;
    uint32_t first_slot, last_slot, epoch;
    struct cut_position position;
};

/* Appends a record. */
void mirror_record_encode(struct buf *out, const struct mirror_record *r);
/* Decodes a record, whose state is RECORD_NONE if `value` is empty. Returns false if the record is
 * malformed or has a newer format. */
MUST_USE bool mirror_record_decode(struct bytes value, struct mirror_record *out);
/* Returns the session that has written a stamp. */
static inline uint32_t stamp_session(uint64_t stamp)
{
    return (uint32_t)(stamp >> 32);
}

/* Appends the body of a keyspace's record, without the streams. */
void keyspace_state_encode(struct buf *out, const struct keyspace_state *k);
/* Returns false if `body` is empty or malformed. */
MUST_USE bool keyspace_state_decode(struct bytes body, struct keyspace_state *out);
/* Appends a stream to a body. */
void saved_stream_encode(struct buf *out, const struct saved_stream *s);
/* Reads the next stream. Returns false at the end. */
bool saved_stream_next(struct cursor *in, struct saved_stream *out);

/* Returns the key prefixes in the names of the keyspace's streams, which are empty unless the
 * keyspace is a partial copy. */
struct bytes keyspace_state_prefixes(const struct keyspace_state *k);

/* Returns whether a list of blobs has `kind` followed by `name`. */
bool carried_contains(struct bytes carried, const char *kind, struct bytes name);
/* Adds an element to the list, or removes the element. */
void carried_set(struct buf *carried, const char *kind, struct bytes name, bool is_present);
