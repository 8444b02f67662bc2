/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a cluster of three real servers in memory, on virtual time and without faults.
 *
 * Besides `default`, there are these
 * keyspaces: `r` (MODE raft, two shards), `p` (primary), `m` (multi), `x` (paxos) and `i`
 * (a mirror). */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum { CLUSTER_SERVERS = 3 };

/* One end of a connection. */
struct memory_socket {
    struct buf unread; /* Received from the other end. */
    struct memory_socket *other_end;

    /* The remaining fields are private. */
    uint32_t owner; /* A server's index, or CLUSTER_SERVERS for the caller. */
    struct conn_id conn;
    bool is_peer, is_open, is_reported, is_paused;
    size_t sent_bytes; /* Not yet reported with server_on_sent(). */
    /* The header fields of the last frame that the owner has sent. */
    struct cluster_id cluster;
    struct incarnation incarnation;
};

/* Starts the servers and creates the keyspaces. The cluster allocates from copies of `mem`. */
void memory_cluster_start(struct mem mem, uint32_t wal_segment_bytes);
/* Saves the part of the cluster's state that is not allocated. The caller saves the heap. */
void memory_cluster_save(void);
/* Restores that state. The servers then run at most `rounds_max` more iterations each. */
void memory_cluster_restore(uint32_t rounds_max);
/* Frees the cluster. Checks the servers' invariants, and that no memory has leaked. */
void memory_cluster_end(void);

/* Connects to the client port or peer port of a server, and returns the caller's end. */
struct memory_socket *memory_cluster_connect(uint32_t server, bool is_peer);
/* Returns the end of server `from` of its connection to server `to`, or NULL. */
struct memory_socket *memory_cluster_find_link(uint32_t from, uint32_t to);
/* Sends bytes to the other end. */
void memory_socket_send(struct memory_socket *from, struct bytes bytes);
/* Sends an inline command, and runs the cluster until the reply arrives, which must be OK. */
void memory_cluster_execute(struct memory_socket *client, const char *command);
/* Returns the id of the cluster. */
struct cluster_id memory_cluster_id(void);

/* Runs one event loop iteration of one server. Fails if the server exits, unless it was
 * shut down or removed. */
void memory_cluster_iterate(uint32_t server);
/* Runs all servers until they have no more input. Then advances the time by `ms`, and does
 * the same again. */
void memory_cluster_run(uint32_t ms);
