/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a write may add data to a shard that has a limit (admit.h). */
#include "shard/evict/admit.h"

#include "base/mutation.h"
#include "shard/evict/evict.h"
#include "shard/evict/limit.h"

/* Returns whether the shard has used up its part of a shared limit. Until the server first sets the
 * shard's budget, its part of MAXMEMORY is proportional to its number of hash slots. */
static bool exceeds_allowance(const struct shard *s)
{
    const struct eviction *ev = s->evict.state;
    const uint64_t part = s->evict.options.part_bytes;

    if (ev->has_budget) return ev->budget.is_shared && ev->size.bytes >= ev->budget.allowance_bytes;
    return part != s->evict.options.maxmemory_bytes &&
           ev->size.bytes > part + part / EVICT_MARGIN_DIVISOR;
}

enum shard_refusal admit_check_growth(const struct shard *s)
{
    const struct eviction *ev = s->evict.state;

    if (ev == NULL || ev->size.counted_upto != DATA_SIZE_COMPLETE) return SHARD_ACCEPTED;
    const uint64_t limit = shard_data_limit(s);
    if (limit == 0) return SHARD_ACCEPTED;
    if (ev->size.bytes <= limit || ev->size.bytes - limit <= limit / EVICT_MARGIN_DIVISOR) {
        if (!exceeds_allowance(s)) return SHARD_ACCEPTED;
    } else if (ev->exhausted_index.v == raft_last_index(s->raft).v && !s->next_entry.is_open) {
        return SHARD_OVER_LIMIT;
    }
    if (ev->budget.is_full && exceeds_allowance(s) &&
        (s->evict.options.policy == EVICT_NONE || ev->budget_index.v == raft_last_index(s->raft).v))
        return SHARD_OVER_LIMIT;
    return IS_MUTANT(s->config.mutant, evict_never_waits) ? SHARD_ACCEPTED : SHARD_EVICTING;
}

/* Returns whether an argument is so large that its key would displace all other keys, and
 * would then be evicted too. */
static bool has_value_over_limit(const struct bytes *args, uint32_t n_args, uint64_t limit)
{
    for (uint32_t i = 2; i < n_args; i++)
        if (args[i].len > limit) return true;
    return false;
}

enum shard_refusal admit_check_request(const struct shard *s, const struct shard_request *q)
{
    const uint64_t limit = shard_data_limit(s);
    bool grows = false, has_script = false;

    for (uint32_t i = 0; limit > 0 && i < q->n_commands; i++) {
        const struct command *c = q->commands[i];
        if (command_may_add_data(c, q->args[i], q->n_args[i]))
            grows = true;
        else if (command_is_script(c) && (c->flags & CF_WRITE) != 0)
            has_script = true;
        else
            continue;
        if (has_value_over_limit(q->args[i], q->n_args[i], limit)) return SHARD_VALUE_OVER_LIMIT;
    }
    if (grows) return admit_check_growth(s);
    /* A script in a cross-shard transaction cannot be undone to wait, so it waits here. */
    if (has_script && q->is_cross_shard && admit_check_growth(s) == SHARD_EVICTING)
        return SHARD_EVICTING;
    return SHARD_ACCEPTED;
}

bool admit_refuses_script(const struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = admit_check_growth(s);

    return refusal == SHARD_OVER_LIMIT || (refusal == SHARD_EVICTING && !q->is_cross_shard);
}

bool admit_on_iteration(struct shard *s)
{
    struct eviction *ev = s->evict.state;

    if (ev == NULL) return true;
    const bool has_waited = ev->writes_wait_since.ns != 0;
    if (admit_check_growth(s) != SHARD_EVICTING)
        ev->writes_wait_since.ns = 0;
    else if (!has_waited)
        ev->writes_wait_since = s->now;
    return has_waited;
}

struct instant shard_evicting_since(const struct shard *s)
{
    const struct eviction *ev = s->evict.state;

    if (ev == NULL || ev->writes_wait_since.ns == 0 || ev->evictor.defers)
        return (struct instant){0};
    return ev->writes_wait_since.ns > ev->evictor.deferred_until.ns ? ev->writes_wait_since
                                                                    : ev->evictor.deferred_until;
}
