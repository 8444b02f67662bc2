/* SPDX-License-Identifier: Apache-2.0 */
/* Compares random keyspaces with their copies, and checks each result against the keys themselves. */
#include "backup/archive/verify/key_digests.h"

#include <stdio.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { KEYS = 400, ELEMENTS_MAX = 6, NOW_MS = 1000000, SEEDS = 300 };

struct key {
    uint32_t n_elements; /* 0 if the key does not exist. */
    uint8_t elements[ELEMENTS_MAX];
    int64_t expires_at_ms;
};

enum fault { NO_FAULT, LOST_KEY, EXTRA_KEY, WRONG_ELEMENT, WRONG_TTL, SWAPPED_KEYS, FAULTS };

/* Deliberate bugs in the comparer's input, which the checker must notice. */
enum bug { NO_BUG, OMITS_TTL, OMITS_EXEMPTION, EXEMPTS_ALL, FORGETS_SUSPECTS, BUGS };

struct run {
    struct mem mem;
    struct prng prng;
    enum bug bug;
    struct key keys[N_SIDES][KEYS];
    struct suspects suspects;
};

static struct bytes name_of(uint32_t i, char text[16])
{
    snprintf(text, 16, "key%u", i);
    return bytes_of_str(text);
}

static struct key random_key(struct prng *p)
{
    struct key k = {.n_elements = (uint32_t)prng_range(p, 1, ELEMENTS_MAX)};

    for (uint32_t i = 0; i < k.n_elements; i++)
        k.elements[i] = (uint8_t)prng_next(p);
    if (prng_chance(p, 300)) k.expires_at_ms = NOW_MS + (int64_t)prng_range(p, 1, 5);
    return k;
}

/* Adds a key in random parts, each of which repeats the expiry time, as in MODE multi. */
static void add_key(struct run *r, struct key_digests *d, enum side side, uint32_t i,
                    struct recent_keys *recent)
{
    const struct key *k = &r->keys[side][i];
    struct buf effects = buf_new(&r->mem), hashes = buf_new(&r->mem);
    char name[16];

    for (uint8_t n = 0; n < (uint8_t)k->n_elements; n++) {
        struct effect e = {EFFECT_PUT, .type = ITEM_STRING, .key = name_of(i, name),
                           .value = {(const uint8_t[]){n, k->elements[n]}, 2},
                           .expires_at_ms = r->bug == OMITS_TTL ? 0 : k->expires_at_ms};
        effect_encode(&effects, &e);
        if (n + 1U < k->n_elements && prng_chance(&r->prng, 500)) continue;
        struct feed_hasher h = {
            {.seed = 7}, HASHER_KEYS, cursor_of(buf_bytes(&effects)), .selects_all = true};
        assert_int_equal(feed_hasher_step(&h, SIZE_MAX, &hashes), HASHER_DONE);
        assert_true(key_digests_add(d, side, buf_bytes(&hashes), recent));
        effects.len = hashes.len = 0;
    }
    buf_free(&effects);
    buf_free(&hashes);
}

/* Makes the copy wrong in keys 0 and 1, which no client changes. */
static void plant_fault(struct run *r, enum fault fault)
{
    struct key *source = r->keys[SIDE_SOURCE], *copy = r->keys[SIDE_TARGET];

    source[0].elements[0] = copy[0].elements[0] = (uint8_t)(source[1].elements[0] + 1);
    if (fault == LOST_KEY) copy[0].n_elements = 0;
    if (fault == EXTRA_KEY) source[0].n_elements = 0;
    if (fault == WRONG_ELEMENT) copy[0].elements[copy[0].n_elements - 1] ^= 0x80;
    if (fault == WRONG_TTL) copy[0].expires_at_ms = source[0].expires_at_ms != 0 ? 0 : NOW_MS + 1;
    if (fault == SWAPPED_KEYS) copy[0] = source[1], copy[1] = source[0];
}

