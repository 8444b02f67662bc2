/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the WAL operations of a server on its simulated disk, with random latencies
 * and injected errors. Operations run one at a time. Background operations (flag
 * `is_background`) have a second queue, which runs concurrently with the first. */
#include "sim/world/machine.h"

#include <errno.h>
#include <inttypes.h>

#include "base/file_error.h"
#include "context/context.h"

#define DISK_SLOWEST_NS (10 * NS_PER_SEC)

static void on_op_done(void *ctx, uint64_t index, uint64_t number);

static uint64_t op_latency(struct machine *m, const struct wal_op *op)
{
    struct world *w = m->world;
    const struct plan *plan = w->plan;
    uint64_t ns = prng_range(&w->disks, 5, 60) * 1000;

    if (op->kind == WAL_OP_SYNC || op->kind == WAL_OP_CREATE || op->kind == WAL_OP_REMOVE) {
        const uint64_t a = prng_range(&w->disks, plan->sync_us_low, plan->sync_us_high);
        const uint64_t b = prng_range(&w->disks, plan->sync_us_low, plan->sync_us_high);
        ns = (a < b ? a : b) * 1000;
    }
    ns *= m->disk_factor;
    /* Limit the disk latency. Each active slow-disk fault multiplies disk_factor, so
     * overlapping faults could make the latency extreme. */
    if (ns > DISK_SLOWEST_NS) ns = DISK_SLOWEST_NS;
    if (m->disk_stalled_until_ns > w->time.now_ns) ns += m->disk_stalled_until_ns - w->time.now_ns;
    return ns;
}

static void start_op(struct machine *m)
{
    struct world *w = m->world;
    const struct wal_op *op = &m->process->ops[0];

    timeline_at(&w->time, w->time.now_ns + op_latency(m, op), on_op_done, w, machine_event_key(m),
                m->process->number);
}

static int perform_sync(struct machine *m, const struct wal_op *op, uint64_t upto)
{
    struct world *w = m->world;

    if (!m->sync_error_next) return disk_sync(&m->disk, op->file, upto);
    m->sync_error_next = false;
    w->report.marks[MARK_sync_errors]++;
    disk_sync_failed(&m->disk, op->file, &w->disks);
    return EIO;
}

static int perform_op(struct machine *m, const struct wal_op *op, uint64_t *got)
{
    struct world *w = m->world;

    switch (op->kind) {
    case WAL_OP_CREATE:
        if (m->disk_full > 0) {
            w->report.marks[MARK_creates_refused]++;
            return ENOSPC;
        }
        return disk_create(&m->disk, op->file, op->length);
    case WAL_OP_READ: {
        const int error = disk_read(&m->disk, op->file, op->offset, op->into, op->length, got);
        if (error != EIO) return error;
        world_log(w, "     %s cannot read WAL file %" PRIu32, m->name, op->file);
        w->report.marks[MARK_read_errors]++;
        m->wal_read_errors++;
        return error;
    }
    case WAL_OP_WRITE: return disk_write(&m->disk, op->file, op->offset, op->data);
    case WAL_OP_SYNC: return perform_sync(m, op, UINT64_MAX);
    case WAL_OP_REMOVE: return disk_remove(&m->disk, op->file);
    }
    check(false);
    return EINVAL;
}

/* Performs a WAL operation, or fails with an injected errno. Returns 0 or the errno. A
 * failed write may be partly done. A failed sync may have made some data durable, and
 * later syncs skip the rest. A sync covers the writes up to number `upto`. A read stores
 * the number of bytes in `got`. */
static int perform_any(struct machine *m, const struct wal_op *op, uint64_t upto, uint64_t *got)
{
    struct world *w = m->world;
    const int error = errnos_at(m, errnos_place(op));

    if (error == 0)
        return op->kind == WAL_OP_SYNC ? perform_sync(m, op, upto) : perform_op(m, op, got);
    if (op->kind == WAL_OP_WRITE)
        (void)disk_write(&m->disk, op->file, op->offset,
                         (struct bytes){op->data.at, prng_below(&w->disks, op->data.len)});
    if (op->kind == WAL_OP_SYNC) disk_sync_failed(&m->disk, op->file, &w->disks);
    return error;
}

/* Returns whether the server may exit because `op` has failed with `error`. ENOENT and EEXIST
 * are never injected, and show a bug. A failed read may only prevent a start. */
