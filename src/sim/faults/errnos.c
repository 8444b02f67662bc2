/* SPDX-License-Identifier: Apache-2.0 */
/* Injects errno values into disk writes. See errnos.h. */
#include "sim/faults/errnos.h"

#include <errno.h>
#include <inttypes.h>

#include "base/file_error.h"
#include "context/context.h"
#include "sim/world/world.h"

enum {
    N_ERRNOS = 12,
    FAULTS_PER_SEED = 6, /* Maximum number of FAULT_ERRNO faults in one simulator run. */
    N_SITE_ERRNO_PAIRS = N_ERRNOS * WRITE_SITE_COUNT,
    /* Each errno fault takes one pair from the list of all (kind of disk write, errno)
     * pairs. The next fault takes the pair this many positions later, so that even a few
     * seeds cover varied pairs. */
    STRIDE = 31,
    /* A server must exit within this time after a permanent disk error. */
    EXIT_TIMEOUT_MS = 1000,
};

static_assert(N_SITE_ERRNO_PAIRS % STRIDE != 0, "the stride would skip some pairs");

static const int errnos[N_ERRNOS] = {ENOSPC, EDQUOT, EFBIG, EMFILE, ENFILE, ENOMEM,
                                     EINTR,  EAGAIN, EIO,   EROFS,  ENXIO,  EUCLEAN};

static void pick_site_and_errno(const struct world *w, const struct fault *f, enum write_site *site,
                                int *error)
{
    const uint64_t pair_index = (w->seed * FAULTS_PER_SEED + (uint64_t)f->param) * STRIDE %
                                N_SITE_ERRNO_PAIRS;

    *error = errnos[pair_index % N_ERRNOS];
    *site = (enum write_site)(pair_index / N_ERRNOS);
}

void errno_fault_begin(struct machine *m, const struct fault *f)
{
    enum write_site site;
    int error;

    pick_site_and_errno(m->world, f, &site, &error);
    m->errnos[site] = error;
    world_log(m->world, "     write site %d of %s: %s", (int)site, m->name, file_error_text(error));
}

void errno_fault_end(struct machine *m, const struct fault *f)
{
    enum write_site site;
    int error;

    pick_site_and_errno(m->world, f, &site, &error);
    m->errnos[site] = 0;
}

enum write_site write_site_of_wal_op(const struct wal_op *op)
{
    return (enum write_site)(WRITE_SITE_WAL + 2 * (int)op->kind + op->is_background);
}

/* Two failures are never fatal. A WAL file that cannot be removed is found again at the next start,
 * and a write to rollback/ is retried after any error. */
bool errno_fault_is_fatal(const struct machine *m, enum write_site site, int error)
{
    if (site == WRITE_SITE_ROLLBACK || site / 2 == WAL_OP_REMOVE) return false;
    return !file_error_is_transient(error) || !m->process->is_ready;
}

int errno_fault_for_write(struct machine *m, enum write_site site)
{
    struct world *w = m->world;
    struct process *process = m->process;
    const int error = m->errnos[site];

    if (process->fatal_error_ns != 0 &&
        w->time.now_ns > process->fatal_error_ns + EXIT_TIMEOUT_MS * NS_PER_MS)
        world_fail(w, "%s keeps running after a permanent disk error", m->name);
    if (error == 0 || site / 2 == WAL_OP_READ) return 0;
    w->report.marks[file_error_is_transient(error) ? MARK_transient_write_errors
                                                   : MARK_permanent_write_errors]++;
    if (file_error_is_transient(error) && process->server->wal_open) return error;
    if (!errno_fault_is_fatal(m, site, error) || process->fatal_error_ns != 0) return error;
    process->fatal_error_ns = w->time.now_ns;
    return error;
}
