/* SPDX-License-Identifier: Apache-2.0 */
/* The function table of MODE multi (shard/mode.h), and those of its functions that belong in no
 * other file. */
#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_mirror.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/multi/replication/site_unsent.h"
#include "shard/multi/site.h"
#include "shard/replica/corruption.h"
#include "shard/replica/position.h"
#include "store/fetch.h"
#include "store/readers/export.h"

/* ---- life cycle ---- */

static void on_bootstrap(struct shard *s, bool first)
{
    s->site->ready = first || IS_MUTANT(s->config.mutant, site_joins_early);
}

static void on_iteration(struct shard *s, struct wal *wal, struct shard_out *out)
{
    site_on_iteration(s, wal, out);
    site_replicated_save(s, wal, out);
}

static bool must_send_state(const struct shard *s)
{
    return causal_must_send_state(s->site->causal);
}

static bool delays_stop(struct shard *s, struct instant before, struct instant now,
                        struct wall_time wall)
{
    struct causal_peer_status site;

    for (uint32_t i = 0; shard_get_site_status(s, i, now, wall, &site); i++)
        if (site.is_connected && site.lag_ns > 0 && site.lag_ns + NS_PER_MS >= now.ns - before.ns)
            return true;
    return false;
}

static void on_entry_restored(struct shard *s, const struct raft_entry *e)
{
    site_loss_on_entry(s, e);
    /* Keep an entry that follows a gap in the log, unless its term is older than the checkpoint's.
     * Such an entry is left over from an earlier, finished recovery. */
    if (e->kind == RAFT_COMMAND && e->index.v > raft_last_index(s->raft).v &&
        e->term.v >= s->applied_term.v)
        site_recovery_add_orphan(s, e);
}

static void prepare_export(struct shard *s, struct store_export *x)
{
    const struct store_base base = store_export_base(x);
    struct cell_decoder *cells = site_cell_decoder_new(s, &base);
    cells->expiry_cutoff_ms = s->wall.ms;
    cells->has_whole_documents = s->site->has_whole_documents;
    store_export_set_cell_decoder(x, &cells);
}

/* ---- requests ---- */

static enum shard_refusal check_can_serve(const struct shard *s)
{
    if (s->site->is_switching_store || UNLIKELY(site_recovery_delays_requests(s)))
        return SHARD_NOT_READY;
    if (site_is_applying_entry(s) && !IS_MUTANT(s->config.mutant, site_unwaited)) return SHARD_BUSY;
    return SHARD_ACCEPTED;
}

static bool is_behind_request(const struct shard *s, const struct shard_request *q)
{
    if (UNLIKELY(q->is_import || !s->site->has_current_metadata) &&
        site_mirror_delays_request(s, q))
        return true;
    return site_is_missing_context_version(s, q);
}

/* Returns whether the write visits only the elements that its arguments name. */
static bool ignores_key_size(const struct command *c, const struct bytes *args, uint32_t n_args)
{
    switch ((int)c->id) {
    case COMMAND_SPOP:
    case COMMAND_LPOP:
    case COMMAND_RPOP:
    case COMMAND_ZPOPMIN:
    case COMMAND_ZPOPMAX: return n_args == 2;
    /* An entry's ID starts with a digit or an asterisk, and an option with a letter. */
    case COMMAND_XADD: return args[2].len > 0 && args[2].at[0] <= '9';
    case COMMAND_APPEND:
    case COMMAND_MOVE:
    case COMMAND_RENAMENX:
    case COMMAND_RESTORE:
    case COMMAND_UNLINK:
    case COMMAND_XAUTOCLAIM: return false;
    default: return (c->flags & CF_FAST) != 0 || evaluation_is_point_write(c);
    }
}

