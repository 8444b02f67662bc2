/* SPDX-License-Identifier: Apache-2.0 */
/* The receiver of a state transfer in MODE multi, and the entry points of both ends. See
 * site_state.h. */
#include "shard/multi/site_state.h"

#include "base/rtt.h"
#include "shard/corruption.h"
#include "shard/rtt.h"
#include "store/corruption.h"

enum {
    ASK_AGAIN_MS = 2000,
    ASK_AGAIN_ROUND_TRIPS = 8,
    /* At the memory limit, the new store's memtable is written to disk at this size. */
    TIGHT_TABLE_BYTES = 1 << 20,
};

bool site_is_state(struct bytes body)
{
    return body.len > 0 && body.at[0] >= STATE_WANT;
}

struct store *site_state_open_store(const struct shard *s, uint32_t bits, bool *found)
{
    const struct store_config config = {
        .group = {s->config.group.v | bits}, .kv = s->config.kv, .mem = s->config.mem};

    return store_open(&config, found);
}

/* ---- sessions ---- */

void site_state_put_head(struct buf *out, uint8_t kind, uint64_t number, uint64_t count)
{
    out->len = 0;
    buf_put_u8(out, kind);
    buf_put_u64(out, number);
    buf_put_varint(out, count);
}

void site_state_send_session(struct shard *s, struct catch_up *session, struct server_id to,
                             struct buf *head)
{
    const size_t len = head->len;
    uint64_t space = shard_send_space(s, to);

    for (; catch_up_next_message(session, &space, head); head->len = len)
        site_send(s, to, buf_bytes(head));
}

void site_state_step_session(struct shard *s, struct catch_up *session)
{
    const uint64_t units = site_budget_step(s) / SEND_UNITS;

    site_budget_spend(s, SEND_UNITS * catch_up_work(session, units > 0 ? units : 1));
}

/* ---- receiver ---- */

static void receiver_end(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct causal *cores[] = {t->joined, t->ours, t->theirs};

    check(t->job == NULL);
    for (uint32_t i = 0; i < 2 && t->session != NULL; i++)
        site_records_free(&t->old[i]);
    catch_up_free(t->session);
    writer_table_free(&t->writers);
    for (uint32_t i = 0; i < 3; i++)
        if (cores[i] != NULL) causal_free(cores[i]);
    if (t->own != NULL) store_free(t->own);
    if (t->next != NULL) store_free(t->next);
    cell_free(&t->mine);
    cell_free(&t->other);
    buf_free(&t->room);
    buf_free(&t->whole);
    block_unref(t->part);
    mem_free(s->config.mem, t, sizeof *t);
    s->site->receiver = NULL;
}

void site_state_free(struct shard *s)
{
    if (s->site->sender != NULL) site_sender_end(s, s->site->sender);
    if (s->site->receiver == NULL) return;
    /* The shard is being freed, so the transfer's pending storage job will never run. */
    s->site->receiver->job = NULL;
    receiver_end(s);
}

void site_state_want(struct shard *s, struct server_id from)
{
    struct site_receiver *t;
    bool found;

    /* The merge would meet the corrupt records, and that would halt the replica. */
    if (s->site->receiver != NULL || shard_is_corrupt(s)) return;
    t = s->site->receiver = mem_alloc_zeroed(s->config.mem, sizeof *t);
    site_note_lacked_deletes(s);
    t->from = from;
    t->number = prng_next(&s->prng);
    t->heard = s->now;
    t->mine = cell_new(s->config.mem, s->site->lww);
    t->other = cell_new(s->config.mem, s->site->lww);
    t->room = buf_new(s->config.mem);
    t->whole = buf_new(s->config.mem);
    t->writers = writer_table_new(s->config.mem);
    t->next = site_state_open_store(s, SHARD_GROUP_NEXT, &found);
    store_set_owner(t->next, s->store);
    t->step = found ? STATE_CLEARS : STATE_MARKS;
    s->want_checkpoint = true;
}

/* An incoming state transfer replays the local log from the checkpoint at which it
 * started, so those entries must be kept. */
struct log_index site_log_floor(const struct shard *s, struct log_index base)
{
    const struct site_receiver *t = s->site->receiver;

    if (t == NULL || t->step < STATE_TAKES) return base;
    const struct log_index of =
        store_checkpoint_base(t->step < STATE_REPLAYS ? t->own : t->next).index;
    return of.v < base.v ? of : base;
}

