/* SPDX-License-Identifier: Apache-2.0 */
/* rig - sites 1 to 3 with their logs in memory, and messages that are carried by hand. */
#pragma once

#include "replication/multi/causal_state.h"

enum { RIG_SITES = 3, RIG_LOG_MAX = 4096, RIG_WIRE_MAX = 64 };

struct rig_entry {
    struct bytes payload;
    struct block *block; /* that it lies in; NULL: the entry is local */
};

struct rig_site {
    struct rig *rig;
    struct causal *core;
    struct rig_entry log[RIG_LOG_MAX];
    uint64_t last;
    uint64_t
        memory; /* entries before this one are on disk only, until they are asked for */
    struct causal_out out;
    bool refuses;
    uint32_t taken, loads;
};

struct rig_packet {
    uint32_t from, to;
    struct buf bytes;
    bool is_far; /* its end was not copied */
};

struct rig {
    struct mem mem;
    struct causal_config config;
    struct instant now;
    struct wall wall;
    bool forgets;
    struct rig_site sites[RIG_SITES + 1];
    struct rig_packet wire[RIG_WIRE_MAX];
    uint32_t n_wire;
    bool deaf[RIG_SITES + 1][RIG_SITES + 1]; /* from, to: nothing arrives */
};

struct rig *rig_new(void); /* all are connected, and have said all that there is to say */
void rig_free(struct rig *r); /* it checks that all memory is back */

/* An own write of so many bytes, durable at once. */
struct dot rig_write(struct rig *r, uint32_t site, size_t bytes);
const struct causal_out *rig_turn(struct rig *r,
                                  uint32_t site); /* messages go to the wire */
void rig_deliver(struct rig *r);                  /* the first message on the wire */
void rig_carry(struct rig *r);             /* all, until nobody says anything more */
void rig_pass(struct rig *r, uint64_t ns); /* time, with the turns that were wanted */
/* A message of this kind is on the wire. */
bool rig_says(const struct rig *r, uint32_t from, uint32_t to, enum causal_kind kind);
/* Anew from a checkpoint that is made now, or from its whole log. */
void rig_restart(struct rig *r, uint32_t site, bool saves);
bool rig_has(const struct rig *r, uint32_t site, struct dot dot);
