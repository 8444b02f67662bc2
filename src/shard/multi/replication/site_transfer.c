/* SPDX-License-Identifier: Apache-2.0 */
/* The receiver of a state transfer in MODE multi, and the entry points of both ends. See
 * site_transfer.h. */
#include "shard/multi/replication/site_transfer.h"

#include "base/mutation.h"
#include "base/rtt.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/source_state.h"
#include "shard/rtt.h"
#include "store/corruption.h"

enum {
    REQUEST_RETRY_MS = 2000,
    REQUEST_RETRY_ROUND_TRIPS = 8,
    /* At the memory limit, the new store's memtable is written to disk at this size. */
    LOW_MEMORY_MEMTABLE_BYTES = 1 << 20,
};

bool site_is_transfer_message(struct bytes body)
{
    return body.len > 0 && body.at[0] >= TRANSFER_MSG_WANT;
}

struct store *site_transfer_open_store(const struct shard *s, uint32_t group_bits, bool *found)
{
    const struct store_config config = {
        .group = {s->config.group.v | group_bits}, .kv = s->config.kv, .mem = s->config.mem};

    return store_open(&config, found);
}

/* ---- sessions ---- */

void site_transfer_put_header(struct buf *out, uint8_t kind, uint64_t transfer_id, uint64_t count)
{
    out->len = 0;
    buf_put_u8(out, kind);
    buf_put_u64(out, transfer_id);
    buf_put_varint(out, count);
}

void site_transfer_send_messages(struct shard *s, struct catch_up *session, struct server_id to,
                                 struct buf *head)
{
    const size_t len = head->len;
    uint64_t space = shard_send_space(s, to);

    for (; catch_up_next_message(session, &space, head); head->len = len)
        site_send(s, to, buf_bytes(head));
}

void site_transfer_step_session(struct shard *s, struct catch_up *session)
{
    const uint64_t units = replica_budget_step_units(s) / TRANSFER_SEND_UNITS;

    replica_budget_spend(s, TRANSFER_SEND_UNITS * catch_up_scan(session, units > 0 ? units : 1));
}

/* ---- receiver ---- */

static void receiver_end(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct causal *cores[] = {t->merged_core, t->local_core, t->sender_core};

    check(t->job == NULL);
    for (uint32_t i = 0; i < 2 && t->session != NULL; i++)
        site_records_free(&t->local_scans[i]);
    catch_up_free(t->session);
    writer_table_free(&t->writers);
    for (uint32_t i = 0; i < 3; i++)
        if (cores[i] != NULL) causal_free(cores[i]);
    if (t->local_checkpoint != NULL) store_free(t->local_checkpoint);
    if (t->merged_store != NULL) store_free(t->merged_store);
    cell_free(&t->local_cell);
    cell_free(&t->sender_cell);
    buf_free(&t->scratch);
    buf_free(&t->value_buf);
    block_unref(t->part);
    mem_free(s->config.mem, t, sizeof *t);
    s->site->receiver = NULL;
}

void site_transfer_free(struct shard *s)
{
    if (s->site->sender != NULL) site_sender_end(s, s->site->sender);
    if (s->site->receiver == NULL) return;
    /* The shard is being freed, so the transfer's pending storage job will never run. */
    s->site->receiver->job = NULL;
    receiver_end(s);
}

void site_transfer_start(struct shard *s, struct server_id from)
{
    struct site_receiver *t;
    bool found;

    /* A corrupt replica starts no transfer, because merging would read the corrupt records and halt
     * the replica. */
    if (s->site->receiver != NULL || shard_is_corrupt(s)) return;
    t = s->site->receiver = mem_alloc_zeroed(s->config.mem, sizeof *t);
    site_mark_unreplicated_deletes(s);
    t->from = from;
    t->transfer_id = prng_next(&s->prng);
    t->received_at = s->now;
    t->local_cell = cell_new(s->config.mem, s->site->is_lww);
    t->sender_cell = cell_new(s->config.mem, s->site->is_lww);
    t->scratch = buf_new(s->config.mem);
    t->value_buf = buf_new(s->config.mem);
    t->writers = writer_table_new(s->config.mem);
    t->merged_store = site_transfer_open_store(s, SHARD_GROUP_TEMPORARY, &found);
    store_set_owner(t->merged_store, s->store);
    t->phase = found ? TRANSFER_DROP_LEFTOVER : TRANSFER_AWAIT_CHECKPOINT;
    s->checkpoint.is_wanted = true;
}

