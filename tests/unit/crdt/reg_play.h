/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the writes of a history (history.h) to real registers, and provides a reference
 * model to compare them with. The model uses only the history's bit masks to compute
 * which versions remain. */
#pragma once

#include "crdt/history.h"
#include "crdt/reg.h"

/* The kinds of write. SET replaces all versions on the writing site, ADD replaces none,
 * and RESOLVE replaces only the first. EXPIRE applies to all versions, so that none is
 * visible after the expiry time. PERSIST applies only to the version that the writing
 * site shows. */
enum { SET, DEL, EXPIRE, ADD, SET_EX, PERSIST, RESOLVE, KINDS };
enum { NONE = WRITES_MAX };

/* A write in replicated form. */
struct change {
    struct value_version version;
    struct part_expiry deadline;
    struct dot replaced[WRITES_MAX], of[WRITES_MAX], ended[WRITES_MAX];
    uint32_t n_replaced, n_of, n_ended;
    bool puts;
};

struct site {
    writes heard;
    struct reg reg;
    struct version_vector seen;
};

enum { STATES_MAX = 64, SPARE = 3 };

struct play {
    struct mem mem;
    bool lww;
    const struct history *h;
    struct change changes[WRITES_MAX];
    /* For each write, the versions whose expiry time the write sets in the model. */
    writes of[WRITES_MAX];
    /* For each RESOLVE, the replaced version in the model. */
    uint32_t first[WRITES_MAX];
    struct writer_table writers;
    struct buf meta, room;
    struct site sites[STATES_MAX], spare[SPARE];
    uint32_t histories;
};

void play_begin(struct play *p, bool lww); /* Initializes `p` with empty sites. */
void play_end(struct play *p);             /* Frees `p` and checks that no memory leaked. */
/* Creates each write of `h` from the state of the write's site, and records in the model
 * which versions the write affects. */
void play_history(struct play *p, const struct history *h);
/* Sets `out` to the result of applying the writes of `set`. `seed` selects a random
 * causal order; 0 selects the order of creation. */
void play_hear(const struct play *p, writes set, uint64_t seed, struct reg *out);
/* Returns whether `r` matches the model's result for the writes of `set`. */
bool play_agrees(const struct play *p, const struct reg *r, writes set);

/* Sets the site to the state that has applied the writes of `set`. */
void site_hear(const struct play *p, struct site *s, writes set);
/* Merges the sites `a` and `b` into `out`. */
void site_join(struct play *p, struct site *out, const struct site *a, const struct site *b);
/* Returns whether two registers are identical. */
bool is_same_reg(const struct reg *a, const struct reg *b);
/* Returns whether the register is unchanged after encoding and decoding. */
bool comes_back(struct play *p, const struct reg *r);
