/* SPDX-License-Identifier: Apache-2.0 */
/* Corrects a store's numbers of keys, system items and keys with a TTL.
 *
 * Between checkpoints these totals follow the flags of the effects, such as EFFECT_CREATED,
 * which saves a lookup per write. The flags come from the leader, and are wrong if the
 * leader's storage engine has lost a record. The totals are corrected in two ways:
 *
 *  1. A checkpoint reads each record that it replaces anyway, and so knows the true change.
 *     The root record gets the true counts, and the totals in memory get the difference.
 *     A checkpoint keeps the flags' result if it cannot know the old records: after a failed
 *     job, after a crash between two parts, or if a record is corrupt.
 *  2. A digest counts all records. Once a majority of the replicas has the same digest, no
 *     record is missing, and the next checkpoint stores that count.
 *
 * A checkpoint that has fewer keys than its root record says has therefore probably lost
 * records (corruption.h). */
#pragma once

#include "store/store_state.h"

/* Saves the totals of the memtable that is being frozen. */
void recount_on_freeze(struct store *s);
/* Prepares s->job, which writes the next part of a checkpoint. */
void recount_begin_job(struct store *s);
/* Updates `t` for a write that replaces the stored record `old` with `n`. `old` is NULL if there
 * was no record. Runs inside the checkpoint job. */
void recount_add_write(struct totals_delta *t, const struct item_record *old, const struct node *n);
/* Sets the counts in job->root. Runs inside the checkpoint's last job. */
void recount_set_root_counts(struct store_job *job);
/* Handles the end of a checkpoint job, before s->root is updated. */
void recount_on_job_done(struct store *s, int error);