void site_transfer_on_reconnect(struct shard *s, struct server_id peer)
{
    const struct site_receiver *t = s->site->receiver;

    if (s->site->sender != NULL) site_sender_on_reconnect(s->site->sender, peer);
    if (t != NULL && t->session != NULL && t->from.v == peer.v) catch_up_on_reconnect(t->session);
}

/* An incoming state transfer replays the local log from the checkpoint at which it
 * started, so those entries must be kept. */
struct log_index site_log_truncation_limit(const struct shard *s, struct log_index base)
{
    const struct site_receiver *t = s->site->receiver;

    base = source_log_truncation_limit(s, base);
    if (t == NULL || t->phase < TRANSFER_RECEIVE) return base;
    const struct log_index of = store_checkpoint_base(t->phase < TRANSFER_REPLAY_LOG
                                                          ? t->local_checkpoint
                                                          : t->merged_store)
                                    .index;
    return of.v < base.v ? of : base;
}

/* ---- receiving the sender's state ---- */

/* Reads the sender's replication state. Returns false if that state is malformed. */
static bool load_sender_core(struct shard *s, struct site_receiver *t, struct bytes saved)
{
    t->sender_core = site_core_new(s, saved, (struct log_index){UINT64_MAX});
    if (t->sender_core == NULL) return false;
    site_records_add_writers(&t->writers, causal_writers(t->sender_core));
    t->merged_core = causal_new_merged(t->local_core, t->sender_core,
                                       store_checkpoint_base(t->local_checkpoint).index);
    return true;
}

static void request_next_part(struct shard *s, struct site_receiver *t)
{
    site_transfer_put_header(&t->scratch, TRANSFER_MSG_WANT, t->transfer_id, t->n_received);
    buf_put_u8(&t->scratch, t->has_received_all);
    site_send(s, t->from, buf_bytes(&t->scratch));
    t->requested_at = s->now;
}

static struct instant request_retry_at(const struct shard *s, const struct site_receiver *t)
{
    return (struct instant){t->requested_at.ns + rtt_timeout_ns(REQUEST_RETRY_MS * NS_PER_MS,
                                                                REQUEST_RETRY_ROUND_TRIPS,
                                                                shard_peer_rtt_ns(s, t->from))};
}

static void reject_part(struct shard *s, struct site_receiver *t)
{
    s->site->malformed_sender = t->from;
    t->failed = true;
}

/* Merges one step's items of the received part. Requests the next part after the last
 * item. */
static void merge_part(struct shard *s, struct site_receiver *t)
{
    for (const uint64_t end = replica_budget_step_end(s); cursor_remaining(&t->items) > 0;) {
        if (!site_step_has_budget(s, end)) return;
        if (site_merge_record(s, t, &t->items)) continue;
        reject_part(s, t);
        return;
    }
    block_unref(t->part);
    t->part = NULL;
    t->received_at = s->now;
    t->has_received_all = t->is_last;
    if (t->has_received_all) t->phase = TRANSFER_COPY_LOCAL_CELLS;
    request_next_part(s, t);
}

/* Keeps a received part for merge_part(). `block` contains the part, or is NULL. */
static void on_part(struct shard *s, struct server_id from, uint64_t transfer_id, uint64_t before,
                    struct cursor *in, struct block *block)
{
    struct site_receiver *t = s->site->receiver;
    struct bytes saved;
    uint8_t last;

    if (t == NULL || t->phase != TRANSFER_RECEIVE || t->part != NULL || t->failed) return;
    if (t->session != NULL) return;
    if (t->from.v != from.v || t->transfer_id != transfer_id || t->n_received != before) return;
    if (!get_u8(in, &last) ||
        (t->sender_core == NULL && !(get_blob(in, &saved) && load_sender_core(s, t, saved)))) {
        reject_part(s, t);
        return;
    }
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_received += cursor_remaining(in);
    t->is_last = last == 1;
    t->items = *in;
    t->part = block_ref(block);
    if (block != NULL) return;
    struct buf copy = buf_new(s->config.mem);
    /* An empty part also needs a buffer for the cursor to point into. */
    buf_reserve(&copy, cursor_remaining(in) + 1);
    buf_put(&copy, in->at, cursor_remaining(in));
    t->part = block_from_buf(&copy);
    t->items = cursor_of(buf_bytes(&t->part->bytes));
}

