/* SPDX-License-Identifier: Apache-2.0 */
/* transact - transactions over several shards, at the server that the client is connected to.
 *
 *     transact(s, asker, plan);                  answers when it is decided; plan.h
 *     doubt_sweep(s, slot);                      each sweep, for what nobody settles: in_doubt.c
 *
 * Each shard votes once on a try (PREPARE).  All said yes: it is committed, and the client is answered
 * while the shards are told.  One said no: it never will be, and those that said yes are told.  The first
 * try asks all shards at once and waits for nobody's claims; the next ones ask one after the other, in
 * the order of groups, and wait, so that no two transactions wait for each other.  So does the first one
 * where others of this server wait already.
 *
 * A plan may rest on a reply that others keep changing, such as the head of a queue.  So after a conflict
 * that shard is asked first and may reply anything; its claims then hold the value while the other parts are
 * made to fit.  This is against the order of groups, so the try waits only briefly for those before it.
 *
 * Reads alone claim nothing.  Each leader tells the values, and for how long at least they have been so: if
 * that is longer than it all took, they were so at the instant when the first was asked.  Else they are read
 * once more if they are as they were, and so they were at one instant in between.
 *
 * X1  a PREPARE names a term that was known before the first one of its try was sent, and goes out once
 * X2  a shard is told to end a try only if another one has refused it, or is never asked.  One that stays silent may have
 *     said yes: then the client hears UNCERTAIN, and the shards settle it among themselves, which they
 *     are told to
 */
#pragma once

#include "txn/plan.h"

void transact(struct server *s, struct client_ctx *c,
              struct plan *plan); /* takes the plan */
void doubt_sweep(struct server *s, struct group_state *gs);

/* Of the shards that this server leads. */
struct doubts {
    uint32_t prepared; /* transactions whose keys are claimed */
    uint32_t
        late; /* those of them that are so for longer than a shard without trouble needs */
    uint32_t n_groups;
    struct group_id groups[8]; /* shards whose word they lack, or some of them */
};
struct doubts doubts_look(const struct server *s);

/* ---- between the files of this folder ---- */
/* Tells a shard how a transaction has ended. */
void txn_settle(struct server *s, struct group_id group, const struct txn_id *id,
                enum txn_end end);
