/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies a large value in steps. See verification.h. */
#include "store/disk/verification.h"

#include "store/quarantine.h"

enum { PIECES_PER_ITERATION = 8 };

static struct bytes key_of(const struct value_verification *v)
{
    return (struct bytes){v->key, v->key_len};
}

struct value_verification *value_verification_new(struct mem *mem, struct bytes key,
                                                  const struct item *item)
{
    struct value_verification *v = mem_zero(mem, sizeof *v + key.len);

    v->change = item->change;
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
    return v != NULL && v->has_ended && v->change.v == item->change.v &&
           bytes_equal(key_of(v), key);
}

/* Verifies the next piece. Returns false if the verification has ended. */
static bool verify_piece(struct store *s, struct value_verification *v)
{
    uint8_t suffix[SUFFIX_MAX];
    struct item item;
    struct ekey at;
    struct bytes piece;

    /* A checkpoint may be replacing the pieces of a key that has changed. */
    if (store_corruption(s).halted || !store_find(s, key_of(v), &item) ||
        item.change.v != v->change.v || item.value.at != NULL ||
        v->next_piece >= piece_count(item.value.len))
        return false;
    ekey_piece(&at, s->root.gen, key_place_of(key_of(v)).v, suffix_of(key_of(v), suffix),
               v->next_piece);
    if (piece_read(s->config.kv.ops, s->reader, &at, piece_len(item.value.len, v->next_piece),
                   &piece))
        return ++v->next_piece < piece_count(item.value.len);
    (void)store_report_corrupt(s, ekey_bytes(&at));
    return false;
}

void store_verify_value(struct store *s, struct value_verification *v)
{
    for (; !v->has_ended && s->verified_pieces < PIECES_PER_ITERATION; s->verified_pieces++)
        v->has_ended = !verify_piece(s, v);
    s->verification_waits |= !v->has_ended;
}

bool store_resume_verifications(struct store *s)
{
    const bool waits = s->verification_waits;

    s->verified_pieces = 0;
    s->verification_waits = false;
    return waits;
}