static void begin_receiving(struct shard *s, struct site_receiver *t)
{
    const struct cell_format format = {causal_writers(t->local_core), s->site->is_lww};
    struct catch_up_config config = {.peer = t->from,
                                     .seed = t->transfer_id,
                                     .is_initiator = true,
                                     .record_bytes_max = STORED_VALUE_MAX + VALUE_MAX};

    site_records_add_writers(&t->writers, format.writers);
    for (uint32_t i = 0; i < 2; i++) {
        t->local_scans[i] = site_records_new(s->config.mem, t->local_checkpoint, format);
        if (!s->snapshot.wants_full) config.old[i] = site_records_source(&t->local_scans[i]);
    }
    t->session = catch_up_new(s, &config);
}

static bool handle_record(struct shard *s, struct site_receiver *t, struct bytes record)
{
    struct cursor in = cursor_of(record);

    if (t->sender_core == NULL) return load_sender_core(s, t, record);
    return site_merge_record(s, t, &in) && cursor_remaining(&in) == 0;
}

/* Merges one step's records of the session, or lets the session produce more. */
static void merge_records(struct shard *s, struct site_receiver *t)
{
    struct bytes record;

    if (!catch_up_has_record(t->session)) {
        site_transfer_step_session(s, t->session);
        return;
    }
    for (const uint64_t end = replica_budget_step_end(s);
         !t->failed && site_step_has_budget(s, end) && catch_up_take_record(t->session, &record);)
        if (!handle_record(s, t, record)) reject_part(s, t);
}

/* Sends the messages of the receiver's session, or ends the phase TRANSFER_RECEIVE. */
static void drive_receiver_session(struct shard *s, struct site_receiver *t)
{
    const enum catch_up_state state = catch_up_state(t->session);

    if (state == CATCH_UP_RUNNING) {
        const bool lists = !catch_up_has_contact(t->session);
        site_transfer_put_header(&t->scratch, TRANSFER_MSG_SUMMARIES, t->transfer_id,
                                 lists ? 1 + t->writers.n : 0);
        for (uint32_t i = 0; lists && i < t->writers.n; i++)
            buf_put_u64(&t->scratch, t->writers.at[i]);
        site_transfer_send_messages(s, t->session, t->from, &t->scratch);
        return;
    }
    if (state == CATCH_UP_COMPLETE && t->sender_core != NULL)
        t->phase = TRANSFER_COPY_LOCAL_CELLS;
    else
        t->failed = true;
    if (t->failed && state != CATCH_UP_TIMED_OUT) catch_up_report_result(t->session, false);
    t->has_received_all = true;
    request_next_part(s, t);
}

/* Handles TRANSFER_MSG_EDITS. Returns false if the message is malformed. */
static bool on_edits(struct shard *s, struct server_id from, uint64_t transfer_id,
                     const struct cursor *in)
{
    struct site_receiver *t = s->site->receiver;

    if (t == NULL || t->phase != TRANSFER_RECEIVE || t->session == NULL) return true;
    if (t->from.v != from.v || t->transfer_id != transfer_id) return true;
    return catch_up_receive(t->session, (struct bytes){in->at, cursor_remaining(in)});
}

bool site_transfer_receive(struct shard *s, struct server_id from, struct bytes body,
                           struct block *block)
{
    struct cursor in = cursor_of(body);
    uint64_t transfer_id, items;
    uint8_t kind, is_done;

    if (!get_u8(&in, &kind) || !get_u64(&in, &transfer_id) || !get_varint(&in, &items))
        return false;
    if (kind == TRANSFER_MSG_WANT) {
        if (!get_u8(&in, &is_done) || is_done > 1 || cursor_remaining(&in) > 0) return false;
        site_sender_on_part_request(s, from, transfer_id, items, is_done);
        return true;
    }
    if (kind == TRANSFER_MSG_SUMMARIES)
        return site_sender_on_summaries(s, from, transfer_id, items, &in);
    if (kind == TRANSFER_MSG_EDITS) return items == 0 && on_edits(s, from, transfer_id, &in);
    if (kind != TRANSFER_MSG_PART) return false;
    on_part(s, from, transfer_id, items, &in, block);
    return true;
}

/* ---- the receiver's steps ---- */

static struct store_base merged_store_base(struct shard *s, struct site_receiver *t)
{
    struct raft_config config;
    const bool known = raft_config_at(s->raft, t->applied, &config);