/* ---- receiving the sender's state ---- */

/* Reads the sender's replication state. Returns false if that state is malformed. */
static bool take_saved(struct shard *s, struct site_receiver *t, struct bytes saved)
{
    t->theirs = site_core(s, saved, (struct log_index){UINT64_MAX});
    if (t->theirs == NULL) return false;
    site_records_add_writers(&t->writers, causal_writers(t->theirs));
    t->joined = causal_joined(t->ours, t->theirs, store_checkpoint_base(t->own).index);
    return true;
}

static void ask(struct shard *s, struct site_receiver *t)
{
    site_state_put_head(&t->room, STATE_WANT, t->number, t->taken);
    buf_put_u8(&t->room, t->ended);
    site_send(s, t->from, buf_bytes(&t->room));
    t->asked = s->now;
}

static struct instant ask_again_at(const struct shard *s, const struct site_receiver *t)
{
    return (struct instant){t->asked.ns + rtt_timeout_ns(ASK_AGAIN_MS * NS_PER_MS,
                                                         ASK_AGAIN_ROUND_TRIPS,
                                                         shard_peer_rtt_ns(s, t->from))};
}

static void reject_part(struct shard *s, struct site_receiver *t)
{
    s->site->malformed = t->from;
    t->failed = true;
}

/* Merges one step's items of the received part. Requests the next part after the last
 * item. */
static void merge_part(struct shard *s, struct site_receiver *t)
{
    for (const uint64_t end = site_step_end(s); cursor_remaining(&t->items) > 0;) {
        if (!site_is_in_step(s, end)) return;
        if (site_merge_record(s, t, &t->items)) continue;
        reject_part(s, t);
        return;
    }
    block_unref(t->part);
    t->part = NULL;
    t->heard = s->now;
    t->ended = t->is_last;
    if (t->ended) t->step = STATE_ADDS;
    ask(s, t);
}

/* Keeps a received part for merge_part(). `block` contains the part, or is NULL. */
static void on_part(struct shard *s, struct server_id from, uint64_t number, uint64_t before,
                    struct cursor *in, struct block *block)
{
    struct site_receiver *t = s->site->receiver;
    struct bytes saved;
    uint8_t last;

    if (t == NULL || t->step != STATE_TAKES || t->part != NULL || t->failed) return;
    if (t->session != NULL) return;
    if (t->from.v != from.v || t->number != number || t->taken != before) return;
    if (!get_u8(in, &last) ||
        (t->theirs == NULL && !(get_blob(in, &saved) && take_saved(s, t, saved)))) {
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
    const struct cell_format format = {causal_writers(t->ours), s->site->lww};
    struct catch_up_config config = {.peer = t->from,
                                     .seed = t->number,
                                     .is_initiator = true,
                                     .record_bytes_max = 2 * VALUE_MAX};

    site_records_add_writers(&t->writers, format.writers);
    for (uint32_t i = 0; i < 2; i++) {
        t->old[i] = site_records_new(s->config.mem, t->own, format);
        if (!s->wants_full_snapshot) config.old[i] = site_records_source(&t->old[i]);
    }
    t->session = catch_up_new(s, &config);
}

static bool take_record(struct shard *s, struct site_receiver *t, struct bytes record)
{
    struct cursor in = cursor_of(record);

    if (t->theirs == NULL) return take_saved(s, t, record);
    return site_merge_record(s, t, &in) && cursor_remaining(&in) == 0;
}

/* Merges one step's records of the session, or lets the session produce more. */
static void merge_records(struct shard *s, struct site_receiver *t)
{
    struct bytes record;

    if (!catch_up_has_record(t->session)) {
        site_state_step_session(s, t->session);
        return;
    }
    for (const uint64_t end = site_step_end(s);
         !t->failed && site_is_in_step(s, end) && catch_up_take_record(t->session, &record);)
        if (!take_record(s, t, record)) reject_part(s, t);
}

/* Sends the messages of the receiver's session, or ends the step STATE_TAKES. */
static void receive_on_iteration(struct shard *s, struct site_receiver *t)
{
    const enum catch_up_state state = catch_up_state(t->session);

    if (state == CATCH_UP_RUNNING) {
        const bool lists = !catch_up_has_heard(t->session);
        site_state_put_head(&t->room, STATE_SUMMARIES, t->number, lists ? 1 + t->writers.n : 0);
        for (uint32_t i = 0; lists && i < t->writers.n; i++)
            buf_put_u64(&t->room, t->writers.at[i]);
        site_state_send_session(s, t->session, t->from, &t->room);
        return;
    }
    if (state == CATCH_UP_COMPLETE && t->theirs != NULL)
        t->step = STATE_ADDS;
    else
        t->failed = true;
    if (t->failed && state != CATCH_UP_TIMED_OUT) catch_up_report(t->session, false);
    t->ended = true;
    ask(s, t);
}

/* Handles STATE_EDITS. Returns false if the message is malformed. */
static bool on_edits(struct shard *s, struct server_id from, uint64_t number,
                     const struct cursor *in)
{
    struct site_receiver *t = s->site->receiver;

    if (t == NULL || t->step != STATE_TAKES || t->session == NULL) return true;
    if (t->from.v != from.v || t->number != number) return true;
    return catch_up_receive(t->session, (struct bytes){in->at, cursor_remaining(in)});
}

bool site_state_receive(struct shard *s, struct server_id from, struct bytes body,
                        struct block *block)
{
    struct cursor in = cursor_of(body);
    uint64_t number, items;
    uint8_t kind, all;

