/* SPDX-License-Identifier: Apache-2.0 */
/* The signals with which servers report to each other that they are short of memory or disk
 * space. ../request/throttle.h explains how writes wait. */
#pragma once

#include "peer/peer.h"
#include "route/parts.h"

/* The bits of MESSAGE_THROTTLE, which describe the sender. */
enum throttle_signal {
    SIGNAL_LOW_MEMORY = 1 << 0, /* The sender is short of memory (T1, T4, T8, T9). */
    SIGNAL_DRAINING = 1 << 1,   /* The sender is short of memory, and its disk makes progress. */
    SIGNAL_OVER_LIMIT = 1 << 2, /* The sender has no memory for more log entries. */
    SIGNAL_WAITERS = 1 << 3,    /* Writes are waiting at the sender. */
    /* The next two bits are used only by the receiver's health checks. */
    SIGNAL_FULL = 1 << 4,     /* The sender refuses writes that add data, with FULL. */
    SIGNAL_LOG_FULL = 1 << 5, /* The sender's log has no space for any entry. */
};

/* The throttle state (signal) that another server last reported. */
struct throttle_peer {
    struct server_id id;
    uint8_t signal;         /* Reset to 0 if the server does not repeat the signal. */
    uint8_t disk_full_bits; /* The bits SIGNAL_FULL and SIGNAL_LOG_FULL of the last signal. */
    enum disk_state disk;
    struct instant received_at;
    struct instant changed_at; /* When the signal last changed. */
    struct instant waiters_at; /* When SIGNAL_WAITERS last arrived. */
};

peer_message_fn throttle_on_message; /* Handles MESSAGE_THROTTLE. */
/* Sends `signal` to the other servers if it has changed. With `periodic`, also repeats
 * the signal and drops the signals that other servers have not repeated. */
void throttle_broadcast_signal(struct server *s, uint8_t signal, bool periodic);
/* Returns whether the group's writes that add data must wait because other replicas are short of
 * memory. */
bool throttle_must_wait_for_replicas(const struct server *s, const struct group_state *gs);
/* Returns the earliest time since which a server has been sending one of the bits of
 * `signal`, or 0 if no server sends them. */
struct instant throttle_signalled_since(const struct server *s, uint8_t signal);
/* Returns the bits SIGNAL_FULL and SIGNAL_LOG_FULL of server `id`, which may be this
 * server. */
uint8_t throttle_disk_full_bits(const struct server *s, struct server_id id);
/* Returns the state of the disk that server `id` has reported. */
enum disk_state throttle_peer_disk_state(const struct server *s, struct server_id id);
/* Returns when server `id` last reported waiting writes, or 0. */
struct instant throttle_peer_last_waiters_at(const struct server *s, struct server_id id);
/* Pauses or resumes the replication to each follower of a group that this server leads.
 * Call this before the group produces its output. */
void throttle_pause_followers(struct server *s, struct group_state *gs);
/* Returns whether server `id` has stopped reading from its connection, so that messages to it
 * accumulate unsent. */
bool throttle_is_peer_not_reading(const struct server *s, struct server_id id);
