/* SPDX-License-Identifier: Apache-2.0 */
/* The queue of sites that wait for time or memory, and the size of the windows. See
 * site_budget.h. */
#include "shard/corruption.h"
#include "shard/multi/site.h"

enum {
    WINDOWS_PART = 16,
    WINDOW_BYTES_MIN = 16 << 10,
    WINDOW_BYTES_MAX = 8 << 20,
};

/* ---- memory ---- */

/* A window is a power of two, so that it rarely changes when shards are added. */
bool site_budget_size_window(struct site_budget *b, const struct mem *mem)
{
    const uint64_t before = b->window;

    b->window = WINDOW_BYTES_MAX;
    while (mem->limit != 0 && b->window > WINDOW_BYTES_MIN &&
           b->window * b->n_links > mem->limit / WINDOWS_PART)
        b->window /= 2;
    return b->window != before;
}

bool site_budget_has_room(const struct shard *s)
{
    return s->config.budget->log_has_room;
}

/* ---- time ---- */

bool site_budget_allows(const struct shard *s)
{
    const struct site_budget *b = s->config.budget;

    if (s->config.bugs.unbudgeted) return true;
    return b->spent < b->work_max && (b->turn == s || b->first == NULL);
}

uint64_t site_budget_step(const struct shard *s)
{
    return (s->config.budget->work_max + 1) / 2;
}

void site_budget_spend(struct shard *s, uint64_t units)
{
    s->config.budget->spent += units;
    s->config.budget->work += units;
}

/* ---- the queue ---- */

void site_budget_leave(struct shard *s)
{
    struct site_budget *b = s->config.budget;
    struct site_queued *q = &s->site->queued;

    if (!q->is_queued) return;
    *(q->before != NULL ? &q->before->site->queued.after : &b->first) = q->after;
    *(q->after != NULL ? &q->after->site->queued.before : &b->last) = q->before;
    *q = (struct site_queued){0};
    b->n_queued--;
}

/* A site with a partly applied entry goes to the front, because its clients wait. */
void site_budget_queue(struct shard *s)
{
    struct site_budget *b = s->config.budget;
    struct site_queued *q = &s->site->queued;
    const bool is_urgent = site_is_applying(s);

    if (is_urgent) site_budget_leave(s);
    if (q->is_queued) return;
    *q = is_urgent ? (struct site_queued){true, NULL, b->first}
                   : (struct site_queued){true, b->last, NULL};
    *(q->before != NULL ? &q->before->site->queued.after : &b->first) = s;
    *(q->after != NULL ? &q->after->site->queued.before : &b->last) = s;
    b->n_queued++;
}

static bool can_work(const struct shard *s)
{
    return !shard_is_halted(s) && (site_remote_can_work(s) || site_state_can_work(s));
}

/* A state transfer goes before new entries. The transfer must replay every new entry, and
 * could otherwise never catch up. */
static void take_turn(struct site_budget *b, struct shard *s)
{
    b->turn = s;
    evaluation_close(s);
    while (site_state_can_work(s) && site_budget_allows(s))
        if (!corruption_site_state_step(s)) break;
    if (!shard_is_halted(s)) site_remote_work(s);
    b->turn = NULL;
    b->worked(b->ctx, s);
}

void site_budget_run(struct site_budget *b)
{
    for (uint32_t n = b->n_queued; n > 0 && b->first != NULL && b->spent < b->work_max; n--) {
        struct shard *s = b->first;

        site_budget_leave(s);
        if (can_work(s)) take_turn(b, s);
        if (s->site->remote.declined || can_work(s)) site_budget_queue(s);
    }
}

bool site_budget_end_iteration(struct site_budget *b)
{
    if (b->spent > b->spent_peak) b->spent_peak = b->spent;
    b->spent = b->cleaned = 0;
    for (const struct shard *s = b->first; s != NULL; s = s->site->queued.after)
        if (can_work(s)) return true;
    return false;
}

bool site_budget_holds_requests(const struct shard *s)
{
    return site_is_applying(s);
}
