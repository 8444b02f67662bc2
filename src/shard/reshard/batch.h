/* SPDX-License-Identifier: Apache-2.0 */
/* The batches that a source sends to a destination, and the destination's replies.
 *
 * A batch is a sequence of effects (data/effect.h) in three sections:
 *
 *  1. A PUT of the "stream record", the system item in which the destination stores what
 *     it has received from this source.
 *  2. Effects on user keys and pages. The destination logs sections 1 and 2 unchanged.
 *  3. Effects on request ids, locks, import positions and term histories. Several sources
 *     may send the same system item, so the destination merges these effects with its state.
 *
 * In a "logical" batch (logical/source.h), the destination translates sections 2 and 3 into writes
 * of its own mode. Section 2 then has no pages, and section 3 only request ids and term histories.
 * The PUT of a string may have an "origin" as its metadata: u8 1 for a key's first sibling or 2 for
 * a further one, and the u64 that identifies the sibling in contexts (crdt/rule.h).
 *
 *    stream record  key    u8 SYSTEM_RESHARD, u32 source
 *                   value  u8 format, then the fields of struct stream_record from `id`
 *                          on: seven u64 and u8 flags. Format 2 adds a stream position.
 *    stream position  the fields of struct stream_position: six u64 and u8 flags
 *
 * The body of a MESSAGE_RESHARD, whose group is the destination, is one of:
 *
 *    u8 1, u32 pass, a batch
 *    u8 2, u32 pass, u32 source, u64 stream id, u8 status, u64 sequence, u32 leader, and
 *          a stream position if the reply confirms a first batch of format 2, or the
 *          start of the key if the status is BATCH_UNSUITABLE
 *
 * A "pass" counts how often the sender has gone back to resend batches. A reply repeats the
 * pass, so that the sender reacts only once to the refusals of one pass. */
#pragma once

#include "base/ids.h"
#include "data/item.h"
#include "meta/reshard_record.h"

enum stream_flag {
    STREAM_IS_END = 1,           /* This batch is the END of `round`. */
    STREAM_HAS_WRITE_RECORD = 2, /* The source has a write record (shard/mirror/mirror.h). */
    STREAM_CLIENT_WROTE = 4,     /* MIRROR WRITTEN would return 1 in the source. */
    /* This is the first batch of a stream that has replaced an earlier stream. */
    STREAM_IS_TAKEOVER = 8,
    STREAM_IS_LOGICAL = 16, /* From feature level 5. */
    /* The destination has not yet confirmed the whole copy (R8 in reshard.h). From level 5. */
    STREAM_IS_COPY = 32,
    STREAM_FLAGS_ALL = 63,
};

/* The value of stream_position.next_place after the copy. */
#define ALL_PLACES UINT64_MAX

/* What a destination has received from one source. See resume.h. */
struct stream_position {
    /* The destination has the items before this place (struct key_position), and no others. */
    uint64_t next_place;
    uint64_t key_hash; /* A hash of the last copied key. */
    /* The copied items reflect the source's log up to byte `offset` of entry `index`. */
    struct log_index index;
    uint64_t offset;
    struct term term;      /* The term of entry `index`, or of the previous one if `offset` is 0. */
    uint64_t n_trees;      /* The number in the tree id of the last collection (copy.c). */
    bool has_partial_tree; /* The last collection is only partly copied. */
    bool has_gaps;         /* Some keys before `next_place` are missing. */
};

struct stream_record {
    struct group_id source;
    uint64_t id;       /* A random number that identifies the stream. */
    uint64_t sequence; /* The number of the batch, from 1. */
    /* The next five fields describe the last END batch, which closes a sealing round (reshard.h).
     * They are 0 before the first END, except that `term` is always set if `has_position` is. */
    uint64_t round;
    struct log_index index;   /* The stream includes the source's log up to this entry. */
    struct term term;         /* The term of the source's leader. */
    uint64_t request_ids_max; /* An upper limit for the source's number of request ids. */
    uint64_t last_token;      /* The source's last fencing token, or 0. */
    uint8_t flags;
    bool has_position; /* `position` is valid (format 2). */
    struct stream_position position;
};

