/* SPDX-License-Identifier: Apache-2.0 */
/* effect - what a command did, as it is logged, replicated and applied.
 *
 * Commands are evaluated once, where they are taken; their effects travel: this item now
 * has this value, this deadline, this much added.  Applying effects reads no clock and
 * draws no random number, so replicas that applied the same log are byte-identical.
 *
 * An item is addressed by (key, field); field is empty for the key's header, which for a
 * string also holds its value.  Ordered shards apply effects as they stand.  Multi-master
 * shards will wrap the same effects with dot and time and merge them; that is why a sum
 * travels as its delta beside its result, and why a deadline is an effect of its own.
 * Their notes on a value, its dots and times, are its meta; other shards have none.
 *
 *     struct cursor in = entry_effects(payload, NULL);
 *     while (effect_decode(&in, &effect) == EFFECT_OK) apply(&effect);
 *
 * Encoding (format 1), one after the other until an entry's payload ends.  It may begin with
 * meta of the entry itself: u8 0, which is no kind, blob meta (not empty).
 *
 *   u8 kind, u8 flags, blob key, with flag META: blob meta (not empty), then by kind:
 *     PUT       u8 type, i64 deadline_ms, blob field, blob value
 *     ADD       u8 type, i64 deadline_ms, blob field, i64 delta, blob value
 *     REMOVE    blob field
 *     DEADLINE  i64 deadline_ms
 *     CUT       blob field, blob value: the field that stays behind them
 *     RENAME    blob value: the other key
 *     SWEEP     nothing; the key is that of the system item that tells of it
 *     CLEAR, WIPE  nothing (WIPE: an empty key)
 *   With flag SYSTEM the key is a system item's, whose first byte is its kind.
 *   Marks, fields, flags ABSENT, META, ENDED and ELEMENTS, and an entry's meta, are for what 0.1.0 never
 *   reads: it would refuse them.
 *   blob: varint length, bytes.  Integers little-endian.
 *
 * Limits   keys and fields to KEY_MAX, values to VALUE_MAX, meta to ITEM_META_MAX
 * Owner    decoded runs are borrowed from the payload; a large value may be kept by `block`
 */
#pragma once

#include "base/block.h"

enum {
    KEY_MAX = 64 * 1024,
    ITEM_META_MAX = 16 * 1024, /* a thousand dots with their times */
};
#define VALUE_MAX (UINT64_C(512) << 20)

enum effect_kind {
    EFFECT_PUT = 1,  /* the item has this value; at the header also type and deadline */
    EFFECT_ADD,      /* delta was added; value is the result where it was evaluated */
    EFFECT_REMOVE,   /* the field is gone; others stay */
    EFFECT_DEADLINE, /* the key's deadline is this, 0: none; the value stays */
    EFFECT_CLEAR,    /* the key is gone with all its fields */
    EFFECT_WIPE,     /* every key of the shard is gone */
    EFFECT_CUT,      /* the fields from this one to another are gone, and some stay */
    EFFECT_RENAME, /* the key with its fields has this name from now on, which no key had */
    EFFECT_SWEEP, /* some pages of a collection that is gone */
    EFFECT_KIND_END,
};

enum effect_flag {
    EFFECT_CREATED =
        1, /* PUT, ADD: the key did not exist before; its shard counts one more */
    EFFECT_EXPIRED = 2,   /* CLEAR: because its deadline passed */
    EFFECT_SYSTEM = 4,    /* PUT, CLEAR: of a system item (item.h), not of a user's key */
    EFFECT_ABSENT = 8,    /* CLEAR: of no key, but of a mark; its shard counts no less */
    EFFECT_META = 16,     /* in the encoding alone: there is meta */
    EFFECT_ENDED = 32,    /* PUT of a mark: there was a key; its shard counts one less */
    EFFECT_ELEMENTS = 64, /* CLEAR: of a key that had fields */
    EFFECT_ORDERED = 128, /* PUT that creates a hash: store its order (hash_order.h) */
};

enum item_type {
    ITEM_NONE = 0,
    ITEM_STRING = 1,
    ITEM_MARK = 2, /* what many writers must know of a key that is none any more */
    ITEM_HASH = 3, /* this and the next have fields (collection.h) */
    ITEM_SET = 4,
    ITEM_ZSET = 5,
    ITEM_LIST = 6,
    ITEM_STREAM = 7,
    ITEM_CHUNKS = 8, /* to clients a string (chunks.h) */
    ITEM_TYPE_END,
    ITEM_PAGE = 64,  /* in a store: a part of a collection, and no key, ... */
    ITEM_APART = 65, /* ... or a large value in one */
};

struct effect {
    enum effect_kind kind;
    uint8_t flags;
    enum item_type type;
    struct bytes key, field;
    int64_t deadline_ms; /* Unix time; 0: none */
    int64_t
        delta;   /* of a CLEAR where many write, not encoded: so many elements; 0: all */
    double part; /* ADD, not encoded: the same of INCRBYFLOAT; delta is 0 then */
    bool by_fields; /* CUT, CLEAR, not encoded: because fields have expired */
    bool
        emptied; /* CLEAR, not encoded: its last elements were removed, and no DEL was meant */
    bool by_context; /* PUT, CLEAR, not encoded: VSET or VDEL names the versions ... */
    struct bytes context; /* ... that it is in place of */
    struct bytes meta;    /* beside the value; DEADLINE without any leaves the old one */
    struct bytes value;
    struct block
        *block; /* that the value lies in; NULL: it is to be copied.  Emitted with
                          * one: the bytes before the value there may be overwritten */
};

static inline bool item_has_fields(enum item_type type)
{
    return type >= ITEM_HASH && type < ITEM_TYPE_END;
}

static inline bool item_is_string(enum item_type type)
{
    return type == ITEM_STRING || type == ITEM_CHUNKS;
}

enum effect_result { EFFECT_OK, EFFECT_END, EFFECT_MALFORMED };

/* Nothing else is encoded or decoded. */
bool effect_is_sound(const struct effect *e);
void effect_encode(struct buf *out, const struct effect *e);
size_t effect_size_max(const struct effect *e); /* encoded */
/* All but the bytes of a PUT's value, which end it. */
void effect_encode_head(struct buf *out, const struct effect *e);
/* The next effect of a payload; EFFECT_END when it is used up exactly. */
MUST_USE enum effect_result effect_decode(struct cursor *in, struct effect *out);

/* ---- an entry ---- */

void entry_put_meta(struct buf *out, struct bytes meta); /* before its first effect */
/* The effects of a payload, and its meta, if somebody wants to know (or NULL).  Malformed meta is
 * a malformed effect. */
struct cursor entry_effects(struct bytes payload, struct bytes *meta);
