/* SPDX-License-Identifier: Apache-2.0 */
/* naive - a few keys with collections or long strings as plain arrays, and commands on them that are drawn blindly.
 *
 *     const uint32_t n = naive_draw(&prng, NAIVE_COLLECTIONS, true, steps);
 *     naive_words(&steps[0], &words);             what a server is asked
 *     naive_run(&model, &steps[0], &reply);       what it has to answer
 *
 * Names and values are numbers here, and each stands for a text.  Some texts are long, so that a hundred
 * elements make a tree of several levels with values that lie apart.  Nothing here knows the time: what is to
 * expire soon goes to the fleeting key, which the model does not follow.
 */
#pragma once

#include "base/prng.h"
#include "data/effect.h"
#include "resp/reply.h"

enum {
    NAIVE_KEYS = 7,
    NAIVE_FLEETING = NAIVE_KEYS,
    NAIVE_NAMES = 160,
    NAIVE_DRAWN_MAX = 3
};

/* The kind selects which commands are drawn. */
enum naive_kind { NAIVE_COLLECTIONS = 0, NAIVE_STRINGS, NAIVE_SMALL_HASHES };

struct naive_piece { /* bytes that were written to a long string */
    uint32_t from, n;
    uint8_t first; /* the others follow from it */
};

struct naive_key {
    enum item_type type;
    uint32_t count;
    uint32_t deadline;
    uint32_t values[NAIVE_NAMES]; /* by name, 0: absent; of a list or stream by index */
    uint32_t deadlines[NAIVE_NAMES]; /* of fields */
    uint8_t order[NAIVE_NAMES];      /* the names of a hash or set, in insertion order */
    uint32_t added;                  /* to a stream: the number of its next entry */
    struct naive_piece pieces[NAIVE_NAMES]; /* of a long string, the oldest first */
};

struct naive {
    struct naive_key keys[NAIVE_KEYS + 1];
};

struct naive_step {
    uint32_t verb, key, other;
    uint32_t from, n; /* names, ranks or bytes */
    uint32_t value;
};

/* Commands that belong together; how many. */
uint32_t naive_draw(struct prng *p, enum naive_kind kind, bool may_write,
                    struct naive_step out[NAIVE_DRAWN_MAX]);
/* The steps that read all that a key may hold, from 0 on; false: there is no further one. */
bool naive_survey(enum naive_kind kind, uint32_t key, uint32_t nth,
                  struct naive_step *out);
const char *naive_key_name(uint32_t key);
/* As bulk strings; how many. */
uint32_t naive_words(const struct naive_step *step, struct buf *out);
/* Without a reply where that depends on the time. */
void naive_run(struct naive *model, const struct naive_step *step, struct reply *reply);