    if (!get_u8(&in, &kind) || !get_u64(&in, &number) || !get_varint(&in, &items)) return false;
    if (kind == STATE_WANT) {
        if (!get_u8(&in, &all) || all > 1 || cursor_remaining(&in) > 0) return false;
        site_sender_on_want(s, from, number, items, all);
        return true;
    }
    if (kind == STATE_SUMMARIES) return site_sender_on_summaries(s, from, number, items, &in);
    if (kind == STATE_EDITS) return items == 0 && on_edits(s, from, number, &in);
    if (kind != STATE_PART) return false;
    on_part(s, from, number, items, &in, block);
    return true;
}

/* ---- the receiver's steps ---- */

static struct store_base base_of(struct shard *s, struct site_receiver *t)
{
    struct raft_config config;
    const bool known = raft_config_at(s->raft, t->applied, &config);

    check(known);
    t->room.len = 0;
    raft_config_encode(&t->room, &config);
    site_put_saved(s, t->joined, &t->room);
    return (struct store_base){t->applied, t->applied_term, buf_bytes(&t->room)};
}

static void give_job(struct shard *s, struct site_receiver *t, struct kv_job *job,
                     struct shard_out *out)
{
    if (job == NULL) return;
    t->job = job;
    s->job = job;
    s->job_kind = SHARD_JOB_STATE;
    out->job = job;
}

/* Returns whether the transfer must wait until the new store's memtable is written to
 * disk, because the server has reached its memory limit. */
static bool lacks_memory(const struct shard *s, const struct site_receiver *t)
{
    return !mem_has_space(s->config.mem, 0) && t->replayed == 0 &&
           store_memtable_bytes(t->next) >= TIGHT_TABLE_BYTES;
}

/* Writes the memtable of the new store, which collects both replicas' merged data, to
 * disk. Does so only if the memtable is large, unless `all` is true.
 *
 * A store treats an item as written to disk once the checkpoint's log index reaches the
 * item's log index. All merged items have the same index, t->applied. So until merging
 * ends, the checkpoint uses t->applied - 1; otherwise items that are merged later would
 * count as written. Nothing is merged while the job runs, because the end of the job
 * empties the memtable. */
static void checkpoint_next_store(struct shard *s, struct site_receiver *t, bool all,
                                  struct shard_out *out)
{
    if (s->job != NULL || out->job != NULL || t->replayed > 0) return;
    if (!all && store_memtable_bytes(t->next) < s->config.table_bytes_max && !lacks_memory(s, t))
        return;
    struct store_base base = base_of(s, t);
    if (t->step < STATE_KEEPS) base.index.v--;
    give_job(s, t, store_checkpoint_job(t->next, &base), out);
}

static void mark(struct shard *s, struct site_receiver *t)
{
    struct term term;
    bool found;

    /* Wait for a complete checkpoint, which contains every write acknowledged before the
     * transfer began. */
    if (s->want_checkpoint || s->job != NULL ||
        store_partial_checkpoint_index(s->store, &term).v != 0)
        return;
    t->own = site_state_open_store(s, 0, &found);
    check(found);
    store_set_owner(t->own, s->store);
    const struct store_base base = store_checkpoint_base(t->own);
    t->ours = site_core(s, site_saved(base.extra), base.index);
    t->applied = base.index;
    t->applied_term = base.term;
    t->step = STATE_TAKES;
    if (catch_up_is_supported(s))
        begin_receiving(s, t);
    else
        ask(s, t);
}

/* Replays this replica's log entries after its checkpoint into the new store that the
 * state transfer builds. Entries that the sender's state already contains are skipped. */
static void replay(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;

    /* Invalidate the cache of the last key lookup. That key was found in the store that
     * serves clients, which is swapped out below. */
    s->site->has_found = false;
    s->store = t->next;
    s->site->causal = t->joined;
    for (const uint64_t end = site_step_end(s);
         site_is_in_step(s, end) && t->applied.v < s->applied.v;) {
        struct raft_entry e;
        if (!site_entry(s, (struct log_index){t->applied.v + 1}, &e)) {
            t->loads = true;
            break;
        }
        site_budget_spend(s, 1);
        if (e.kind == RAFT_COMMAND && !s->config.bugs.unreplayed)
            site_budget_spend(
                s, site_replay_joined(s, &e, &t->replayed, end - s->config.budget->work));
        if (t->replayed > 0) break;
        t->applied = e.index;
        t->applied_term = e.term;
    }
    t->caught_up = t->applied.v == s->applied.v;
    causal_durable(t->joined, t->applied);
    s->store = store;
    s->site->causal = causal;
}

/* Brings the new store that a state transfer has built up to date on disk, and then makes
 * it the store that serves clients. The new store's checkpoint must cover this replica's
 * whole log, or a restart would replay old entries into a state that has seen newer
 * writes. Most of the work happens while the shard serves; requests pause only for the
 * last entries. */
static void approach(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const bool is_close = t->caught_up || t->applied.v == s->applied.v;

    if (site_is_applying(s)) return;
    if (is_close && !t->near) {
        t->near = true;
        t->caught_up = false;
        if (store_checkpoint_base(t->next).index.v < t->applied.v) {
            checkpoint_next_store(s, t, true, out);
            return;
        }
    }
    if (is_close) s->site->switches = true;
    /* The new store must replay the log to its very end. Even entries without changes
     * must be replayed, because they advance the version vector. */
    if (t->applied.v < raft_last(s->raft).v) {
        checkpoint_next_store(s, t, false, out);
    } else if (store_checkpoint_base(t->next).index.v < t->applied.v) {
        checkpoint_next_store(s, t, true, out);
    } else {
        t->step = STATE_SWITCHES;
        give_job(s, t, store_replace_job(t->next, s->store), out);
    }
}

static bool receiver_can_work(const struct shard *s, const struct site_receiver *t)
{
    /* The new store must not change while one of its storage jobs runs. */
    if (t == NULL || t->job != NULL || t->failed || lacks_memory(s, t)) return false;
    if (t->step == STATE_REPLAYS) return !t->loads && t->applied.v < s->applied.v;
    if (t->step == STATE_TAKES && t->session != NULL)
        return catch_up_has_record(t->session) || catch_up_can_work(t->session);
    return t->part != NULL || t->step == STATE_ADDS || t->step == STATE_ADDS_SYSTEM;
}

bool site_state_can_work(const struct shard *s)
{
    const struct site *site = s->site;

    return !site_is_applying(s) &&
           (site_sender_can_work(site->sender) || receiver_can_work(s, site->receiver));
}

void site_state_step(struct shard *s)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (site_sender_can_work(g))
        site_sender_step(s, g);
    else if (t->step == STATE_TAKES && t->session != NULL)
        merge_records(s, t);
    else if (t->step == STATE_TAKES)
        merge_part(s, t);
    else if (t->step == STATE_ADDS)
        site_merge_own_cells(s, t);
    else if (t->step == STATE_ADDS_SYSTEM)
        site_merge_system_items(s, t);
    else
        replay(s, t);
}