/* Returns whether the write certainly fits into one step (steps.h). */
static bool is_small_write(struct shard *s, const struct shard_request *q)
{
    enum { BYTES_PER_ELEMENT = 4, STRING_BYTES_PER_ELEMENT = 4096 };
    const struct bytes *args = q->args[0];
    const uint64_t limit = replica_budget_step_units(s);
    uint64_t count = q->n_args[0] / 2;
    struct item item;

    if (count > limit || ignores_key_size(q->commands[0], args, q->n_args[0]))
        return count <= limit;
    for (uint32_t i = 2; i < q->n_args[0]; i++)
        count += args[i].len / BYTES_PER_ELEMENT;
    for (uint32_t at = 0; (at = command_next_key(q->commands[0], at, args, q->n_args[0])) != 0;) {
        if (args[at].len > KEY_MAX || !store_find(s->store, args[at], &item)) continue;
        if (meta_is_crdt_collection(item.meta)) return false;
        count += item.value.len / STRING_BYTES_PER_ELEMENT;
    }
    return count <= limit;
}

static bool may_read_cold_pages(struct shard *s, const struct shard_request *q)
{
    struct item item;

    if (LIKELY(!store_has_keys_on_disk(s->store)) || !store_recently_read_engine(s->store))
        return false;
    const uint32_t at = command_next_key(q->commands[0], 0, q->args[0], q->n_args[0]);
    return at != 0 && q->args[0][at].len <= KEY_MAX &&
           store_find(s->store, q->args[0][at], &item) && meta_is_crdt_collection(item.meta);
}

/* A write in a shared entry cannot be undone, so it must be small, and it cannot wait for the disk
 * after its first change. VSET and VDEL cannot share, because all writes of one entry get the same
 * version id (dot), and clients identify concurrent versions by that id. */
static bool can_share_entry(struct shard *s, const struct shard_request *q)
{
    if (UNLIKELY(q->is_import || q->is_exec)) return false; /* These may have to be undone. */
    if (q->n_commands > 0 && (q->commands[0]->flags & CF_WRITE) != 0 &&
        (!is_small_write(s, q) || may_read_cold_pages(s, q)))
        return false;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (UNLIKELY((q->commands[i]->flags & CF_MAY_ROLL_BACK) != 0) &&
            evaluation_may_roll_back(q, i))
            return false;
    return !evaluation_may_use_undeclared_keys(q) && lock_check_fences(s, q) == ERROR_NONE &&
           (!site_request_has_vset_or_vdel(q) || IS_MUTANT(s->config.mutant, site_one_dot));
}

static bool resume_request(struct shard *s)
{
    if (s->site->is_stamped) causal_restore_stamp(s->site->causal, &s->site->stamp);
    return true;
}

/* ---- positions ---- */

/* Returns whether every other replica has reported that it lacks the write at `p`, which this one
 * lacks too. An unreachable replica may still return with the write. */
static bool is_missing_everywhere(const struct shard *s, const struct shard_position *p)
{
    const struct causal *core = s->site->causal;
    struct causal_peer_status other;

    if (s->site->n_ids == 0 || shard_unsent_state(s) != UNSENT_NONE) return false;
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &other); i++)
        if (!other.has_reported || !other.has_same_members ||
            version_vector_get(causal_peer_unsynced_vector(core, i), p->term.v) >= p->index.v)
            return false;
    return site_count_acked_replicas(s, p) == 0;
}

/* Returns whether the write at `p`, which this replica lacks, can never arrive. No replica has the
 * write, and the server that made the write was removed, or is this server. */
static bool is_write_lost(const struct shard *s, const struct shard_position *p)
{
    const struct server_id writer = position_origin_server(p);
    const struct meta *m = s->config.meta;

    return (writer.v == s->config.self.v || (m != NULL && meta_server_was_removed(m, writer))) &&
           is_missing_everywhere(s, p);
}

bool site_has_write_left_shard(const struct shard *s, const struct shard_position *p)
{
    return !server_ids_contain(s->site->ids, s->site->n_ids, position_origin_server(p)) &&
           is_missing_everywhere(s, p);
}

