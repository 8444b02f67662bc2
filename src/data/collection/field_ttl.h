/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the TTLs of hash fields. The tree that holds a hash (collection.h) has the fields in its
 * section (part) FIELDS, and their TTLs in two more parts:
 *
 *    part    rest of the tree key                    value
 *    TTLS    hash of the name, name                  expiry time
 *    EXPIRY  expiry time, hash of the name, name     empty
 *
 * An expiry time is a Unix time in ms, stored as u64be. The value that is stored under the hash's
 * Redis key holds the number of fields with a TTL and the earliest and latest expiry times (struct
 * field_ttl_summary). Without reading the tree, the leader therefore knows when to remove a field,
 * and when no field is left.
 *
 * Effects (logged state changes) modify the TTLs as follows:
 *
 *    PUT, REMOVE in TTLS     Set or remove the TTL of an existing field.
 *    PUT, REMOVE in FIELDS   Set or remove a field, and also remove the field's TTL.
 *    REMOVE_RANGE in EXPIRY  Delete the first FIELD_TTL_CUT_MAX fields in the range. Stop early,
 *                            but not before the first field, if the names exceed
 *                            FIELD_TTL_CUT_BYTES_MAX.
 *
 * The value of that REMOVE_RANGE is the end of the range: PART_EXPIRY and a time. From feature
 * level 4, the names of the deleted fields follow as blobs. Only the change feed reads the names.
 *
 * A million fields can expire at the same moment, and removing them takes time. Readers therefore
 * skip expired fields that are still stored. */
#pragma once

#include "data/collection/collection.h"

/* FIELD_TTL_CUT_MAX is the maximum number of expired hash fields that one logged range
 * removal (EFFECT_REMOVE_RANGE) deletes. All replicas must delete the same fields, so the number
 * must never change. */
enum { FIELD_TTL_BYTES = 8, FIELD_TTL_CUT_MAX = 128 };
/* This limit must never change either. Only names that need feature level 5 can reach it. */
enum { FIELD_TTL_CUT_BYTES_MAX = FIELD_TTL_CUT_MAX * KEY_MAX };
/* Size of the start of a tree key in the index by expiry time: the byte PART_EXPIRY and a time. */
enum { FIELD_TTL_PREFIX_BYTES = 1 + FIELD_TTL_BYTES };
/* The latest allowed expiry time, as in Redis. */
#define FIELD_TTL_MS_MAX ((INT64_C(1) << 46) - 1)

/* Returns whether tree keys that start with the byte `part` hold field TTLs. */
static inline bool tree_part_is_field_ttl(uint8_t part)
{
    return part == PART_TTLS || part == PART_EXPIRY;
}

/* Parses a time argument as a field's expiry time: `from_ms` plus the number times
 * `unit_ms`. Returns an error code without replying. */
MUST_USE enum error_code field_ttl_parse(struct bytes text, int64_t unit_ms, int64_t from_ms,
                                         int64_t *expiry_ms);

/* Appends the tree key under which a hash field's expiry time is stored. `field` is the
 * tree key of the field itself. */
void field_ttl_append_key(struct buf *out, struct bytes field);
/* Returns the expiry time of the hash field with the tree key `field`, or 0 if the field
 * has no TTL. */
int64_t field_ttl_expiry_ms(const struct collection *c, struct bytes field);
/* Returns the number of fields that have expired but are still stored. */
uint64_t field_ttl_count_expired(const struct collection *c, struct wall_time now);
/* Emits an effect that deletes up to FIELD_TTL_CUT_MAX expired fields of `key`. */
void field_ttl_emit_removal(const struct view *view, struct bytes key, struct wall_time now);
/* Returns a cursor over the field names in an effect from field_ttl_emit_removal(). */
struct cursor field_ttl_removed_names(const struct effect *cut);

/* Returns whether an effect is a valid change to a hash's indexes of field TTLs, by field name
 * (TTLS) or by expiry time (EXPIRY). Used by collection_effect_is_valid(). */
MUST_USE bool field_ttl_effect_is_valid(const struct effect *e);
/* Applies an effect to a hash that has or gets field TTLs. Used by collection_apply(). */
void field_ttl_apply(struct collection *c, const struct effect *e);

/* Returns the earliest time at which the key or any of its hash fields expires, or 0 for
 * never. `value` is the hash's stored value, and `expires_at_ms` is the key's own expiry
 * time. */
int64_t hash_first_expiry_ms(struct bytes value, int64_t expires_at_ms);
/* Returns the time at which a hash disappears, because either the key or its last
 * remaining field expires, or 0 for never. The parameters are those of
 * hash_first_expiry_ms(). */
int64_t hash_final_expiry_ms(struct bytes value, int64_t expires_at_ms);

/* Returns whether the key or at least one of its hash fields has expired. */
static inline bool item_has_expired_data(const struct item *item, struct wall_time now)
{
    const int64_t first_expiry_ms = item->type != ITEM_HASH
                                        ? item->expires_at_ms
                                        : hash_first_expiry_ms(item->value, item->expires_at_ms);

    return first_expiry_ms != 0 && now.ms > first_expiry_ms;
}

/* Returns whether the key or all of its hash fields have expired. As in Redis, a key
 * still exists during the millisecond of its expiry time. */
static inline bool item_is_fully_expired(const struct item *item, struct wall_time now)
{
    const int64_t final_expiry_ms = item->type != ITEM_HASH
                                        ? item->expires_at_ms
                                        : hash_final_expiry_ms(item->value, item->expires_at_ms);

    return final_expiry_ms != 0 && now.ms > final_expiry_ms;
}
