/* SPDX-License-Identifier: Apache-2.0 */
/* Generates RESP-encoded benchmark requests. Describe the load in a struct bench_traffic, call
 * request_generator_init(), then call request_generator_encode_next() once per request.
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

enum { N_MIX_OPERATIONS = 4, TRAFFIC_PREFIX_MAX = 80, MIX_TEXT_MAX = 80, MIX_WEIGHT_MAX = 1000000 };

/* Operation i has probability weights[i] / sum. */
struct operation_mix {
    uint32_t weights[N_MIX_OPERATIONS], sum;
};

/* Parses a mix such as "set" or "get=95,set=5". The default weight is 1. Returns false if
 * the text is invalid. */
MUST_USE bool mix_parse(struct bytes text, struct operation_mix *out);
/* Formats a mix as mix_parse() accepts it, and returns `text`. */
const char *mix_format(const struct operation_mix *m, char text[MIX_TEXT_MAX]);
extern const char mix_operation_names[]; /* For error messages. */

/* Returns the number of semicolon-separated commands, or 0 if any command is empty. */
uint32_t count_request_commands(const char *commands);

struct bench_traffic {
    struct operation_mix mix;
    /* The commands that the user gave with --commands, or NULL to choose each operation
     * at random by the weights in `mix`. */
    const char *commands;
    struct key_distribution distribution;
    uint64_t keys;
    uint64_t value_min, value_max;   /* Range of value sizes in bytes. */
    char prefix[TRAFFIC_PREFIX_MAX]; /* Key prefix such as "bank:", or empty. */
};

/* Returns the commands or the mix as text, for the report. */
const char *traffic_describe(const struct bench_traffic *t, char text[MIX_TEXT_MAX]);
/* Returns an upper limit on the size of one request in bytes. */
size_t traffic_request_bytes_max(const struct bench_traffic *t);

/* A request whose constant bytes are encoded once, so that the load generator uses little CPU. */
struct request_template {
    uint8_t *text;
    struct template_part *parts; /* The placeholders in `text`. Defined in requests.c. */
};

struct request_generator {
    const struct bench_traffic *traffic;
    /* Equals the number of commands in the request. */
    uint32_t replies_per_request;
    struct prng prng;
    struct key_generator keys;
    /* The random number that last replaced the placeholder __number__ in the --commands
     * text. */
    int64_t last_random_number;
    /* A buffer of traffic->value_max random letters, from which the value of every
     * request is taken. */
    uint8_t *value;
    /* One template for each operation of the mix, or only the first for --commands. */
    struct request_template templates[N_MIX_OPERATIONS];
};

/* Initializes a generator. `seed` seeds the random choices, and `first` is the first key
 * of a sequential distribution. `t` must outlive the generator. */
void request_generator_init(struct request_generator *r, const struct bench_traffic *t,
                            uint64_t seed, uint64_t first);
/* Writes the next request to `out`, which needs traffic_request_bytes_max() bytes. Returns the
 * end of the request. */
uint8_t *request_generator_encode_next(struct request_generator *r, uint8_t *out);
/* Frees the generator's buffers. */
void request_generator_free(struct request_generator *r);
