/* SPDX-License-Identifier: Apache-2.0 */
/* A test fixture for one Raft core. The test plays all other servers, the disk and the
 * clock. Each function that passes an event to the core also ends the event loop
 * iteration, and leaves the core's output in `out`. */
#pragma once

#include "unit.h"

#include "mem_test_alloc.h"
#include "replication/raft/raft_state.h"

enum { RIG_MSGS_MAX = 64 };

struct rig {
    struct mem mem;
    struct raft *raft;
    struct instant now;
    struct raft_out out;
};

/* Returns the default settings: an election timeout of 1 s and a heartbeat of 100 ms. */
struct raft_settings rig_settings(void);
/* Returns a configuration with the voters 1 to n. */
struct raft_config rig_voters(uint32_t n);
/* Creates the core of server `self`. */
void rig_open(struct rig *rig, uint32_t self, struct raft_settings settings,
              struct raft_start start);
/* Creates an empty core with the default settings, in a group of `voters` voters. */
void rig_open_voter(struct rig *rig, uint32_t self, uint32_t voters);
/* Frees the core. */
void rig_close(struct rig *rig);

/* Passes an event to the core at the current time. */
void rig_step(struct rig *rig, struct raft_event event);
/* Delivers `msg`, after setting `msg.to`. */
void rig_recv(struct rig *rig, struct raft_msg msg);
/* Ends the event loop iteration and checks the core's invariants. */
void rig_end_iteration(struct rig *rig);
/* Advances the clock by `ns` and passes a tick to the core. */
void rig_tick_after(struct rig *rig, uint64_t ns);
void rig_complete_writes(struct rig *rig); /* Completes all pending disk writes. */
void rig_apply_committed(struct rig *rig); /* Reports all committed entries as applied. */

/* Returns the last message of this kind to server `to` in `out`, or NULL. If `to` is 0,
 * any recipient matches. */
const struct raft_msg *rig_last_sent(const struct rig *rig, enum raft_msg_kind kind, uint32_t to);
/* Returns the number of messages of this kind in `out`. */
uint32_t rig_count_sent(const struct rig *rig, enum raft_msg_kind kind);
/* Returns the core's status. */
struct raft_info rig_info(const struct rig *rig);
/* Returns the status of peer `id`, or a zeroed struct for an unknown peer. */
struct raft_peer_status rig_peer(const struct rig *rig, uint32_t id);

/* Makes the core the leader by letting the election timer expire and granting the votes.
 * Afterwards the leader's log is durable, and no follower has acknowledged anything. */
void rig_elect(struct rig *rig);
/* Like rig_elect(), but also commits and applies the leader's no-op. */
void rig_become_ready_leader(struct rig *rig);
/* Delivers an acknowledgement up to index `match`, for the latest read round. */
void rig_recv_ack(struct rig *rig, uint32_t from, uint64_t match);
/* Proposes an entry and returns the log index. Does not end the event loop iteration. */
struct log_index rig_propose(struct rig *rig, const char *text);

/* Delivers an append of `n` entries with the given terms, which follow the entry (prev,
 * prev_term). */
void rig_recv_append(struct rig *rig, uint32_t from, uint64_t term, uint64_t prev,
                     uint64_t prev_term, const uint64_t *terms, uint32_t n, uint64_t commit);
#define TERMS(...) (const uint64_t[]){__VA_ARGS__}, sizeof((uint64_t[]){__VA_ARGS__}) / 8
#define NO_ENTRIES NULL, 0
/* Delivers an append with one configuration entry, which follows the entry (prev,
 * prev_term). */
void rig_recv_config(struct rig *rig, uint32_t from, uint64_t term, uint64_t prev,
                     uint64_t prev_term, const struct raft_config *config, uint64_t commit);
/* Returns the rejection that a follower sends if its log does not match at index
 * `prev`. */
struct raft_msg rig_make_rejection(const struct rig *rig, uint32_t from, uint64_t prev,
                                   uint64_t hint, uint64_t hint_term);
/* Restores `n` entries with the given terms, as at startup. Call this directly after
 * rig_open(). */
void rig_restore_entries(struct rig *rig, const uint64_t *terms, uint32_t n);
