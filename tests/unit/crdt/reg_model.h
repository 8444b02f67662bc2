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
enum { NO_WRITE = WRITES_MAX };

/* A write in replicated form. */
struct change {
    struct value_version version;
    struct part_expiry expiry;
    struct dot replaced[WRITES_MAX], expiry_targets[WRITES_MAX], replaced_expiries[WRITES_MAX];
    uint32_t n_replaced, n_expiry_targets, n_replaced_expiries;
    bool writes_version;
};

struct site {
    write_mask applied;
    struct reg reg;
    struct version_vector seen;
};

enum { STATES_MAX = 64, SCRATCH_SITES = 3 };

struct reg_model {
    struct mem mem;
    bool lww;
    const struct history *h;
    struct change changes[WRITES_MAX];
    /* For each write, the versions whose expiry time the write sets in the model. */
    write_mask expires_versions[WRITES_MAX];
    /* For each RESOLVE, the replaced version in the model. */
    uint32_t resolved[WRITES_MAX];
    struct writer_table writers;
    struct buf meta, value_buf;
    struct site sites[STATES_MAX], scratch_sites[SCRATCH_SITES];
    uint32_t n_histories;
};

void model_init(struct reg_model *p, bool lww); /* Initializes `p` with empty sites. */
void model_free(struct reg_model *p);           /* Frees `p` and checks that no memory leaked. */
/* Creates each write of `h` from the state of the write's site, and records in the model
 * which versions the write affects. */
void model_load_history(struct reg_model *p, const struct history *h);
/* Sets `out` to the result of applying the writes of `set`. `seed` selects a random
 * causal order; 0 selects the order of creation. */
void model_apply_writes(const struct reg_model *p, write_mask set, uint64_t seed, struct reg *out);
/* Returns whether `r` matches the model's result for the writes of `set`. */
bool model_matches_reg(const struct reg_model *p, const struct reg *r, write_mask set);

/* Sets the site to the state that has applied the writes of `set`. */
void site_set_writes(const struct reg_model *p, struct site *s, write_mask set);
/* Merges the sites `a` and `b` into `out`. */
void site_join(struct reg_model *p, struct site *out, const struct site *a, const struct site *b);
/* Returns whether two registers are identical. */
bool is_same_reg(const struct reg *a, const struct reg *b);
/* Returns whether the register is unchanged after encoding and decoding. */
bool model_reg_round_trips(struct reg_model *p, const struct reg *r);