static bool may_end_server(const struct machine *m, const struct wal_op *op, int error)
{
    if (error == 0 || error == ENOENT || error == EEXIST) return false;
    if (op->kind == WAL_OP_READ) return !m->process->server->wal_open;
    if (file_error_is_transient(error) && m->process->server->wal_open) return false;
    return errnos_ends_server(m, errnos_place(op), error);
}

static void report_result(struct machine *m, const struct wal_op *op, int error, uint64_t got)
{
    const char *exit_text = may_end_server(m, op, error) ? file_error_text(error) : NULL;

    machine_add_input(
        m,
        &(struct input){
            .kind = INPUT_WAL_DONE, .a = op->id, .b = got, .error = error, .exit_text = exit_text});
}

static void on_op_done(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];
    struct process *l = m->process;

    if (l == NULL || l->number != number) return;
    /* The disk began to stall while the operation was in progress. */
    if (m->disk_stalled_until_ns > w->time.now_ns) {
        timeline_at(&w->time, m->disk_stalled_until_ns, on_op_done, w, index, number);
        return;
    }
    const struct wal_op op = l->ops[0];
    uint64_t got = 0;
    const int error = perform_any(m, &op, UINT64_MAX, &got);
    world_trace(w, number * 16 + (uint64_t)op.kind, op.offset + ((uint64_t)op.file << 40));
    memmove(l->ops, l->ops + 1, (l->n_ops - 1) * sizeof *l->ops);
    l->n_ops--;
    report_result(m, &op, error, got);
    if (l->n_ops > 0) start_op(m);
}

static void on_beside_done(void *ctx, uint64_t index, uint64_t number);

static void start_beside(struct machine *m)
{
    struct world *w = m->world;
    struct process *l = m->process;

    l->beside_from = m->disk.written;
    timeline_at(&w->time, w->time.now_ns + op_latency(m, &l->besides[0]), on_beside_done, w,
                machine_event_key(m), l->number);
}

/* Completes a background WAL operation (flag `is_background`). Other writes continue during a
 * background sync, so the sync covers only the writes that were done before the sync
 * started. */
static void on_beside_done(void *ctx, uint64_t index, uint64_t number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[index];
    struct process *l = m->process;

    if (l == NULL || l->number != number) return;
    const struct wal_op op = l->besides[0];
    uint64_t got = 0;
    const int error = perform_any(m, &op, l->beside_from, &got);
    world_trace(w, number * 16 + (uint64_t)op.kind, op.file);
    l->n_besides--;
    memmove(l->besides, l->besides + 1, l->n_besides * sizeof op);
    report_result(m, &op, error, 0);
    if (l->n_besides > 0) start_beside(m);
}

void machine_queue_wal_op(struct machine *m, const struct wal_op *op)
{
    struct process *l = m->process;

    if (op->is_background) {
        check(l->n_besides < BESIDES_MAX);
        l->besides[l->n_besides++] = *op;
        if (l->n_besides == 1) start_beside(m);
        return;
    }
    if (l->n_ops == l->ops_cap) {
        const uint32_t cap = l->ops_cap > 0 ? l->ops_cap * 2 : 16;
        l->ops = mem_resize(&m->world->mem, l->ops, l->ops_cap * sizeof *l->ops,
                            cap * sizeof *l->ops);
        l->ops_cap = cap;
    }
    l->ops[l->n_ops++] = *op;
    if (l->n_ops == 1) start_op(m);
}

void machine_interrupt_wal_op(struct machine *m)
{
    struct world *w = m->world;
    const struct process *l = m->process;

    if (l->n_ops == 0) return;
    const struct wal_op *op = &l->ops[0];
    if (op->kind == WAL_OP_WRITE && op->data.len > 0) {
        const size_t len = (size_t)prng_below(&w->disks, op->data.len + 1);
        (void)disk_write(&m->disk, op->file, op->offset, (struct bytes){op->data.at, len});
    }
    if (op->kind == WAL_OP_CREATE && m->disk_full == 0 && prng_chance(&w->disks, 500))
        (void)disk_create(&m->disk, op->file, prng_below(&w->disks, op->length + 1));
    if (op->kind == WAL_OP_REMOVE && prng_chance(&w->disks, 500))
        (void)disk_remove(&m->disk, op->file);
}
