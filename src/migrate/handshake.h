/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the commands that a replica sends to a Redis master. On failure, the functions return false
 * and set the source's `error`. */
#pragma once

#include "migrate/source.h"

/* Registers an open connection as a replica and sends PSYNC, without reading PSYNC's reply.
 * Requests the commands after `offset` of the history `id`, or a snapshot if `id` is empty. With
 * `snapshot_only`, the master need not buffer any commands. */
MUST_USE bool handshake_start_psync(struct import_source *s, const char *id, uint64_t offset,
                                    bool snapshot_only);
/* Reports that the commands up to `offset` are committed. The master does not reply. */
MUST_USE bool handshake_send_ack(struct import_source *s, uint64_t offset);
