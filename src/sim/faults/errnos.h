/* SPDX-License-Identifier: Apache-2.0 */
/* FAULT_ERRNO: every kind of disk write fails with every errno that a write can get.
 *
 * A write site is one kind of write: a WAL operation, a storage engine commit, or a write to
 * rollback/. Consecutive seeds go through all (write site, errno) pairs, each continuing where the
 * previous seed ended. A new kind of WAL operation automatically becomes a write site.
 *
 * A transient errno (file_error_is_transient()) must not make a ready server exit, and writes must
 * resume when the error stops. Any other errno must make the server exit, unless the error concerns
 * a file that is no longer needed. As in every plan, no acknowledged write may be lost, and reads
 * must succeed. */
#pragma once

#include "wal/wal.h"

enum write_site {
    /* The values from WRITE_SITE_WAL up to WRITE_SITE_ENGINE stand for WAL operations. Each kind of
     * WAL operation has two values, for foreground and background execution. See
     * write_site_of_wal_op(). */
    WRITE_SITE_WAL = 0,
    WRITE_SITE_ENGINE = 2 * WAL_OP_KINDS,
    WRITE_SITE_ROLLBACK,
    WRITE_SITE_COUNT,
};

struct machine;
struct fault;

/* Makes one kind of disk write on the machine fail with one errno. The seed and the fault
 * `f` determine the kind of write and the errno. */
void errno_fault_begin(struct machine *m, const struct fault *f);
/* Ends the failure that errno_fault_begin() started for this fault. */
void errno_fault_end(struct machine *m, const struct fault *f);
/* Returns the write site of a WAL operation. */
enum write_site write_site_of_wal_op(const struct wal_op *op);
/* Returns the errno with which a write at `site` fails on the machine, or 0 if the write succeeds.
 * Fails the run if the server keeps writing long after a permanent error. */
int errno_fault_for_write(struct machine *m, enum write_site site);
/* Returns whether the server must exit after a write at `site` fails with `error`. */
bool errno_fault_is_fatal(const struct machine *m, enum write_site site, int error);
