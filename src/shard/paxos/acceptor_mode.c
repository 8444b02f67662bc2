/* SPDX-License-Identifier: Apache-2.0 */
/* The function table of MODE paxos (shard/mode.h), and those of its functions that belong in no
 * other file. */
#include "shard/paxos/acceptor.h"
#include "shard/replica/corruption.h"
#include "shard/replica/relog.h"
#include "shard/reshard/hooks.h"

struct acceptor_message {
    struct shard *s;
    struct server_id from;
    struct bytes body;
    struct block *block;
    bool has_space;
    bool *is_valid;
};

static void run_acceptor_receive(const void *arg)
{
    const struct acceptor_message *m = arg;

    *m->is_valid = acceptor_receive(m->s, m->from, m->body, m->block, m->has_space);
}

static bool receive(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                    bool has_space, struct wall_time wall)
{
    bool is_valid = true;
    (void)wall;

    (void)corruption_run_or_halt(
        s, run_acceptor_receive,
        &(struct acceptor_message){s, from, body, block, has_space, &is_valid});
    return is_valid;
}

struct acceptor_iteration {
    struct shard *s;
    struct shard_out *out;
};

static void end_acceptor_iteration(const void *arg)
{
    const struct acceptor_iteration *a = arg;

    acceptor_on_iteration(a->s, a->out);
}

static void end_iteration_or_halt(struct shard *s, struct wal *wal, struct shard_out *out)
{
    (void)wal;
    if (!corruption_run_or_halt(s, end_acceptor_iteration, &(struct acceptor_iteration){s, out}))
        out->n_leaderless_msgs = 0;
}

/* Logs an entry that removes pages of deleted collections from a MODE paxos replica.
 * Pages are local to a replica, so the entry is not replicated. */
static bool sweep_dead_pages_locally(struct shard *s, struct wall_time now)
{
    const uint64_t staged_max = store_staged_count(s->store) + EXPIRY_STAGED_PER_ENTRY_MAX;
    struct shard_reply_condition condition;

    if (shard_has_cleanup_backlog(s) || shard_count_dedup_items(s) == 0) return false;
    evaluation_begin_entry(s, now);
    expiry_sweep_dead_pages(s, staged_max);
    if (store_staged_count(s->store) >= staged_max) s->cleanup.index = s->next_entry.index;
    evaluation_end_entry(s, READ_ANY, &condition);
    return condition.wrote;
}

static bool remove_expired(struct shard *s, struct wall_time now)
{
    const bool swept = sweep_dead_pages_locally(s, now);

    return acceptor_remove_expired(s, now) || swept;
}

static struct kv_job *create_digest_job(struct shard *s)
{
    return store_digest_job(s->store, NULL, true);
}

static enum shard_refusal check_can_serve(const struct shard *s)
{
    return UNLIKELY(s->relog != NULL) && relog_is_pending(s) ? SHARD_NOT_READY : SHARD_ACCEPTED;
}

/* A read asks the other replicas only about the keys that it has found, and this replica may lack
 * other keys. The owner of the hash slot has all keys, so the request is run again as a write,
 * which first makes this server the owner. */
static bool delay_listing(struct shard *s)
{
    if (s->acceptor->is_recording_lookups) s->acceptor->needs_owner = true;
    return s->acceptor->is_recording_lookups;
}

/* The members, or the owner of the hash slot, may have changed during the evaluation. */
static bool resume_request(struct shard *s)
{
    const struct acceptor *a = s->acceptor;

    if (!a->has_stamp)
        return a->scanned_first > a->scanned_last || paxos_may_confirm_range_read(a->core);
    return paxos_may_propose(a->core, &a->stamp);
}

static void on_rollback(struct shard *s, struct wall_time now)
{
    (void)now;
    s->acceptor->is_recording_lookups = false;
}

struct limits_call {
    struct shard *s;
    bool *exceeds;
};

static void run_limits_check(const void *arg)
{
    const struct limits_call *c = arg;

    *c->exceeds = acceptor_exceeds_limits(c->s);
}

static enum error_code check_limits(struct shard *s)
{
    bool exceeds = false;

    if (!store_try_read(s->store, run_limits_check, &(struct limits_call){s, &exceeds}))
        acceptor_invalidate_grown_sizes(s->acceptor);
    return exceeds ? ERROR_PAXOS_LARGE : ERROR_NONE;
}

