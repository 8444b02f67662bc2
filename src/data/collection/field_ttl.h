/* SPDX-License-Identifier: Apache-2.0 */
/* timed - the deadlines of a hash's fields, in two more parts of its tree (collection.h):
 *
 *   part    rest of the key                    value
 *   TIMES   hash of the name, name             deadline
 *   DUE     deadline, hash of the name, name   nothing
 *
 * A deadline is u64be, Unix time in ms.  The key's record has their number, the first and the last (struct
 * timed): so it tells by itself when the leader has to act, and when no field is left.
 *
 *   PUT, REMOVE in TIMES    the field, which is there, has this deadline, or none
 *   PUT, REMOVE in FIELDS   take its deadline away, too
 *   CUT in DUE              the first FIELD_TTL_CUT_MAX fields of that range are gone
 *
 * A million fields may expire at one moment.  So readers pass over those that are not removed yet.
 */
#pragma once

#include "data/collection/collection.h"

enum { FIELD_TTL_BYTES = 8, FIELD_TTL_CUT_MAX = 128 /* belongs to the log's format */ };
#define FIELD_TTL_MS_MAX ((INT64_C(1) << 46) - 1) /* as in Redis */

static inline bool part_is_timed(uint8_t part)
{
    return part == PART_TIMES || part == PART_DUE;
}

/* Parses a number of `unit_ms` after `from_ms` as the expiry time of a field. */
MUST_USE enum error_code field_ttl_parse(struct bytes text, int64_t unit_ms,
                                         int64_t from_ms, int64_t *expiry_ms);

/* `field`: its key in FIELDS. */
void field_ttl_put_key(struct buf *out, struct bytes field); /* that in TIMES */
int64_t field_ttl_deadline_ms(const struct collection *c,
                              struct bytes field); /* 0: none */
uint64_t field_ttl_count_past(const struct collection *c, struct wall now);
void field_ttl_emit_cut(const struct view *view, struct bytes key,
                        struct wall now); /* of those */

/* Of collection_takes() and collection_apply(). */
MUST_USE bool field_ttl_takes(const struct effect *e);
void field_ttl_apply(struct collection *c, const struct effect *e);

/* Of a hash's item, with the key's own deadline: when the first field expires, and when none is left.
 * 0: never. */
int64_t field_ttl_due_ms(struct bytes value, int64_t deadline_ms);
int64_t field_ttl_end_ms(struct bytes value, int64_t deadline_ms);

/* The key has expired, or one of its fields has. */
static inline bool item_is_due(const struct item *item, struct wall now)
{
    const int64_t due_ms = item->type != ITEM_HASH
                               ? item->deadline_ms
                               : field_ttl_due_ms(item->value, item->deadline_ms);

    return due_ms != 0 && now.ms > due_ms;
}

/* The key has expired, or all its fields have.  As in Redis, it lives in the millisecond of its deadline. */
static inline bool item_is_over(const struct item *item, struct wall now)
{
    const int64_t end_ms = item->type != ITEM_HASH
                               ? item->deadline_ms
                               : field_ttl_end_ms(item->value, item->deadline_ms);

    return end_ms != 0 && now.ms > end_ms;
}
