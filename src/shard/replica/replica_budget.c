/* SPDX-License-Identifier: Apache-2.0 */
/* The queue of sites that wait for time or memory, and the size of the windows. See
 * replica_budget.h. */
#include "shard/replica/replica_budget.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "shard/replica/shard_internal.h"

enum {
    WINDOWS_MEMORY_DIVISOR = 16,
    WINDOW_BYTES_MIN = 16 << 10,
    WINDOW_BYTES_MAX = 8 << 20,
};

/* ---- memory ---- */

/* The flow control window is rounded to a power of two, so that it rarely changes when shards are
 * added. */
bool replica_budget_resize_window(struct replica_budget *b, const struct mem *mem)
{
    const uint64_t before = b->window_bytes;

    b->window_bytes = WINDOW_BYTES_MAX;
    while (mem->limit != 0 && b->window_bytes > WINDOW_BYTES_MIN &&
           b->window_bytes * b->n_links > mem->limit / WINDOWS_MEMORY_DIVISOR)
        b->window_bytes /= 2;
    return b->window_bytes != before;
}

bool replica_budget_has_space(const struct shard *s)
{
    return s->config.budget->log_has_space;
}

/* ---- time ---- */

bool replica_budget_allows_step(const struct shard *s)
{
    const struct replica_budget *b = s->config.budget;

    if (IS_MUTANT(s->config.mutant, site_unbudgeted)) return true;
    return b->replication_units < b->work_max && (b->running == s || b->first == NULL);
}

uint64_t replica_budget_step_units(const struct shard *s)
{
    return (s->config.budget->work_max + 1) / 2;
}

void replica_budget_spend(struct shard *s, uint64_t units)
{
    s->config.budget->replication_units += units;
    s->config.budget->total_units += units;
}

void replica_budget_charge_command(struct replica_budget *b, uint32_t command_id, uint64_t work)
{
    static_assert((int)COMMAND_END <= BUDGET_COMMANDS_MAX, "each command needs a bit");
    const uint64_t work_max = 2 * replica_budget_step_work(b);

    b->costly_commands[command_id / 64] |= UINT64_C(1) << command_id % 64;
    b->costly_work += min_u64(work, work_max);
    b->delays_requests = b->costly_work >= work_max;
}

bool replica_budget_resume_commands(struct replica_budget *b)
{
    const bool has_delayed = b->delays_requests;

    if (b->costly_work > 0) memset(b->costly_commands, 0, sizeof b->costly_commands);
    b->costly_work = 0;
    b->delays_requests = false;
    return has_delayed;
}

/* ---- the queue ---- */

void replica_budget_dequeue(struct shard *s)
{
    struct replica_budget *b = s->config.budget;
    struct budget_queue_link *q = &s->queue_link;

    if (!q->is_queued) return;
    *(q->prev != NULL ? &q->prev->queue_link.next : &b->first) = q->next;
    *(q->next != NULL ? &q->next->queue_link.prev : &b->last) = q->prev;
    *q = (struct budget_queue_link){0};
    b->n_queued--;
}

/* A site with a partly applied entry goes to the front, because its clients are blocked. */
void replica_budget_enqueue(struct shard *s)
{
    struct replica_budget *b = s->config.budget;
    struct budget_queue_link *q = &s->queue_link;
    const bool is_urgent = mode_merges_writes(s) && s->mode->merge->is_applying_entry(s);

    if (is_urgent) replica_budget_dequeue(s);
    if (q->is_queued) return;
    *q = is_urgent ? (struct budget_queue_link){true, NULL, b->first}
                   : (struct budget_queue_link){true, b->last, NULL};
    *(q->prev != NULL ? &q->prev->queue_link.next : &b->first) = s;
    *(q->next != NULL ? &q->next->queue_link.prev : &b->last) = s;
    b->n_queued++;
}

static bool site_has_runnable_work(const struct shard *s)
{
    if (steps_can_work(s)) return true;
    return mode_merges_writes(s) && !shard_is_halted(s) && s->mode->merge->can_work(s);
}

static void run_queued_site(struct replica_budget *b, struct shard *s)
{
    b->running = s;
    evaluation_flush_shared_entry(s);
    if (mode_merges_writes(s)) s->mode->merge->work(s);
    steps_step(s);
    b->running = NULL;
    b->on_worked(b->ctx, s);
}

void replica_budget_run_queue(struct replica_budget *b)
{
    for (uint32_t n = b->n_queued; n > 0 && b->first != NULL && b->replication_units < b->work_max;
         n--) {
        struct shard *s = b->first;

        replica_budget_dequeue(s);
        if (site_has_runnable_work(s)) run_queued_site(b, s);
        if ((mode_merges_writes(s) && s->mode->merge->status(s).has_declined_entry) ||
            s->steps.is_suspended || site_has_runnable_work(s))
            replica_budget_enqueue(s);
    }
}

bool replica_budget_end_iteration(struct replica_budget *b)
{
    if (b->replication_units > b->replication_units_peak)
        b->replication_units_peak = b->replication_units;
    b->replication_units = b->cleanup_units = 0;
    for (const struct shard *s = b->first; s != NULL; s = s->queue_link.next)
        if (site_has_runnable_work(s)) return true;
    return false;
}

bool replica_budget_blocks_requests(const struct shard *s)
{
    return mode_merges_writes(s) ? s->mode->merge->has_partial_entry(s) : s->steps.is_suspended;
}

void replica_budget_list_blocked(const struct replica_budget *b, uint32_t n_max, struct buf *groups)
{
    for (const struct shard *s = b->first; s != NULL; s = s->queue_link.next)
        if (replica_budget_blocks_requests(s) && groups->len / sizeof(uint32_t) < n_max)
            buf_put_u32(groups, s->config.group.v);
}
