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
    PAIRS = N_ERRNOS * PLACE_END,
    /* Each errno fault takes one pair from the list of all (kind of disk write, errno)
     * pairs. The next fault takes the pair this many positions later, so that even a few
     * seeds cover varied pairs. */
    STRIDE = 31,
    /* A server must exit within this time after a permanent disk error. */
    GOES_ON_MS = 1000,
};

_Static_assert(PAIRS % STRIDE != 0, "the stride would skip some pairs");

static const int errnos[N_ERRNOS] = {ENOSPC, EDQUOT, EFBIG, EMFILE, ENFILE, ENOMEM,
                                     EINTR,  EAGAIN, EIO,   EROFS,  ENXIO,  EUCLEAN};

static void draw(const struct world *w, const struct fault *f, enum errno_place *place, int *error)
{
    const uint64_t at = (w->seed * FAULTS_PER_SEED + (uint64_t)f->n) * STRIDE % PAIRS;

    *error = errnos[at % N_ERRNOS];
    *place = (enum errno_place)(at / N_ERRNOS);
}

void errnos_begin(struct machine *m, const struct fault *f)
{
    enum errno_place place;
    int error;

    draw(m->world, f, &place, &error);
    m->errnos[place] = error;
    world_log(m->world, "     write site %d of %s: %s", (int)place, m->name,
              file_error_text(error));
}

void errnos_end(struct machine *m, const struct fault *f)
{
    enum errno_place place;
    int error;

    draw(m->world, f, &place, &error);
    m->errnos[place] = 0;
}

enum errno_place errnos_place(const struct wal_op *op)
{
    return (enum errno_place)(PLACE_LOG + 2 * (int)op->kind + op->is_background);
}

/* Two failures never end the server. A WAL file that cannot be removed is found again at the
 * next start, and a write to rollback/ is retried after any error. */
bool errnos_ends_server(const struct machine *m, enum errno_place place, int error)
{
    if (place == PLACE_ROLLBACK || place / 2 == WAL_OP_REMOVE) return false;
    return !file_error_is_transient(error) || !m->process->ready;
}

int errnos_at(struct machine *m, enum errno_place place)
{
    struct world *w = m->world;
    struct process *l = m->process;
    const int error = m->errnos[place];

    if (l->broken_ns != 0 && w->time.now_ns > l->broken_ns + GOES_ON_MS * NS_PER_MS)
        world_fail(w, "%s keeps running after a permanent disk error", m->name);
    if (error == 0 || place / 2 == WAL_OP_READ) return 0;
    w->report.marks[file_error_is_transient(error) ? MARK_writes_lacked : MARK_writes_broken]++;
    if (file_error_is_transient(error) && l->server->wal_open) return error;
    if (!errnos_ends_server(m, place, error) || l->broken_ns != 0) return error;
    l->broken_ns = w->time.now_ns;
    return error;
}
