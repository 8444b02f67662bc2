/* SPDX-License-Identifier: Apache-2.0 */
/* Generates RESP-encoded benchmark requests. Describe the load in a struct traffic, call
 * requests_begin(), then call requests_put() once per request.
 *
 * Keys are named as in redis-benchmark ("key:000000000042"), after an optional
 * "keyspace:" prefix. INCR uses separate keys ("num:..."), because the other keys hold
 * text.
 *
 * Instead of a mix of operations, the user may give commands that are sent together as
 * one request, such as "MULTI; SET {a}__key__ __data__; EXEC". The placeholders are:
 *
 *   __key__             the next key; the word that contains it gets the prefix
 *   __data__            a value
 *   __number__          a random number below the number of keys
 *   __number_plus_9__   the last __number__ plus 9 (old name: __ninth__) */
#pragma once

#include "cli/bench/keys.h"

enum { OPERATIONS = 4, TRAFFIC_PREFIX_MAX = 80, MIX_TEXT_MAX = 80, MIX_PART_MAX = 1000000 };

/* The weights of the operations. Operation i has probability parts[i] / sum. */
struct mix {
    uint32_t parts[OPERATIONS], sum;
};

/* Parses a mix such as "set" or "get=95,set=5". The default weight is 1. Returns false if
 * the text is invalid. */
MUST_USE bool mix_parse(struct bytes text, struct mix *out);
/* Formats a mix as mix_parse() accepts it, and returns `text`. */
const char *mix_text(const struct mix *m, char text[MIX_TEXT_MAX]);
extern const char mix_names[]; /* The operation names, for error messages. */

/* Returns the number of semicolon-separated commands, or 0 if any command is empty. */
uint32_t commands_count(const char *commands);

struct traffic {
    struct mix mix;
    /* The commands that the user gave with --commands, or NULL to choose each operation
     * at random by the weights in `mix`. */
    const char *commands;
    struct distribution distribution;
    uint64_t keys;
    uint64_t value_min, value_max;   /* Range of value sizes in bytes. */
    char prefix[TRAFFIC_PREFIX_MAX]; /* Key prefix such as "bank:", or empty. */
};

/* Returns the commands or the mix as text, for the report. */
const char *traffic_text(const struct traffic *t, char text[MIX_TEXT_MAX]);
/* Returns an upper limit on the size of one request in bytes. */
size_t traffic_request_max(const struct traffic *t);

struct requests {
    const struct traffic *traffic;
    /* Number of replies that one benchmark request produces, which is the number of
     * commands in the request. */
    uint32_t replies;
    struct prng prng;
    struct keys keys;
    /* The random number that last replaced the placeholder __number__ in the --commands
     * text. */
    int64_t drawn;
    /* A buffer of traffic->value_max random letters, from which the value of every
     * request is taken. */
    uint8_t *value;
    struct {
        /* The RESP encoding of this operation's request, up to where the key's number is
         * inserted. Computed once to save time. */
        uint8_t text[TRAFFIC_PREFIX_MAX + 48];
        size_t len;
    } heads[OPERATIONS];
};

/* Initializes a generator. `seed` seeds the random choices, and `first` is the first key
 * of a sequential distribution. `t` must outlive the generator. */
void requests_begin(struct requests *r, const struct traffic *t, uint64_t seed, uint64_t first);
/* Writes the next request to `out`, which needs traffic_request_max() bytes. Returns the
 * end of the request. */
uint8_t *requests_put(struct requests *r, uint8_t *out);
/* Frees the generator's value buffer. */
void requests_end(struct requests *r);
