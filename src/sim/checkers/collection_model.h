/* SPDX-License-Identifier: Apache-2.0 */
/* A reference model of a few keys that hold collections or long strings, stored as plain
 * arrays. The model also draws random commands (steps) for those keys, regardless of
 * their state.
 *
 *   n = model_draw(&prng, MODEL_COLLECTIONS, true, steps);
 *   model_words(&steps[0], &words);          the command to send to a server
 *   model_run(&model, &steps[0], &reply);    the reply that the server must give
 *
 * Element names and values are numbers, each of which stands for a text. Some texts are
 * long, so that a hundred elements form a tree of several levels with values in separate
 * pages. The model has no clock. Short TTLs are set only on the key MODEL_FLEETING, whose
 * content the model does not track. */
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

/* A range of bytes that was written to a long string. */
struct model_piece {
    uint32_t from, n;
    uint8_t first; /* The first byte, from which the other bytes are computed. */
};

struct model_key {
    enum item_type type;
    uint32_t count;
    uint32_t deadline;
    /* Values by element name, with 0 for absent. For a list or stream, values by
     * position. */
    uint32_t values[MODEL_NAMES];
    uint32_t deadlines[MODEL_NAMES]; /* Expiry times of hash fields. */
    uint8_t order[MODEL_NAMES];      /* The names in a hash or set, in insertion order. */
    uint32_t added; /* For a stream, the sequence number of the next entry. */
    /* For a long string, the writes so far, oldest first. */
    struct model_piece pieces[MODEL_NAMES];
};

struct collection_model {
    struct model_key keys[MODEL_KEYS + 1];
};

struct model_step {
    uint32_t verb, key, other;
    uint32_t from, n; /* The range of names, ranks or bytes that the command uses. */
    uint32_t value;
};

/* Draws a command, together with any accompanying commands, into `out`. Returns the
 * number of commands. */
uint32_t model_draw(struct prng *p, enum model_kind kind, bool may_write,
                    struct model_step out[MODEL_DRAWN_MAX]);
/* Stores in `out` the `nth` of the read commands that together cover all content of a
 * key, counting from 0. Returns false if there is no such command. */
bool model_survey(enum model_kind kind, uint32_t key, uint32_t nth,
                  struct model_step *out);
/* Returns the name of the key with this number. */
const char *model_key_name(uint32_t key);
/* Appends the step's command as RESP bulk strings, and returns their number. */
uint32_t model_words(const struct model_step *step, struct buf *out);
/* Applies the step to the model and writes the expected reply. Writes no reply for the
 * key MODEL_FLEETING, whose content depends on the time. */
void model_run(struct collection_model *model, const struct model_step *step,
               struct reply *reply);