/* Starts the storage job or the read from the WAL that the transfer needs next. */
static void start_io(struct shard *s, struct site_receiver *t, struct shard_out *out)
{
    const struct log_index next = {t->applied.v + 1};
    struct raft_entry entry;

    switch (t->step) {
    case STATE_CLEARS:
        if (s->job == NULL && out->job == NULL) give_job(s, t, store_drop_job(t->next), out);
        return;
    case STATE_MARKS: mark(s, t); return;
    case STATE_TAKES:
    case STATE_ADDS:
    case STATE_ADDS_SYSTEM: checkpoint_next_store(s, t, false, out); return;
    case STATE_KEEPS: checkpoint_next_store(s, t, true, out); return;
    case STATE_REPLAYS:
        t->loads = t->loads && !site_entry(s, next, &entry);
        if (t->loads) site_load_log(s, next, out);
        if (s->job == NULL && out->job == NULL) approach(s, t, out);
        return;
    case STATE_SWITCHES: return;
    }
}

/* Ends a state transfer by switching the shard's in-memory state to the new, merged
 * store. On disk, the storage engine has already replaced the old store. */
static void take_over(struct shard *s, struct site_receiver *t)
{
    struct store *const store = s->store;
    struct causal *const causal = s->site->causal;
    struct causal_site other;

    s->store = t->next;
    s->site->causal = t->joined;
    t->next = store;
    t->joined = causal;
    s->site->switches = false;
    if (s->config.counts != NULL) s->config.counts->snapshots_installed++;
    if (t->session != NULL) catch_up_report(t->session, true);
    if (notifications_is_tracked(s)) s->config.notifications->all_changed = true;
    causal_begin(s->site->causal, s->now);
    shard_sites(s, s->site->list, s->site->ids, s->site->n_ids);
    for (uint32_t i = 0; causal_site(causal, i, s->now, &other); i++)
        if (other.up) causal_peer_up(s->site->causal, other.id, s->now);
    receiver_end(s);
    close_rebuild(s);
}

