/* SPDX-License-Identifier: Apache-2.0 */
/* A renewal is a version that repeats the value which its replica saw, under a new dot. A
 * concurrent delete has not seen that dot, so the value survives the delete. Renewals need feature
 * level 6, and only JSON documents have them (shard/multi/site_json_saves.c).
 *
 * A renewal is no write of a client, and must not compete with one. So the versions of a register
 * have ranks, and only the highest rank counts:
 *
 *    2   an ordinary version
 *    1   a "removal mark", which is a renewal with an empty value and stands for no value
 *    0   any other renewal
 *
 * A renewal that is not the visible version is "overridden". The register keeps it, because a
 * concurrent delete may still remove the versions that override it.
 *
 * A renewal resets no increments, because it may be overridden. Its value includes them, so it
 * lists them in place of a merge rule (rule.h):
 *
 *    u8 MERGE_NONE, u8 1, and for each counter row: u64 writer, varint since, varint n, sum */
#pragma once

#include "crdt/cell.h"

static inline bool rule_is_renewal(struct bytes rule)
{
    return rule.len >= 2 && rule.at[0] == MERGE_NONE && rule.at[1] == 1;
}

static inline int renewal_rank(const struct value_version *v)
{
    return LIKELY(!rule_is_renewal(v->rule)) ? 2 : v->value.len == 0;
}

/* Returns the number of versions that are not renewals. */
uint32_t renewal_count_ordinary(const struct reg *r);
/* Returns whether `v` is a removal mark or an overridden renewal. */
bool renewal_is_hidden(const struct reg *r, const struct value_version *v);
/* Appends the rule of a renewal whose value includes the increments of `included`, or none if that
 * is NULL. */
void renewal_encode_rule(struct buf *out, const struct counter *included);
/* Returns the sum of the increments that are not reset, and that `v` does not include. */
struct amount renewal_remaining_sum(const struct value_version *v, const struct counter *c);