    check(known);
    t->scratch.len = 0;
    raft_config_encode(&t->scratch, &config);
    site_encode_saved_state(s, t->merged_core, &t->scratch);
    return (struct store_base){t->applied, t->applied_term, buf_bytes(&t->scratch)};
}

static void submit_transfer_job(struct shard *s, struct site_receiver *t, struct kv_job *job,
                                struct shard_out *out)
{
    if (job == NULL) return;
    t->job = job;
    s->storage.job = job;
    s->storage.job_kind = SHARD_JOB_STATE_TRANSFER;
    out->job = job;
}

/* Returns whether the transfer must wait until the new store's memtable is written to
 * disk, because the server has reached its memory limit. */
static bool must_flush_merged_store(const struct shard *s, const struct site_receiver *t)
{
    return !mem_has_space(s->config.mem, 0) && t->replayed_bytes == 0 &&
           store_memtable_bytes(t->merged_store) >= LOW_MEMORY_MEMTABLE_BYTES;
}

/* Writes the memtable of the new store, which collects both replicas' merged data, to
 * disk. Does so only if the memtable is large, unless `all` is true.
 *
 * A store treats an item as written to disk once the checkpoint's log index reaches the
 * item's log index. All merged items have the same index, t->applied. So until merging
 * ends, the checkpoint uses t->applied - 1; otherwise items that are merged later would
 * count as written. Nothing is merged while the job runs, because the end of the job
 * empties the memtable. */
static void checkpoint_merged_store(struct shard *s, struct site_receiver *t, bool all,
                                    struct shard_out *out)
{
    if (s->storage.job != NULL || out->job != NULL || t->replayed_bytes > 0) return;
    if (!all && store_memtable_bytes(t->merged_store) < s->config.memtable_bytes_max &&
        !must_flush_merged_store(s, t))
        return;
    struct store_base base = merged_store_base(s, t);
    if (t->phase < TRANSFER_WRITE_MERGED) base.index.v--;
    submit_transfer_job(s, t, store_checkpoint_job(t->merged_store, &base), out);
}

static void open_local_checkpoint(struct shard *s, struct site_receiver *t)
{
    struct term term;
    bool found;

    /* Wait for a complete checkpoint, which contains every write acknowledged before the
     * transfer began. */
    if (s->checkpoint.is_wanted || s->storage.job != NULL ||
        store_partial_checkpoint_index(s->store, &term).v != 0)
        return;
    t->local_checkpoint = site_transfer_open_store(s, 0, &found);
    check(found);
    store_set_owner(t->local_checkpoint, s->store);
    const struct store_base base = store_checkpoint_base(t->local_checkpoint);
    t->local_core = site_core_new(s, site_saved_core_state(base.extra), base.index);
    t->applied = base.index;
    t->applied_term = base.term;
    t->phase = TRANSFER_RECEIVE;
    if (catch_up_is_supported(s))
        begin_receiving(s, t);
    else
        request_next_part(s, t);
}

/* Replays this replica's log entries after its checkpoint into the merged store. Entries that the
 * sender's state already contains are skipped. */
static void replay_log_into_merged_store(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;

    /* Invalidate the cache of the last key lookup. That key was found in the store that
     * serves clients, which is swapped out below. */
    s->site->has_found = false;
    s->store = t->merged_store;
    s->site->causal = t->merged_core;
    for (const uint64_t end = replica_budget_step_end(s);
         site_step_has_budget(s, end) && t->applied.v < s->applied.v;) {
        struct raft_entry e;
        if (!site_get_log_entry(s, (struct log_index){t->applied.v + 1}, &e)) {
            t->needs_wal_read = true;
            break;
        }
        replica_budget_spend(s, 1);
        if (e.kind == RAFT_COMMAND && !IS_MUTANT(s->config.mutant, site_unreplayed))
            replica_budget_spend(s, site_replay_for_transfer(s, &e, &t->replayed_bytes,
                                                             end - s->config.budget->total_units));
        if (t->replayed_bytes > 0) break;
        t->applied = e.index;
        t->applied_term = e.term;
    }
    t->caught_up = t->applied.v == s->applied.v;
    causal_on_durable(t->merged_core, t->applied);
    s->store = store;
    s->site->causal = causal;
}