enum { STREAM_KEY_BYTES = 1 + 4 };

/* Returns the destination's id for the collection with the given number in the copy of
 * `source`. No log entry creates 2^31 collections, so the id is unique. */
static inline struct tree_id imported_tree_id(struct group_id source, uint64_t number)
{
    return (struct tree_id){number, UINT32_C(1) << 31 | source.v};
}

/* Writes the key of the stream record for `source` to `out`, and returns that key. */
struct bytes stream_record_key(uint8_t out[STREAM_KEY_BYTES], struct group_id source);
/* Returns whether a system item describes a destination's source: a stream record or a term history
 * (former_log.h). */
static inline bool reshard_is_inherited_item(struct bytes key)
{
    return key.len == STREAM_KEY_BYTES &&
           (key.at[0] == SYSTEM_RESHARD || key.at[0] == SYSTEM_FORMER_LOG);
}
/* Returns whether `theirs`, another replica's value of an inherited item, replaces `ours`. */
bool reshard_item_is_newer(struct bytes key, struct bytes theirs, struct bytes ours);
/* Decodes a stream record. Returns false if the key or the value is malformed. */
MUST_USE bool stream_record_decode(struct bytes key, struct bytes value, struct stream_record *out);
/* Appends the effect that stores `record`. */
void stream_record_encode(struct buf *out, const struct stream_record *record);
/* Returns the size of a batch's first section, the effect that stores `record`. */
size_t batch_header_bytes(const struct stream_record *record);
/* Writes that first section over the first batch_header_bytes() of `batch`. */
void batch_set_header(struct buf *batch, const struct stream_record *record);

struct reshard_batch {
    struct stream_record record;
    struct bytes logged; /* The stream record and user data, which are logged unchanged. */
    struct bytes merged; /* The system items, which the destination merges. */
};
/* Decodes and validates a whole batch. Returns false if the batch is malformed. */
MUST_USE bool reshard_batch_decode(struct bytes in, struct reshard_batch *out);
/* Returns whether a batch may contain `e`, an effect on a system item. */
bool batch_allows_system_effect(const struct effect *e);

struct sibling_origin {
    bool is_first; /* The sibling replaces the key's earlier value. */
    uint64_t id;
};
enum { SIBLING_ORIGIN_BYTES = 1 + 8 };
/* Writes the metadata of a string's PUT in a logical batch to `out`, and returns those bytes. */
struct bytes sibling_origin_encode(uint8_t out[SIBLING_ORIGIN_BYTES], struct sibling_origin origin);
/* Returns false if `meta` is not an origin. */
MUST_USE bool sibling_origin_decode(struct bytes meta, struct sibling_origin *out);

enum batch_status {
    BATCH_COMMITTED = 1, /* The batches up to `sequence` are committed and synced. */
    /* The destination's leader has logged the batches up to `sequence`. It has refused a later
     * batch, because an earlier one is missing or for lack of resources. */
    BATCH_REFUSED,
    BATCH_NOT_LEADER, /* `leader` is the destination's leader, or 0 if unknown. */
    BATCH_CONFLICT,   /* The destination has another stream that cannot be continued. */
    BATCH_NO_SPACE,   /* The disk is full. */
    BATCH_UNSUITABLE, /* The destination's mode cannot store `key`. */
    BATCH_STATUS_END,
};

struct batch_reply {
    uint32_t pass;
    struct group_id source;
    uint64_t id; /* The stream's id. */
    enum batch_status status;
    uint64_t sequence;
    struct server_id leader;
    bool has_position;
    struct stream_position position;
    struct failed_key key;
};

struct reshard_message {
    bool is_reply;
    struct batch_reply reply; /* If the message is a batch, only `pass` is set. */
    struct reshard_batch batch;
};
/* Appends the part of a message that precedes a batch. */
void reshard_message_begin_batch(struct buf *out, uint32_t pass);
/* Appends a message with a reply. */
void reshard_message_encode_reply(struct buf *out, const struct batch_reply *reply);
/* Decodes the body of a MESSAGE_RESHARD. Returns false if the body is malformed. */
MUST_USE bool reshard_message_decode(struct bytes in, struct reshard_message *out);
