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
    MODEL_KEYS = 7,
    MODEL_FLEETING = MODEL_KEYS,
    MODEL_NAMES = 160,
    MODEL_DRAWN_MAX = 3
};

/* The kind selects which commands are drawn. */
enum model_kind { MODEL_COLLECTIONS = 0, MODEL_STRINGS, MODEL_SMALL_HASHES };

struct model_piece { /* bytes that were written to a long string */
    uint32_t from, n;
    uint8_t first; /* the others follow from it */
};

struct model_key {
    enum item_type type;
    uint32_t count;
    uint32_t deadline;
    uint32_t values[MODEL_NAMES]; /* by name, 0: absent; of a list or stream by index */
    uint32_t deadlines[MODEL_NAMES]; /* of fields */
    uint8_t order[MODEL_NAMES];      /* the names of a hash or set, in insertion order */
    uint32_t added;                  /* to a stream: the number of its next entry */
    struct model_piece pieces[MODEL_NAMES]; /* of a long string, the oldest first */
};

struct collection_model {
    struct model_key keys[MODEL_KEYS + 1];
};

struct model_step {
    uint32_t verb, key, other;
    uint32_t from, n; /* names, ranks or bytes */
    uint32_t value;
};

/* Commands that belong together; how many. */
uint32_t model_draw(struct prng *p, enum model_kind kind, bool may_write,
                    struct model_step out[MODEL_DRAWN_MAX]);
/* The steps that read all that a key may hold, from 0 on; false: there is no further one. */
bool model_survey(enum model_kind kind, uint32_t key, uint32_t nth,
                  struct model_step *out);
const char *model_key_name(uint32_t key);
/* As bulk strings; how many. */
uint32_t model_words(const struct model_step *step, struct buf *out);
/* Without a reply where that depends on the time. */
void model_run(struct collection_model *model, const struct model_step *step,
               struct reply *reply);
