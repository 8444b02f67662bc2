/* SPDX-License-Identifier: Apache-2.0 */
/* Computes how many voters a Raft group needs under given quorum rules. */
#pragma once

#include "replication/raft/raft.h"

/* Returns how many of `n` voters must have a write before the client gets its reply, if
 * the keyspace's ACK option allows a reply before the commit. Returns 1 if writes are
 * acknowledged only at commit. */
uint32_t quorum_to_acknowledge(const struct raft_rules *r, uint32_t n);
/* Returns how many of `n` voters must store an entry to commit it. A leader that reaches
 * fewer voters steps down. */
uint32_t quorum_to_commit(const struct raft_rules *r, uint32_t n);
/* Returns how many of `n` voters must be up for the current leader to accept writes. */
uint32_t quorum_to_accept_writes(const struct raft_rules *r, uint32_t n);
/* Returns how many of `n` voters must be up for writes to continue, whichever voters
 * fail. This is the largest of the quorums for commit, election and acknowledgement. */
uint32_t quorum_to_stay_available(const struct raft_rules *r, uint32_t n);