/* Brings the new store that a state transfer has built up to date on disk, and then makes
 * it the store that serves clients. The new store's checkpoint must cover this replica's
 * whole log, or a restart would replay old entries into a state that has seen newer
 * writes. Most of the work happens while the shard serves; requests pause only for the
 * last entries. */
static void prepare_store_switch(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const bool is_close = t->caught_up || t->applied.v == s->applied.v;

    if (site_has_partial_entry(s)) return;
    if (is_close && !t->is_ready_to_switch) {
        t->is_ready_to_switch = true;
        t->caught_up = false;
        if (store_checkpoint_base(t->merged_store).index.v < t->applied.v) {
            checkpoint_merged_store(s, t, true, out);
            return;
        }
    }
    if (is_close) s->site->is_switching_store = true;
    /* The new store must replay the log to its very end. Even entries without changes
     * must be replayed, because they advance the version vector. */
    if (t->applied.v < raft_last_index(s->raft).v) {
        checkpoint_merged_store(s, t, false, out);
    } else if (store_checkpoint_base(t->merged_store).index.v < t->applied.v) {
        checkpoint_merged_store(s, t, true, out);
    } else {
        t->phase = TRANSFER_SWITCH_STORE;
        submit_transfer_job(s, t, store_replace_job(t->merged_store, s->store), out);
    }
}

static bool receiver_can_work(const struct shard *s, const struct site_receiver *t)
{
    /* The new store must not change while one of its storage jobs runs. */
    if (t == NULL || t->job != NULL || t->failed || must_flush_merged_store(s, t)) return false;
    if (t->phase == TRANSFER_REPLAY_LOG) return !t->needs_wal_read && t->applied.v < s->applied.v;
    if (t->phase == TRANSFER_RECEIVE && t->session != NULL)
        return catch_up_has_record(t->session) || catch_up_can_scan(t->session);
    return t->part != NULL || t->phase == TRANSFER_COPY_LOCAL_CELLS ||
           t->phase == TRANSFER_COPY_SYSTEM_ITEMS;
}

bool site_transfer_can_work(const struct shard *s)
{
    const struct site *site = s->site;

    return !site_has_partial_entry(s) &&
           (site_sender_can_work(site->sender) || receiver_can_work(s, site->receiver));
}

void site_transfer_step(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (site_sender_can_work(g))
        site_sender_step(s, g);
    else if (t->phase == TRANSFER_RECEIVE && t->session != NULL)
        merge_records(s, t);
    else if (t->phase == TRANSFER_RECEIVE)
        merge_part(s, t);
    else if (t->phase == TRANSFER_COPY_LOCAL_CELLS)
        site_merge_local_cells(s, t);
    else if (t->phase == TRANSFER_COPY_SYSTEM_ITEMS)
        site_merge_system_items(s, t);
    else
        replay_log_into_merged_store(s, t);
}

/* Starts the storage job or the read from the WAL that the transfer needs next. */
static void start_transfer_io(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const struct log_index next = {t->applied.v + 1};
    struct raft_entry entry;

    switch (t->phase) {
    case TRANSFER_DROP_LEFTOVER:
        if (s->storage.job == NULL && out->job == NULL)
            submit_transfer_job(s, t, store_drop_job(t->merged_store), out);
        return;
    case TRANSFER_AWAIT_CHECKPOINT: open_local_checkpoint(s, t); return;
    case TRANSFER_RECEIVE:
    case TRANSFER_COPY_LOCAL_CELLS:
    case TRANSFER_COPY_SYSTEM_ITEMS: checkpoint_merged_store(s, t, false, out); return;
    case TRANSFER_WRITE_MERGED: checkpoint_merged_store(s, t, true, out); return;
    case TRANSFER_REPLAY_LOG:
        t->needs_wal_read = t->needs_wal_read && !site_get_log_entry(s, next, &entry);
        if (t->needs_wal_read) site_request_wal_read(s, next, out);
        if (s->storage.job == NULL && out->job == NULL) prepare_store_switch(s, t, out);
        return;
    case TRANSFER_SWITCH_STORE: return;
    }
}

/* Makes a resharding that this replica sends read the feed again. The resharding otherwise relies
 * on the log index, which a transfer does not advance, and would end without the transferred
 * writes. The feed reports that these writes are not in the log, and the resharding restarts. */
static void outdate_resharding_copy(struct shard *s)
{
    struct reshard_source *source = s->reshard.source;

    if (source != NULL) source->current_index.v = 0;
}

