/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the exceptions of rows.def that concern TTLs. */
#include <math.h>
#include <stdlib.h>

#include "shard/multi/laws/rows_internal.h"

/* Returns the steps that set or removed the TTL `ttl` of `owner`, or that wrote a new owner. */
static uint32_t steps_setting_ttl(const struct key_history *k, struct place ttl, struct place owner)
{
    uint32_t found = steps_changing(k, ttl) | steps_removing(k, ttl) | steps_replacing(k) |
                     steps_with(k, SETS_TTL) | steps_changing(k, place_of_key(PLACE_TYPE));

    if (ttl.kind == PLACE_FIELD_TTL) found |= steps_writing(k, owner) & ~steps_with(k, ADDS);
    found &= ~steps_seen_by(k, found);
    FOR_STEPS (i, found)
        if (state_get(&k->after[i], owner) == NULL) found &= ~(1U << i);
    return found;
}

bool has_undisputed_ttl(const struct key_history *k, struct place ttl)
{
    const uint32_t steps = steps_setting_ttl(k, ttl, owner_of(ttl));

    FOR_STEPS (i, steps)
        if (state_get(&k->after[i], ttl) != merged(k, ttl)) return false;
    return steps != 0;
}

static bool has_longest_ttl(const struct key_history *k, struct place p, uint32_t steps)
{
    double longest = 0;

    FOR_STEPS (i, steps)
        longest = fmax(longest,
                       state_get(&k->after[i], p) != NULL ? number_at(&k->after[i], p) : INFINITY);
    return steps_count(steps) > 1 &&
           longest == (merged(k, p) != NULL ? number_at(&k->merged, p) : INFINITY);
}

bool row_longer_ttl(const struct key_history *k, struct place p)
{
    if (p.kind != PLACE_TTL) return false;
    const uint32_t steps = steps_setting_ttl(k, p, place_of_key(PLACE_TYPE));
    if (steps_count(steps) > 1 && is_lww(k, p) && state_has_type(&k->merged, "string"))
        return merged(k, p) == state_get(&k->after[steps_latest(steps)], p);
    /* An EXPIRE or PERSIST is lost with the string that a SET has replaced. */
    return has_longest_ttl(k, p, steps) || (state_has_type(&k->merged, "string") &&
                                            has_longest_ttl(k, p, steps & steps_replacing(k)));
}

bool row_longer_field_ttl(const struct key_history *k, struct place p)
{
    const uint32_t step = winner(k, owner_of(p));

    if (p.kind != PLACE_FIELD_TTL) return false;
    const uint32_t steps = steps_setting_ttl(k, p, owner_of(p));
    const uint32_t losers = is_lww(k, p) ? steps_surviving(k, owner_of(p)) & ~step : 0;
    if (losers != 0 && (steps & ~losers & ~step) == 0)
        return merged(k, p) == state_get(&k->after[steps_latest(step)], p);
    return has_longest_ttl(k, p, steps) || has_longest_ttl(k, p, (steps & ~losers) | step);
}

bool row_ttl_and_change(const struct key_history *k, struct place p)
{
    if ((p.kind != PLACE_TTL && p.kind != PLACE_FIELD_TTL) || k->n_serial == 1) return false;
    const struct place value = p.kind == PLACE_TTL ? place_of_key(PLACE_STRING) : owner_of(p);
    const uint32_t keeping = steps_surviving(k, value) & ~steps_replacing(k);
    const uint32_t setting = steps_changing(k, p) | steps_with(k, SETS_TTL) |
                             (steps_writing(k, p) & steps_replacing(k));
    const uint32_t deleted = steps_seen_by(k, steps_removing(k, owner_of(p)));

    FOR_STEPS (i, steps_concurrent(k, keeping) & setting & ~deleted)
        if (merged(k, p) == state_get(&k->after[i], p)) return true;
    return false;
}

bool row_ttl_after_expiry(const struct key_history *k, struct place p)
{
    const struct state *extended = &k->after[1];

    if (k->history->n_steps != 3 || !k->history->steps[2].is_late || k->merged.n == 0) return false;
    if (p.kind == PLACE_UNREAD) return merged(k, p) != NULL;
    if (steps_writing(k, p) >> 2 == 0) return merged(k, p) == state_get(extended, p);
    if (p.kind == PLACE_TTL) return false;
    if ((steps_replacing(k) & ~START_STEP) != 0)
        return p.kind == PLACE_STRING && shows_winner(k, p);
    if (has_bits_of(k, p, 1U << 1 | 1U << 2)) return true;
    return merged(k, p) == state_get(&k->after[2], p) ||
           (steps_with(k, ADDS) != 0 &&
            number_at(&k->merged, p) == number_at(extended, p) + number_at(&k->after[2], p));
}
