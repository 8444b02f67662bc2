/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks whether the disk of this server and those of the other servers can be written.
 *
 * A server classifies its own disk, and sends the result with MESSAGE_THROTTLE
 * (throttle_peers.c). controller/reconcile/disk_failover.h moves leadership and clients
 * accordingly. There is no state for a disk that reports an I/O error, because that server
 * exits. */
#pragma once

#include "route/parts.h"

/* Classifies this server's disk. Logs when the disk hangs, and when it responds again. */
void disk_state_update(struct server *s);
/* Records that a write-ahead log operation has completed. */
void disk_state_on_wal_done(struct server *s);
/* Returns the state of the disk of server `id`, which may be this server. Always returns DISK_OK
 * while the cluster's feature level is below META_FEATURE_DISK_STATE. */
enum disk_state disk_state_of(const struct server *s, struct server_id id);
