/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies a large value in steps. See verification.h. */
#include "store/readers/verification.h"

#include "store/fetch.h"
#include "store/quarantine.h"

enum { PIECES_PER_ITERATION = 8 };

static struct bytes verification_key(const struct value_verification *v)
{
    return (struct bytes){v->key, v->key_len};
}

struct value_verification *value_verification_new(struct mem *mem, struct bytes key,
                                                  const struct item *item)
{
    struct value_verification *v = mem_alloc_zeroed(mem, sizeof *v + key.len);

    v->changed_at_index = item->changed_at_index;
    v->key_len = (uint32_t)key.len;
    if (key.len > 0) memcpy(v->key, key.at, key.len);
    return v;
}

void value_verification_free(struct mem *mem, struct value_verification *v)
{
    if (v != NULL) mem_free(mem, v, sizeof *v + v->key_len);
}

bool value_verification_covers(const struct value_verification *v, struct bytes key,
                               const struct item *item)
{
    return v != NULL && v->has_ended && v->changed_at_index.v == item->changed_at_index.v &&
           bytes_equal(verification_key(v), key);
}

/* Verifies the next piece. Returns false if the verification has ended. */
static bool verify_piece(struct store *s, struct value_verification *v)
{
    uint8_t suffix[KEY_SUFFIX_MAX];
    struct item item;
    struct engine_key at;
    struct bytes piece;

    /* Stop if the key has changed, because a checkpoint may be replacing the pieces of its
     * value. */
    if (store_corruption_status(s).is_halted || !store_find(s, verification_key(v), &item) ||
        item.changed_at_index.v != v->changed_at_index.v || item.value.at != NULL ||
        v->next_piece >= value_piece_count(item.value.len))
        return false;
    engine_key_for_piece(&at, s->root.gen, key_position_of(verification_key(v)).v,
                         engine_key_suffix(verification_key(v), suffix), v->next_piece);
    if (value_piece_read(s->config.kv.ops, s->reader, &at,
                         value_piece_len(item.value.len, v->next_piece), &piece))
        return ++v->next_piece < value_piece_count(item.value.len);
    if (!s->deferral.has_deferred) (void)store_report_corrupt(s, engine_key_bytes(&at));
    return false;
}

void store_verify_value(struct store *s, struct value_verification *v)
{
    const struct kv_deferral outer = store_begin_deferral(s, true);

    for (; !v->has_ended && s->verified_pieces < PIECES_PER_ITERATION; s->verified_pieces++)
        v->has_ended = !verify_piece(s, v) && !s->deferral.has_deferred;
    (void)store_end_deferral(s, outer);
    s->verification_waits |= !v->has_ended;
}

bool store_resume_verifications(struct store *s)
{
    const bool waits = s->verification_waits;

    s->verified_pieces = 0;
    s->verification_waits = false;
    return waits;
}