/* Returns the position by which a client identifies a write: the hash slot and its last accepted
 * ballot. `reply_index` comes from the reply condition, and holds the hash slot plus 1. */
static struct shard_position acceptor_position(const struct shard *s, struct log_index reply_index)
{
    const uint32_t slot = (uint32_t)((reply_index.v - 1) % PAXOS_SLOTS);
    const struct ballot ballot = paxos_accepted_ballot(s->acceptor->core, slot);

    return (struct shard_position){.index = {ballot.number * PAXOS_SLOTS + slot},
                                   .term = {ballot.round}};
}

/* A higher ballot for the same hash slot counts too, because its state includes the acknowledged
 * write at `p`. */
static enum shard_position_state position_in_wal(const struct shard *s,
                                                 const struct shard_position *p)
{
    const struct ballot write = {p->term.v, p->index.v / PAXOS_SLOTS};
    const uint32_t slot = (uint32_t)(p->index.v % PAXOS_SLOTS);
    const struct ballot durable = paxos_durable_ballot(s->acceptor->core, slot);

    return ballot_compare(durable, write) >= 0 ? POSITION_REACHED : POSITION_NOT_REACHED;
}

static uint32_t request_slot(const struct shard *s)
{
    return s->acceptor->slot;
}

static uint64_t count_system_items(const struct shard *s)
{
    return s->acceptor->n_slot_records;
}

static bool is_fenced(const struct shard *s)
{
    return paxos_is_fenced(s->acceptor->core);
}

static uint64_t share_ticket(struct shard *s)
{
    if (s->acceptor->ticket != 0) paxos_ticket_share(s->acceptor->core, s->acceptor->ticket);
    return s->acceptor->ticket;
}

static const struct slot_ops slot_ops = {
    request_slot,
    count_system_items,
    is_fenced,
    share_ticket,
    acceptor_check_reply_condition,
    shard_release_reply_condition,
    acceptor_remove_fence,
    acceptor_has_adoption_deletes,
    acceptor_has_fetched_source_items,
};

const struct shard_mode shard_paxos_mode = {
    COLUMN_PAXOS,                  /* column */
    log_mode_mark_needs_repair,    /* mark_needs_repair */
    log_mode_on_entries_loaded,    /* on_entries_loaded */
    remove_expired,                /* remove_expired */
    create_digest_job,             /* create_digest_job */
    source_log_truncation_limit,   /* log_truncation_limit */
    position_in_wal,               /* position_in_wal */
    log_mode_count_acked_replicas, /* count_acked_replicas */
    receive,                       /* receive */
    log_mode_delays_stop,          /* delays_stop: a majority has every acknowledged write. */
    {
        acceptor_free,                 /* free */
        NULL,                          /* on_bootstrap */
        acceptor_on_peer_change,       /* on_peer_change */
        end_iteration_or_halt,         /* on_iteration */
        NULL,                          /* must_send_state */
        NULL,                          /* on_entry_restored */
        NULL,                          /* on_base_restored */
        NULL,                          /* prepare_replay */
        acceptor_replay_entry,         /* replay_entry */
        NULL,                          /* on_log_discarded */
        NULL,                          /* can_freeze_memtable */
        acceptor_save,                 /* save */
        NULL,                          /* prepare_export */
        NULL,                          /* on_digest_done */
        check_can_serve,               /* check_can_serve */
        NULL,                          /* is_behind_request */
        acceptor_run_request,          /* run_request */
        NULL,                          /* remove_corrupt_keys */
        NULL,                          /* can_share_entry */
        check_limits,                  /* check_limits */
        acceptor_supports_collections, /* supports_collections */
        delay_listing,                 /* delay_listing */
        resume_request,                /* resume_request */
        on_rollback,                   /* on_rollback */
        acceptor_write_mirrored,       /* write_mirrored */
        acceptor_record_lookup,        /* record_lookup */
        acceptor_record_scan,          /* record_scan */
        acceptor_position,             /* position_at */
        NULL,                          /* check_position */
        NULL,                          /* finish_entry */
        acceptor_begin_entry,          /* begin_entry */
        NULL,                          /* mark_entry_local */
        acceptor_begin_id_removal,     /* begin_id_removal */
        acceptor_emit_effect,          /* emit_effect */
        NULL,                          /* complete_header */
        acceptor_on_entry_logged,      /* on_entry_logged */
        acceptor_relog,                /* relog */
    },
    NULL,                /* merge */
    &slot_ops,           /* slots */
    &acceptor_seal_mode, /* seal */
};
