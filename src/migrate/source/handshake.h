/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the replication from a Redis server, unless that would harm the server or sennit's data.
 * On failure, the functions return false and set the source's `error` and `is_permanent`. */
#pragma once

#include "migrate/source/source.h"

/* The data that sennit has, which only a later state of the same data may replace. */
struct source_history {
    char id[REPLICATION_ID_TEXT_MAX]; /* The replication id. Empty if any data is welcome. */
    uint64_t offset;
    /* The run id of the master that sent the data. Empty if unknown, or if a replica sent it. */
    char master_run_id[REPLICATION_ID_TEXT_MAX];
};

struct handshake {
    const struct source_history *history;
    bool resumes;       /* Requests the commands after the history, instead of a snapshot. */
    bool snapshot_only; /* The server need not buffer any commands. */
    bool is_reconnect;  /* An earlier handshake has succeeded. */

    /* The results. */
    struct source_info info; /* The state of the server just before PSYNC. */
    bool is_refused;         /* The server does not allow replicas. */
};

/* Registers an open connection as a replica and sends PSYNC, without reading PSYNC's reply. If
 * min-replicas-to-write would count the connection, first moves it to one of the server's
 * replicas. */
MUST_USE bool handshake_start_psync(struct import_source *s, struct handshake *h);
/* Keeps the link alive with an acknowledgement that covers no write, so that WAIT and FAILOVER
 * never count the link. The server does not reply. */
MUST_USE bool handshake_send_ack(struct import_source *s, const struct handshake *h);
