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
    /* The values from PLACE_LOG up to PLACE_ENGINE stand for WAL operations. Each kind of
     * WAL operation has two values, for foreground and background execution. See
     * errnos_place(). */
    PLACE_LOG = 0,
    PLACE_ENGINE = 2 * WAL_OP_KINDS,
    PLACE_ROLLBACK,
    PLACE_END,
};

struct machine;
struct fault;

/* Makes one kind of disk write on the machine fail with one errno. The seed and the fault
 * `f` determine the kind of write and the errno. */
void errnos_begin(struct machine *m, const struct fault *f);
/* Ends the failure that errnos_begin() started for this fault. */
void errnos_end(struct machine *m, const struct fault *f);
/* Returns the enum errno_place value (kind of write) for a WAL operation. */
enum errno_place errnos_place(const struct wal_op *op);
/* Returns the errno with which a write of kind `place` fails on the machine, or 0 if the
 * write succeeds. Fails the run if the server keeps writing long after a permanent
 * error. */
int errnos_at(struct machine *m, enum errno_place place);
/* Returns whether the server is expected to exit after a write of kind `place` fails with
 * `error`. */
bool errnos_ends_server(const struct machine *m, enum errno_place place, int error);