enum shard_position_state site_check_position(const struct shard *s, const struct shard_position *p)
{
    const struct dot dot = {p->term.v, p->index.v};

    if (version_vector_includes(causal_logged_vector(s->site->causal), dot))
        return POSITION_REACHED;
    return is_write_lost(s, p) ? POSITION_LOST : POSITION_NOT_REACHED;
}

/* A session's position also covers the earlier writes of its writer. A replica without peers has
 * filled the ids of its lost writes (shard/replica/relog.h), so its version vector includes them. */
static enum shard_position_state check_session_position(const struct shard *s,
                                                        const struct shard_position *p)
{
    const uint64_t first_lost = version_vector_get(&s->site->first_lost, p->term.v);

    if (UNLIKELY(first_lost != 0) && p->index.v >= first_lost &&
        p->term.v != causal_last_own_dot(s->site->causal).writer)
        return POSITION_LOST;
    return site_check_position(s, p);
}

/* Returns whether every replica has synced the data that a read has seen. */
static bool is_read_on_all_replicas(struct shard *s, const struct shard_reply_condition *read)
{
    struct causal_peer_status other;

    causal_on_durable(s->site->causal, s->applied);
    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &other); i++)
        if (!other.has_reported || !other.has_same_members || other.n_to_send > 0) return false;
    return !read->wrote && read->reply_index.v <= s->applied.v && !s->wal.may_lose_commits;
}

void shard_cover_reply_position(struct shard *s, const struct shard_position *seen, bool log_full,
                                bool avoids_disk, struct shard_reply_condition *condition)
{
    if (s->site == NULL || condition->reply_index.v == 0 ||
        (condition->wrote && condition->index.v != 0))
        return;

    /* By default the position sent with the reply names this replica's own last durable
     * write. Log an empty entry, whose position covers all of this replica's data, only
     * if the default position does not cover the data in the reply, or if the client's
     * last position came from another replica. */
    const struct causal *core = s->site->causal;
    const bool moved = seen->index.v != 0 && seen->term.v != causal_last_own_dot(core).writer;
    if (!moved && condition->reply_index.v <= causal_own_durable_index(core).v) return;
    if (log_full || (avoids_disk && is_read_on_all_replicas(s, condition)) ||
        shard_session_position(s).index.v == 0)
        condition->reply_index.v = 0;
    else
        condition->index = raft_last_index(s->raft);
}

static enum shard_position_state position_in_wal(const struct shard *s,
                                                 const struct shard_position *p)
{
    const uint64_t durable = version_vector_get(causal_durable_vector(s->site->causal), p->term.v);

    return durable >= p->index.v ? POSITION_REACHED : POSITION_NOT_REACHED;
}

struct site_expiry_call {
    struct shard *s;
    struct wall_time now;
    bool has_more;
};

static void run_site_expire(const void *arg)
{
    struct site_expiry_call *call = *(struct site_expiry_call *const *)arg;

    call->has_more = site_remove_expired(call->s, call->now);
}

static bool try_remove_expired(struct shard *s, struct wall_time now)
{
    struct site_expiry_call call = {.s = s, .now = now}, *arg = &call;

    return !corruption_try(s, run_site_expire, &arg) || call.has_more;
}

static void step_site_state(const void *arg)
{
    site_transfer_step(*(struct shard *const *)arg);
}

static bool step_transfer_or_halt(struct shard *s)
{
    struct causal *const causal = s->site->causal;
    const bool is_running = corruption_run_or_halt(s, step_site_state, &s);

    /* A failed read may have ended the step while the site used the merged store's state. */
    s->site->causal = causal;
    return is_running;
}

/* A state transfer goes before new entries. The transfer must replay every new entry, and
 * could otherwise never catch up. */
static void work(struct shard *s)
{
    while (!shard_is_halted(s) && site_transfer_can_work(s) && replica_budget_allows_step(s))
        if (!step_transfer_or_halt(s)) break;
    if (!shard_is_halted(s)) site_remote_apply_entries(s);
}