void site_state_job_done(struct shard *s, int error)
{
    struct site_receiver *t = s->site->receiver;
    const enum state_step at = t->step;

    store_job_done(t->next, t->job, error);
    t->job = NULL;
    /* If the storage job failed, the disk is probably full. The state transfer is aborted
     * and starts over later. */
    if (error != 0) {
        s->site->switches = false;
        receiver_end(s);
        return;
    }
    if (at == STATE_CLEARS) t->step = STATE_MARKS;
    if (at == STATE_KEEPS) t->step = STATE_REPLAYS;
    if (at == STATE_SWITCHES) take_over(s, t);
}

void site_state_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_receiver *t = s->site->receiver;
    struct site_sender *g = s->site->sender;

    if (g != NULL) site_sender_on_iteration(s, g);
    if (t == NULL) return;
    if (t->step == STATE_TAKES && t->session != NULL) {
        if (!t->failed) receive_on_iteration(s, t);
    } else if (t->step == STATE_TAKES) {
        if (t->part != NULL) t->heard = s->now;
        if (s->now.ns > t->heard.ns + catch_up_patience_ns(s, t->from)) t->failed = true;
        if (s->now.ns >= ask_again_at(s, t).ns) ask(s, t);
    }
    if (t->job != NULL) return;
    if (!t->failed) {
        start_io(s, t, out);
        return;
    }
    causal_transfer_failed(s->site->causal, t->from);
    receiver_end(s);
}

/* Returns whether the incoming state transfer waits for an event that will wake the shard
 * anyway, such as the end of a storage job, so that no timer is needed. */
static bool waits(const struct shard *s, const struct site_receiver *t)
{
    if (t->job != NULL || s->job != NULL || t->loads) return true;
    /* The next checkpoint is waiting for a WAL sync. */
    if (s->site->store_waits) return true;
    if (s->retry_at.ns > s->now.ns) return true;
    /* site_state_step() is due, and the shard's iteration follows that step. */
    if (site_is_applying(s) || receiver_can_work(s, t)) return true;
    return t->step == STATE_REPLAYS && t->applied.v == s->applied.v;
}

static struct instant receiver_wake(const struct shard *s, const struct site_receiver *t)
{
    if (t == NULL) return (struct instant){0};
    if (t->failed) return t->job != NULL ? (struct instant){0} : s->now;
    if (t->step == STATE_TAKES)
        return t->session != NULL ? catch_up_wake(t->session) : ask_again_at(s, t);
    return waits(s, t) ? (struct instant){0} : s->now;
}

struct instant site_state_wake(const struct shard *s)
{
    const struct site_sender *g = s->site->sender;
    const struct instant at = receiver_wake(s, s->site->receiver);

    if (g == NULL) return at;
    const struct instant sends = site_sender_wake(g);
    return sends.ns == 0 || (at.ns != 0 && at.ns < sends.ns) ? at : sends;
}
