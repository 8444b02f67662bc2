/* SPDX-License-Identifier: Apache-2.0 */
/* A deterministic pseudorandom number generator: xoshiro256**, seeded with splitmix64
 * [Blackman, Vigna 2018]. Code that runs in the simulator must use no other source of
 * randomness. Each module keeps its own generator state. */
#pragma once

#include <stdint.h>

struct prng {
    uint64_t s[4];
};

/* Returns a generator whose sequence is determined by `seed`. */
struct prng prng_seed(uint64_t seed);
/* Returns 64 random bits. */
uint64_t prng_next(struct prng *p);
/* Returns a uniform random number from 0 to `bound` - 1. `bound` must be positive. */
uint64_t prng_below(struct prng *p, uint64_t bound);
/* Returns a uniform random number from `lo` to `hi`, inclusive. */
uint64_t prng_range(struct prng *p, uint64_t lo, uint64_t hi);
/* Returns 1 with probability `per_thousand` / 1000, and otherwise 0. */
int prng_chance(struct prng *p, uint32_t per_thousand);
