/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the conflict records that site_record_conflict() writes. */
#include "shard/multi/conflict_log.h"

#include "shard/multi/site.h"

bool shard_conflict_at(const struct shard *s, uint32_t i, struct shard_conflict *out)
{
    if (s->site == NULL || i >= SITE_CONFLICTS_MAX || i >= s->site->conflicts.n) return false;
    const struct site_conflicts *conflicts = &s->site->conflicts;
    const struct site_conflict *conflict =
        &conflicts->ring[(conflicts->n - 1 - i) % SITE_CONFLICTS_MAX];
    struct cursor in = cursor_of(buf_bytes(&conflict->encoded));
    uint8_t policy;

    *out = (struct shard_conflict){.time = conflict->time,
                                   .error = buf_bytes(&conflict->script_error)};
    if (!get_u8(&in, &policy) || !get_blob(&in, &out->key)) return false;
    out->policy = (enum policy_conflict)policy;
    if (!get_u32(&in, &out->winner.v)) out->winner.v = 0;
    return true;
}
