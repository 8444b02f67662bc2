/* SPDX-License-Identifier: Apache-2.0 */
/* Creates a replica and selects its mode. Only this file knows all modes and tables. */
#include "shard/commit_clock.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"
#include "shard/replica/corruption.h"
#include "shard/replica/repair.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/logical/source.h"
#include "shard/term_history.h"

struct shard *shard_new(const struct shard_config *config, struct instant now)
{
    struct shard *s = mem_alloc_zeroed(config->mem, sizeof *s);
    s->config = *config;
    s->ops = &shard_replica_ops;
    s->logical = &shard_logical_ops;
    mode_select(s, &shard_log_mode);
    s->now = now;
    s->prng = prng_seed(config->raft.seed ^ 0x73686172);
    s->wal.scratch = buf_new(config->mem);
    s->next_entry.buf = buf_new(config->mem);
    s->notify.pending = buf_new(config->mem);
    s->apply.ended_terms = buf_new(config->mem);
    s->apply.quiet_ranges = buf_new(config->mem);
    s->snapshot.install.extra = buf_new(config->mem);
    s->snapshot.install.backlog = buf_new(config->mem);
    s->apply.entry_bytes_mean = 256;

    const struct store_config sc = {config->group,
                                    config->kv,
                                    config->mem,
                                    config->read_cache,
                                    config->checkpoint_part_keys,
                                    config->mutant,
                                    config->shared};
    bool found;
    s->store = store_open(&sc, &found);
    evaluation_init_view(s);
    lock_init_state(s);
    s->absent.keys = hmap_new(s->config.mem);
    s->maybe_closed = hmap_new(config->mem);
    closed_prefix_rebuild(s);
    corruption_check_system_items(s);
    if (!shard_is_halted(s)) txn_rebuild_state(s);

    struct raft_start start = {.now = now};
    if (found) {
        const struct store_base base = store_checkpoint_base(s->store);
        start.base = base.index;
        start.base_term = base.term;
        start.state.term = base.term;
        struct cursor extra = cursor_of(base.extra);
        bool ok = base.extra.len == 0 || raft_config_decode_next(&extra, &start.config);
        commit_clock_load(s, &extra);
        if (term_history_is_valid(extra))
            term_history_load(s, extra);
        else
            ok = ok &&
                 (acceptor_load_checkpoint(s, extra) || site_load_checkpoint(s, extra, base.index));
        check(ok);
        s->applied = base.index;
        s->applied_term = base.term;
    }
    s->raft = raft_new(&s->config.raft, &start);
    if (!found) raft_begin_detached_log(s->raft);
    reshard_rebuild(s);
    return s;
}

void shard_set_policy(struct shard *s, const struct policy *p)
{
    shard_drop_detached_log(s); /* No other replica has this log, so no anchor exists. */
    if (policy_column(p) != COLUMN_PAXOS)
        site_set_policy(s, p);
    else if (s->acceptor == NULL)
        acceptor_new(s);
}
