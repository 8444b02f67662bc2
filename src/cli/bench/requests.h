/* SPDX-License-Identifier: Apache-2.0 */
/* requests - what is asked for, as bytes that can be sent.
 *
 *   struct traffic, the wish ─► requests_begin() ─► requests_put(), again and again
 *
 * Keys are named as redis-benchmark names them, "key:000000000042", behind the
 * keyspace's name and a ':' if there is one.  INCR has keys of its own, "num:...", since
 * a text is no number.
 *
 * In place of the mix there may be commands of the user's own, sent together as one
 * request: "MULTI; SET {a}__key__ __data__; EXEC".  A word with __key__ is a key, for
 * which one is drawn, and lies in the keyspace; the word __data__ is a value, and
 * __number__ any number below that of the keys; __ninth__ is the last such one and nine.
 */
#pragma once

#include "cli/bench/keys.h"

enum {
    OPERATIONS = 4,
    TRAFFIC_PREFIX_MAX = 80,
    MIX_TEXT_MAX = 80,
    MIX_PART_MAX = 1000000
};

struct mix { /* parts[i] of `sum` requests are of the i-th operation */
    uint32_t parts[OPERATIONS], sum;
};

/* "set", "get=95,set=5"; what has no number counts 1. */
MUST_USE bool mix_parse(struct bytes text, struct mix *out);
const char *mix_text(const struct mix *m, char text[MIX_TEXT_MAX]);
extern const char mix_names[]; /* all operations, for people */

/* How many commands there are between the semicolons; 0: one of them is empty. */
uint32_t commands_count(const char *commands);

struct traffic {
    struct mix mix;
    const char *commands; /* NULL: the mix */
    struct distribution distribution;
    uint64_t keys;
    uint64_t value_min, value_max;   /* bytes */
    char prefix[TRAFFIC_PREFIX_MAX]; /* "bank:"; empty: none */
};

/* The mix, or the commands. */
const char *traffic_text(const struct traffic *t, char text[MIX_TEXT_MAX]);
size_t traffic_request_max(const struct traffic *t); /* bytes of its longest request */

struct requests {
    const struct traffic *traffic;
    uint32_t replies; /* to each request */
    struct prng prng;
    struct keys keys;
    int64_t drawn;  /* __number__ */
    uint8_t *value; /* value_max bytes of text */
    struct {
        uint8_t text[TRAFFIC_PREFIX_MAX + 48]; /* up to the number of the key */
        size_t len;
    } heads[OPERATIONS];
};

/* `seed` makes the course; `first` is where a sequential one begins. */
void requests_begin(struct requests *r, const struct traffic *t, uint64_t seed,
                    uint64_t first);
/* Writes the next one, at most traffic_request_max() bytes; the end of it. */
uint8_t *requests_put(struct requests *r, uint8_t *out);
void requests_end(struct requests *r);
