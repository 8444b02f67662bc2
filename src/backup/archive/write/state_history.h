/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers which writes the recent states of a MODE multi or paxos stream have.
 *
 * A restore to a time T uses the stream's last state before T. That state lacks the writes between
 * its own time and T, and in MODE multi those that had not reached the serving replica. The
 * backup therefore stores the completeness of each state, and reports that instead of T. */
#pragma once

#include "backup/archive/generation_state.h"

struct state_history {
    struct buf states; /* An array of struct recorded_state, in ascending order. */
};

/* Adds a state. One without changes only improves what is known about the previous state. */
void state_history_add(struct state_history *h, int64_t commit_ms, bool has_changes,
                       const struct completeness *completeness);
/* Returns the completeness of the last state before `time_ms`, or NULL if that is unknown. */
const struct completeness *state_history_find(const struct state_history *h, int64_t time_ms);
/* Adds the new and improved states to the next cut, as copies of the record `stream`. */
void state_history_store(struct state_history *h, struct generation_state *g,
                         struct segment_record stream);
/* Forgets stored states that no time from `time_ms` on needs, and others if there are too many. */
void state_history_trim(struct state_history *h, int64_t time_ms);