/* Ends a state transfer by switching the shard's in-memory state to the new, merged
 * store. On disk, the storage engine has already replaced the old store. */
static void switch_to_merged_store(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;
    struct causal_peer_status other;

    s->store = t->merged_store;
    s->site->causal = t->merged_core;
    t->merged_store = store;
    t->merged_core = causal;
    s->site->is_switching_store = false;
    s->untracked_term.v = 0; /* The new store may have a write record (mirror.h). */
    if (s->config.counts != NULL) s->config.counts->snapshots_installed++;
    if (t->session != NULL) catch_up_report_result(t->session, true);
    site_report_collection_change(s, &(struct effect){.kind = EFFECT_FLUSH});
    outdate_resharding_copy(s);
    causal_finish_recovery(s->site->causal, s->now);
    shard_set_sites(s, s->site->ids_version, s->site->ids, s->site->n_ids);
    for (uint32_t i = 0; causal_get_peer_status(causal, i, s->now, &other); i++)
        if (other.is_connected) causal_on_peer_connected(s->site->causal, other.id, s->now);
    receiver_end(s);
    closed_prefix_rebuild(s);
}

void site_transfer_on_job_done(struct shard *s, int error)
{
    struct site_receiver *t = s->site->receiver;
    const enum site_transfer_phase at = t->phase;

    store_job_done(t->merged_store, t->job, error);
    t->job = NULL;
    /* If the storage job failed, the disk is probably full. The state transfer is aborted
     * and starts over later. */
    if (error != 0) {
        s->site->is_switching_store = false;
        receiver_end(s);
        return;
    }
    if (at == TRANSFER_DROP_LEFTOVER) t->phase = TRANSFER_AWAIT_CHECKPOINT;
    if (at == TRANSFER_WRITE_MERGED) t->phase = TRANSFER_REPLAY_LOG;
    if (at == TRANSFER_SWITCH_STORE) switch_to_merged_store(s, t);
}

void site_transfer_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (g != NULL) site_sender_on_iteration(s, g);
    if (t == NULL) return;
    if (t->phase == TRANSFER_RECEIVE && t->session != NULL) {
        if (!t->failed) drive_receiver_session(s, t);
    } else if (t->phase == TRANSFER_RECEIVE) {
        if (t->part != NULL) t->received_at = s->now;
        if (s->now.ns > t->received_at.ns + catch_up_timeout_ns(s, t->from)) t->failed = true;
        if (s->now.ns >= request_retry_at(s, t).ns) request_next_part(s, t);
    }
    if (t->job != NULL) return;
    if (!t->failed) {
        start_transfer_io(s, t, out);
        return;
    }
    causal_on_transfer_failed(s->site->causal, t->from);
    receiver_end(s);
}

/* Returns whether the incoming state transfer waits for an event that will wake the shard
 * anyway, such as the end of a storage job, so that no timer is needed. */
static bool receiver_awaits_event(const struct shard *s, const struct site_receiver *t)
{
    if (t->job != NULL || s->storage.job != NULL || t->needs_wal_read) return true;
    /* The next checkpoint is waiting for a WAL sync. */
    if (s->site->memtable_is_paused) return true;
    if (s->storage.retry_at.ns > s->now.ns) return true;
    /* site_transfer_step() will run anyway, and shard_end_iteration() runs after it. */
    if (site_has_partial_entry(s) || receiver_can_work(s, t)) return true;
    return t->phase == TRANSFER_REPLAY_LOG && t->applied.v == s->applied.v;
}

static struct instant receiver_wake_at(const struct shard *s, const struct site_receiver *t)
{
    if (t == NULL) return (struct instant){0};
    if (t->failed) return t->job != NULL ? (struct instant){0} : s->now;
    if (t->phase == TRANSFER_RECEIVE)
        return t->session != NULL ? catch_up_wake_time(t->session) : request_retry_at(s, t);
    return receiver_awaits_event(s, t) ? (struct instant){0} : s->now;
}

struct instant site_transfer_wake_at(const struct shard *s)
{
    const struct site_sender *g = s->site->sender;
    const struct instant at = receiver_wake_at(s, s->site->receiver);

    if (g == NULL) return at;
    const struct instant sends = site_sender_wake_at(g);
    return sends.ns == 0 || (at.ns != 0 && at.ns < sends.ns) ? at : sends;
}
