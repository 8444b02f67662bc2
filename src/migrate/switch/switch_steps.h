/* SPDX-License-Identifier: Apache-2.0 */
/* The operations from which switch.c builds `sennit import --switch` and `--rollback`.
 * Each acts on all masters of the source. Only a Redis Cluster has more than one.
 *
 * A master is "frozen" if it refuses writes until further notice. A standalone master is
 * frozen by REPLICAOF. A Redis Cluster does not allow REPLICAOF, so its nodes are frozen
 * by a CLIENT PAUSE that does not end. That includes the replicas, which the cluster promotes
 * when a master stops.
 *
 * An operation that fails prints the error and returns false. */
#pragma once

#include "libclient/switchover.h"
#include "migrate/options.h"
#include "migrate/source/inspect.h"

struct switch_master {
    struct source_master listed; /* The master's hash slots, as of switch_open(). */
    struct import_source source;
    struct source_info info; /* As of the last switch_read_master_info(). */
    struct applier *applier;
    struct import_position position; /* As of the last switch_read_positions(). */
    struct server_state state;       /* Without PSYNC: as of the start of STEP_DRAIN. */
};

struct switch_session {
    const struct import_options *options;
    struct cluster_link link; /* Knows the addresses of the sennit servers. */
    bool is_cluster;
    /* An import without PSYNC follows the source, which may forbid CLIENT (switch/scan_switch.c).
     * `is_fenced` says whether the connections of earlier switches could be closed. */
    bool is_scanned, is_fenced;
    struct switch_master *masters;
    uint32_t n_masters;
    /* The other nodes of a Redis Cluster. The connection to an unreachable node is closed. */
    struct import_source *other_nodes;
    uint32_t n_other_nodes;

    struct switchover driver;
    bool has_begun; /* An earlier run has begun to make sennit writable. */
    bool is_paused; /* This attempt has tried to stop the writers. */
    bool is_frozen; /* With PSYNC, the source may be frozen. Without PSYNC, it is known to be. */
};

/* Connects to both sides, disconnects any earlier switch or rollback from the masters, and
 * reads the state of both sides. Call switch_close() even after a failure. */
MUST_USE bool switch_open(struct switch_session *s, const struct import_options *options);
void switch_close(struct switch_session *s);

/* Reads each master's role and offset. */
MUST_USE bool switch_read_master_info(struct switch_session *s);
/* Checks that no master of a Redis Cluster has moved a hash slot, or is moving one. */
MUST_USE bool switch_check_slots(struct switch_session *s);
/* Reads each master's position from sennit. */
MUST_USE bool switch_read_positions(struct switch_session *s);
/* Returns the first master whose offset is not committed in sennit, or NULL. */
const struct switch_master *switch_find_lagging_master(const struct switch_session *s);
/* Returns whether a switch has made the master a replica of sennit. */
bool switch_is_replica_of_sennit(const struct switch_session *s, const struct switch_master *m);

/* Checks that every node of a Redis Cluster is reachable, so that it can be frozen. */
MUST_USE bool switch_check_nodes(const struct switch_session *s);
/* Checks that sennit has lost no write, and would accept the writes of clients. */
MUST_USE bool switch_check_sennit(struct switch_session *s);
/* Checks that no forced failover may have lost writes of the first `n_masters` masters. */
MUST_USE bool switch_check_no_lost_writes(struct switch_session *s, uint32_t n_masters);
/* Sets `has_begun`. */
MUST_USE bool switch_check_begun(struct switch_session *s);

/* Makes the masters' writers wait, for at most 30 seconds. */
MUST_USE bool switch_pause_writers(struct switch_session *s);
/* Ends a pause. That also unfreezes a Redis Cluster. For a standalone master, the step
 * uses a new connection if the old one is lost. */
bool switch_unpause_writers(struct switch_session *s);
/* Makes the masters refuse writes until further notice (freezes them). After a failure, each master
 * may or may not be frozen. */
MUST_USE bool switch_freeze_masters(struct switch_session *s);
/* Makes a standalone master a replica of sennit. Sets the master's error instead of printing it. */
MUST_USE bool switch_send_replicaof(struct switch_session *s);
/* Makes the masters writable. The caller must know that sennit is read-only. Never reconnects,
 * because a newer --switch may have closed the connection in order to stop this process. */
MUST_USE bool switch_unfreeze_masters(struct switch_session *s);

/* Makes sennit writable. */
MUST_USE bool switch_promote_sennit(struct switch_session *s);
/* Makes sennit read-only. */
MUST_USE bool switch_demote_sennit(struct switch_session *s);
/* Removes the record of the switch from the read-only sennit. */
MUST_USE bool switch_forget(struct switch_session *s);
/* Sets *written if sennit has accepted a write from a client. */
MUST_USE bool switch_check_client_writes(struct switch_session *s, bool *written);

/* Makes the source writable and sennit read-only after a failed switch (switch.c). */
bool switch_undo(struct switch_session *s);
/* Runs STEP_PROMOTE, and ends a pause of the source's writers (switch.c). */
enum switch_result switch_promote(struct switch_session *s);