/* Lets the sides disagree for a good reason, in one of the first keys that clients change. */
static void race_with_write(struct run *r, struct key_digests *d, uint32_t i)
{
    char name[16];

    r->keys[SIDE_SOURCE][i] = random_key(&r->prng);
    if (prng_chance(&r->prng, 300)) {
        r->keys[SIDE_SOURCE][i].expires_at_ms = NOW_MS; /* The copy has removed the key. */
        r->keys[SIDE_TARGET][i].n_elements = 0;
    } else if (r->bug != OMITS_EXEMPTION) {
        key_digests_exempt(d, name_of(i, name));
    }
}

enum verdict { EQUAL, SUSPECT, DIFFERENT };

/* Runs one verification, during which clients change the keys from 2 to `n_changing` + 1. */
static enum verdict verify(struct run *r, uint32_t n_changing, uint64_t *n_equal)
{
    struct key_digests d = key_digests_new(&r->mem, BYTES_OF("k"), KEYS, KEYS);
    struct recent_keys *recent = mem_alloc_zeroed(&r->mem, sizeof *recent);
    struct suspects found = {0};
    struct digest_comparison c = {.earlier = &r->suspects, .suspects = &found};
    char name[16];

    d.expired_ms = NOW_MS;
    for (uint32_t i = 2; i < KEYS; i++) {
        r->keys[SIDE_TARGET][i] = r->keys[SIDE_SOURCE][i];
        if (i < n_changing + 2) race_with_write(r, &d, i);
    }
    /* A change of another key in the same group has this effect. */
    if (n_changing % 2 == 1) key_digests_exempt(&d, name_of(0, name));
    for (uint32_t i = 0; i < N_SIDES * KEYS; i++)
        add_key(r, &d, (enum side)(i / KEYS), i % KEYS, recent);
    for (uint32_t i = 0; i < KEYS && r->bug == EXEMPTS_ALL; i++)
        key_digests_exempt(&d, name_of(i, name));
    const bool differs = key_digests_compare(&d, &c);
    if (r->bug != FORGETS_SUSPECTS) r->suspects = found;
    *n_equal = c.n_equal;
    key_digests_free(&d);
    mem_free(&r->mem, recent, sizeof *recent);
    return differs ? DIFFERENT : found.n > 0 ? SUSPECT : EQUAL;
}

/* Returns whether the verdicts are right. A correct copy is always equal. A wrong one is suspected
 * while no client writes, is never equal after that, and is different in the end. */
static bool run_seed(uint64_t seed, enum bug bug)
{
    struct run r = {mem_for_test(), prng_seed(seed), .bug = bug};
    const enum fault fault = (enum fault)(seed % FAULTS);
    uint64_t n_equal;

    for (uint32_t i = 0; i < KEYS; i++)
        r.keys[SIDE_SOURCE][i] = r.keys[SIDE_TARGET][i] = random_key(&r.prng);
    plant_fault(&r, fault);
    bool is_right = verify(&r, 0, &n_equal) == (fault == NO_FAULT ? EQUAL : SUSPECT);
    for (int i = 0; i < 3; i++)
        is_right &= (verify(&r, (uint32_t)prng_below(&r.prng, KEYS - 2), &n_equal) == EQUAL) ==
                    (fault == NO_FAULT);
    is_right &= verify(&r, 0, &n_equal) == (fault == NO_FAULT ? EQUAL : DIFFERENT);
    assert_int_equal(r.mem.used, 0);
    return is_right && (fault != NO_FAULT || n_equal == KEYS);
}

static void verdicts_match_the_keys(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < unit_seeds(SEEDS); seed++)
        if (!run_seed(seed, NO_BUG)) fail_msg("seed %llu", (unsigned long long)seed);
}

static void the_checker_catches_each_mutant(void **state)
{
    (void)state;
    for (enum bug bug = NO_BUG + 1; bug < BUGS; bug++)
        for (uint64_t seed = 0; run_seed(seed, bug); seed++)
            if (seed == 2 * FAULTS) fail_msg("mutant %d has survived", (int)bug);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(verdicts_match_the_keys),
        cmocka_unit_test(the_checker_catches_each_mutant),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
