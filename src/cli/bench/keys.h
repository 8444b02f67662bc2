/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses which of n keys the next benchmark request uses.
 *
 *   uniform      every key is equally likely
 *   zipf:THETA   key k is 1 / (k + 1)^THETA times as likely as key 0
 *   sequential   keys are used in order, wrapping around
 *
 * The Zipf sampler uses rejection-inversion [ZIPF96], which needs no table and takes
 * constant time for any n. */
#pragma once

#include "base/bytes.h"
#include "base/prng.h"

enum key_distribution_kind { KEYS_UNIFORM = 1, KEYS_ZIPF, KEYS_SEQUENTIAL };

struct key_distribution {
    enum key_distribution_kind kind;
    double theta; /* Zipf exponent: above 0 and at most DISTRIBUTION_THETA_MAX. */
};
enum { DISTRIBUTION_THETA_MAX = 10, DISTRIBUTION_TEXT_MAX = 24 };

/* Parses "uniform", "sequential", "zipf" or "zipf:THETA". Returns false if the text is
 * invalid. */
MUST_USE bool distribution_parse(struct bytes text, struct key_distribution *out);
/* Formats a distribution as distribution_parse() accepts it, and returns `text`. */
const char *distribution_format(const struct key_distribution *d, char text[DISTRIBUTION_TEXT_MAX]);

struct key_generator {
    struct key_distribution distribution;
    /* The number of distinct keys, and the number of the next key under the sequential
     * distribution. */
    uint64_t n, next;
    /* Precomputed constants of the Zipf sampler; see keys.c. */
    double area_first, area_last, accept_distance;
};

/* Returns a generator for n keys. A sequential generator starts at `first`. */
struct key_generator key_generator_new(struct key_distribution distribution, uint64_t n,
                                       uint64_t first);
/* Returns the next key number, from 0 to n - 1. */
uint64_t key_generator_next(struct key_generator *k, struct prng *prng);
