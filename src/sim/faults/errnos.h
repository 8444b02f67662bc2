/* SPDX-License-Identifier: Apache-2.0 */
/* The errno fault: every kind of disk write fails with every errno that a write can get.
 *
 * A "place" is one kind of write: a WAL operation, a storage engine commit, or a write to
 * rollback/. Consecutive seeds go through all (place, errno) pairs, each continuing where
 * the previous seed ended. A new kind of WAL operation automatically becomes a place.
 *
 * A transient errno (file_error_is_transient()) must not end a server that is ready, and
 * writes must resume when the error stops. Any other errno must end the server, unless
 * the error concerns a file that is no longer needed. As in every plan, no acknowledged
 * write may be lost, and reads must succeed. */
#pragma once

#include "wal/wal.h"

enum errno_place {
    /* First of the WAL places. Each kind of operation has two: see errnos_place(). */
    PLACE_LOG = 0,
    PLACE_ENGINE = 2 * WAL_OP_KINDS,
    PLACE_ROLLBACK,
    PLACE_END,
};

struct machine;
struct fault;

/* Makes one place on the machine fail with one errno, both chosen by seed and fault. */
void errnos_begin(struct machine *m, const struct fault *f);
/* Ends the failure that errnos_begin() started for this fault. */
void errnos_end(struct machine *m, const struct fault *f);
/* Returns the place of a WAL operation. */
enum errno_place errnos_place(const struct wal_op *op);
/* Returns the errno for a write at this place, or 0 if the write succeeds. Fails the run
 * if the server keeps writing long after a permanent error. */
int errnos_at(struct machine *m, enum errno_place place);