static bool can_work(const struct shard *s)
{
    return site_remote_can_work(s) || site_transfer_can_work(s);
}

static struct wall_time entry_time(const struct shard *s)
{
    return s->site->now;
}

static struct merge_status status(const struct shard *s)
{
    const struct site *site = s->site;

    return (struct merge_status){
        .causal = site->causal,
        .has_peers = site->n_ids > 1,
        .orders_by_time = site->is_lww,
        .has_declined_entry = site->remote.has_declined_entry,
        .may_evict = site->ready && site_can_append(s) && !site->memtable_is_paused,
        .is_switching_store = site->is_switching_store,
        .is_entry_replicated = site->is_stamped,
        .n_entry_changes = site->n_changes,
        .memtable_index = site->memtable_index,
    };
}

static const struct merge_ops merge_ops = {
    status,
    entry_time,
    work,
    can_work,
    shard_session_position,
    site_find_key_lazily,
    site_resolve_value,
    site_read_extents,
    site_try_apply_to_memtable,
    site_memtable_is_ahead_of_wal,
    site_cancel_freeze,
    site_has_partial_entry,
    site_is_applying_entry,
    site_refuses_blocking_pop,
    site_mirror_extend_condition,
    site_mirror_is_replicated,
    site_transfer_on_job_done,
    site_recovery_keep_replaced,
    site_loss_on_log_end,
    site_recovery_begin,
    site_recovery_has_begun,
    shard_is_recovering,
    site_has_orphans,
    site_recovery_delays_checkpoint,
};

const struct shard_mode shard_multi_mode = {
    COLUMN_MULTI,              /* column */
    site_loss_on_unknown_end,  /* mark_needs_repair */
    site_on_entries_loaded,    /* on_entries_loaded */
    try_remove_expired,        /* remove_expired */
    site_create_digest_job,    /* create_digest_job */
    site_log_truncation_limit, /* log_truncation_limit */
    position_in_wal,           /* position_in_wal */
    site_count_acked_replicas, /* count_acked_replicas */
    site_receive,              /* receive */
    delays_stop,               /* delays_stop */
    {
        site_free,                      /* free */
        on_bootstrap,                   /* on_bootstrap */
        site_on_peer_change,            /* on_peer_change */
        on_iteration,                   /* on_iteration */
        must_send_state,                /* must_send_state */
        on_entry_restored,              /* on_entry_restored */
        site_replicated_restore,        /* on_base_restored */
        site_register_writer,           /* prepare_replay */
        site_replay_entry,              /* replay_entry */
        site_on_log_discarded,          /* on_log_discarded */
        site_can_freeze_memtable,       /* can_freeze_memtable */
        site_save,                      /* save */
        prepare_export,                 /* prepare_export */
        site_on_digest_done,            /* on_digest_done */
        check_can_serve,                /* check_can_serve */
        is_behind_request,              /* is_behind_request */
        NULL,                           /* run_request */
        corruption_remove_keys_locally, /* remove_corrupt_keys */
        can_share_entry,                /* can_share_entry */
        NULL,                           /* check_limits */
        NULL,                           /* supports_collections */
        NULL,                           /* delay_listing */
        resume_request,                 /* resume_request */
        site_begin_entry,               /* on_rollback */
        site_mirror_write,              /* write_mirrored */
        NULL,                           /* record_lookup */
        NULL,                           /* record_scan */
        site_durable_position,          /* position_at */
        check_session_position,         /* check_position */
        site_finish_entry,              /* finish_entry */
        site_begin_entry,               /* begin_entry */
        site_mark_entry_local,          /* mark_entry_local */
        NULL,                           /* begin_id_removal */
        site_emit_effect,               /* emit_effect */
        site_set_entry_effect_count,    /* complete_header */
        site_on_entry_logged,           /* on_entry_logged */
        site_relog,                     /* relog */
    },
    &merge_ops,      /* merge */
    NULL,            /* slots */
    &site_seal_mode, /* seal */
};
