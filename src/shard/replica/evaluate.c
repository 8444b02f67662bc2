/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates requests on the leader. This file runs the
 * commands on the newest state, proposes their effects as a log entry, and sets the reply
 * condition. shard.h defines these terms. */
#include "base/hash.h"
#include "base/in_steps.h"
#include "base/mutation.h"
#include "data/collection/field_ttl.h"
#include "data/json/path/path.h"
#include "data/usage/usage.h"
#include "meta/meta.h"
#include "script/cache.h"
#include "shard/evict/access.h"
#include "shard/evict/admit.h"
#include "shard/evict/evict.h"
#include "shard/evict/size.h"
#include "shard/mirror/mirror.h"
#include "shard/replica/absent_keys.h"
#include "shard/replica/corruption.h"
#include "shard/replica/fetch.h"
#include "shard/replica/measure.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/txn/attachment.h"
#include "shard/txn/entry_time.h"

enum {
    /* The buffer for building log entries is freed after use if it is larger than
     * this. */
    ENTRY_RETAINED_BYTES_MAX = 1 << 20,
    /* A write with a reply of up to this size never waits for space in the client buffers. */
    WRITE_REPLY_UNCHECKED_BYTES = 256 << 10,
    OVERTAKING_ARGS_MAX = 128,
};

bool evaluation_is_key_expired(struct shard *s, struct bytes key, struct wall_time now)
{
    struct item item;

    return store_find(s->store, key, &item) && item_has_expired_data(&item, now);
}

/* The next leader's clock may be behind ours, so it may still consider an expired key
 * alive. A linearizable read of such a key therefore needs a leader that can log the
 * key's removal. */
bool shard_request_has_expired_key(struct shard *s, const struct shard_request *q)
{
    enum { KEYS_MAX = 256 };
    struct wall_time first;

    if (!mode_has(s, CAPABILITY_LOGS_EXPIRY) || s->evict.options.is_mirror) return false;
    if (!store_next_expiry_time(s->store, &first) || first.ms >= q->now.ms) return false;

    for (uint32_t i = 0; i < q->n_commands; i++) {
        const struct bytes *args = q->args[i];
        uint32_t n = 0, at = 0;
        while ((at = command_next_key(q->commands[i], at, args, q->n_args[i])) != 0) {
            if (n++ == KEYS_MAX || evaluation_is_key_expired(s, args[at], q->now)) return true;
        }
    }
    return false;
}

static bool has_effects(const struct shard *s)
{
    return s->next_entry.buf.len > 0 || s->next_entry.block != NULL;
}

void evaluation_discard_entry(struct shard *s, struct wall_time now)
{
    if (IS_MUTANT(s->config.mutant, evict_rollback_counted) && s->evict.state != NULL)
        (void)size_item_add_entry_changes(s);
    if (!IS_MUTANT(s->config.mutant, script_stays)) {
        store_discard_staged_from(s->store, s->next_entry.index);
        absent_keys_on_rollback(s);
        attachments_on_rollback(s);
        s->next_entry.buf.len = s->next_entry.in_place.len = 0;
        block_unref(s->next_entry.block);
        s->next_entry.block = NULL;
    }
    if (HAS_HOOK(s, on_rollback)) s->mode->hooks.on_rollback(s, now);
}

/* Undoes all changes of the request, and removes its replies from offset `start` to
 * offset `at` of `out`. If a script was stopped, its error at `at` remains as the reply.
 * If the request has to wait and be retried, no reply remains. */
static void rollback_request(struct shard *s, const struct shard_request *q, struct buf *out,
                             size_t start, size_t at)
{
    evaluation_discard_entry(s, q->now);
    lock_on_rollback(s, q);
    notifications_begin(s);
    /* The reply may depend on data that the undone commands had read, so make the reply
     * wait for all earlier log entries. */
    s->eval.read_dependency.v = s->eval.reply_index.v = s->next_entry.index.v - 1;
    if (q->external != NULL) external_section_release(q->external);
    if (q->outbox != NULL && q->outbox->messages != NULL) q->outbox->messages->len = 0;
    if (s->eval.refusal != SHARD_ACCEPTED) at = out->len;
    if (at < out->len) memmove(out->at + start, out->at + at, out->len - at);
    out->len -= at - start;
}

void evaluation_undo_suspended(struct shard *s, const struct shard_request *q, struct buf *out)
{
    s->eval.read_time.ms = 0;
    rollback_request(s, q, out, 0, out->len);
    if (s->next_entry.buf.cap > ENTRY_RETAINED_BYTES_MAX) buf_free(&s->next_entry.buf);
}

static enum error_code out_of_space_error(const struct shard *s, const struct shard_request *q)
{
    if (q->log_full || s->storage.disk_full) return ERROR_FULL_DISK;
    if (UNLIKELY(s->evict.state != NULL) && shard_request_has_flag(q, CF_WRITE) &&
        admit_refuses_script(s, q))
        return ERROR_OOM;
    if (LIKELY((q->pressure & (PRESSURE_FULL | PRESSURE_DELAYS_GROWTH)) == 0)) return ERROR_NONE;
    return q->is_cross_shard && !(q->pressure & PRESSURE_FULL) ? ERROR_NONE : ERROR_FULL_MEMORY;
}

/* Lets the reads of a request be deferred (store/fetch.h) if the request can be evaluated again. A
 * request in a coroutine defers and repeats each read separately (command_view.c). */
static struct kv_deferral begin_deferral(struct shard *s, const struct shard_request *q)
{
    return store_begin_deferral(s->store,
                                !s->view.is_in_steps && s->eval.borrowed_block == NULL &&
                                    (q->fetch == NULL || q->fetch->count <= FETCH_ROUNDS_MAX));
}

static void end_deferral(struct shard *s, struct kv_deferral outer)
{
    s->eval.has_deferred_read |= store_end_deferral(s->store, outer);
}

/* Returns the refusal for a request that was abandoned, or whose read has failed. */
static enum shard_refusal evaluation_failed_read_refusal(struct shard *s,
                                                         const struct shard_request *q)
{
    if (s->eval.is_too_large) return SHARD_BUSY;
    return s->eval.has_deferred_read ? fetch_refuse_request(s, q) : SHARD_CORRUPT;
}

/* Undoes a request whose read has failed or that was abandoned, and refuses it. Its replies begin at
 * offset `start`, and its effects at offset `entry_len` of a shared entry. */
static NOT_INLINED void refuse_corrupt_request(struct shard *s, const struct shard_request *q,
                                               struct reply *reply, size_t start, size_t entry_len)
{
    const bool wrote = s->next_entry.buf.len != entry_len || s->next_entry.block != NULL;

    reply->out->len = start;
    if (q->external != NULL) external_section_release(q->external);
    if (s->next_entry.is_shared && wrote && mode_has(s, CAPABILITY_MERGES_WRITES)) {
        /* The request's earlier writes are already merged into the data and cannot be undone. */
        shard_reply_error(s, reply, ERROR_CORRUPT_PARTLY, NULL);
        return;
    }
    /* In a cross-shard transaction, an error reply is this shard's vote to abort. */
    s->eval.refusal = evaluation_failed_read_refusal(s, q);
    if (q->is_cross_shard && s->eval.refusal == SHARD_CORRUPT) {
        s->eval.refusal = SHARD_ACCEPTED;
        shard_reply_error(s, reply, ERROR_CORRUPT, NULL);
    } else if (s->config.counts != NULL) {
        s->config.counts->hits -= s->eval.n_hits;
        s->config.counts->misses -= s->eval.n_misses;
    }
    if (!s->next_entry.is_shared) rollback_request(s, q, reply->out, start, start);
    if (s->next_entry.is_shared && wrote) corruption_truncate_entry(s, entry_len);
    notifications_begin(s);
}

/* Undoes the request and returns true if its changes exceed a limit of the mode. */
static bool refuse_if_over_limit(struct shard *s, const struct shard_request *q,
                                 struct reply *reply, size_t start)
{
    const size_t at = reply->out->len;
    const struct kv_deferral outer = begin_deferral(s, q);
    const enum error_code error = s->mode->hooks.check_limits(s);

    end_deferral(s, outer);
    if (error == ERROR_NONE) return false;
    shard_reply_error(s, reply, error, NULL);
    rollback_request(s, q, reply->out, start, at);
    return true;
}

/* Returns whether the reply at offset `at` is an error that undoes an import's transaction
 * (M3 in mirror.h). */
static bool fails_import(const struct shard_request *q, const struct buf *out, size_t at)
{
    return q->is_import && (q->is_exec || q->is_cross_shard) && at < out->len && out->at[at] == '-';
}

/* Returns whether the request is a transaction or script that may write or publish. */
static bool is_compound_write(const struct shard_request *q)
{
    if (LIKELY(!q->is_exec && !q->is_cross_shard))
        return q->n_commands > 0 && command_is_script(q->commands[0]) &&
               command_has_effect(q->commands[0]);
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_has_effect(q->commands[i])) return true;
    return q->is_cross_shard;
}

/* Returns whether the command's reply, at offset `at`, is an error that aborts the whole request.
 * The coordinator of a transaction judges the errors of TXDUMP itself, because it sends that
 * command with a guessed size limit. */
static bool aborts_request(const struct command_call *call, size_t at)
{
    const struct buf *out = call->reply->out;

    return UNLIKELY(call->is_in_compound_write) && at < out->len && out->at[at] == '-' &&
           call->command->id != COMMAND_TXDUMP && !IS_MUTANT(call->view->mutant, refusal_ignored) &&
           error_find_aborting((struct bytes){out->at + at, out->len - at}) != ERROR_NONE;
}

/* Undoes a write, and refuses it with SHARD_BUSY, if the caller has no space for its large reply
 * now. The reply begins at offset `start` and has `bytes`. Returns whether the write was undone. */
static NOT_INLINED bool undo_if_reply_must_wait(struct shard *s, const struct shard_request *q,
                                                struct reply *reply, size_t start, uint64_t bytes)
{
    if (q->reply_space.fits == NULL || s->next_entry.is_shared || !has_effects(s) ||
        evaluation_has_overwritten_request(s) || q->reply_space.fits(q->reply_space.ctx, bytes))
        return false;
    s->eval.refusal = SHARD_BUSY;
    rollback_request(s, q, reply->out, start, start);
    return true;
}

/* Records the uses that concern a whole request: an id, WATCH, and the hash slots of an EXEC. */
static void record_request_usage(struct shard *s, const struct usage_scope *usage,
                                 const struct shard_request *q)
{
    int32_t slot = -1;
    bool writes = false, leaves_slot = false;

    for (uint32_t i = 0; i < q->n_watches; i++) {
        if (UNLIKELY(s->view.is_in_steps)) coroutine_charge(s->config.mem, 1);
        leaves_slot |= slot >= 0 && slot != key_slot(q->watches[i].key);
        slot = key_slot(q->watches[i].key);
    }
    for (uint32_t i = 0; i < q->n_commands; i++) {
        if (UNLIKELY(s->view.is_in_steps)) coroutine_charge(s->config.mem, q->n_args[i]);
        writes |= (q->commands[i]->flags & CF_WRITE) != 0;
        leaves_slot = leaves_slot || (q->is_exec && usage_leaves_slot(q->commands[i], q->args[i],
                                                                      q->n_args[i], &slot));
    }
    /* A cross-shard read may repeat its parts as an EXEC that only watches and reads. */
    const bool may_be_part = q->is_cross_shard || (q->n_watches > 0 && !writes);
    if (leaves_slot && !may_be_part) usage_record(usage, COMMAND_EXEC, USAGE_SEVERAL_SLOTS);
    if (writes && q->n_watches > 0) usage_record(usage, COMMAND_EXEC, USAGE_COMPARISON);
    if (writes && q->request_id.len > 0)
        usage_record(usage, COMMAND_CLIENT_REQUEST, USAGE_REQUEST_ID);
}

/* Runs `call`, which is command `i` of the request. */
static inline void run_one_command(struct shard *s, const struct shard_request *q, uint32_t i,
                                   const struct command_call *call)
{
    s->eval.read_time.ms = (call->command->flags & CF_WRITE) != 0 ? 0 : q->now.ms;
    if (UNLIKELY(s->notify.events != NULL)) {
        if (i == 0) s->notify.events->origins = cursor_of(q->origins);
        event_begin_command(s->notify.events);
    }
    if (s->evict.access_history != NULL) access_begin_command(s);
    s->n_commands++;
    if (UNLIKELY(s->config.hotkeys != NULL))
        measure_run_command(s, call);
    else
        command_run(call);
}

static bool run_commands(struct shard *s, const struct shard_request *q, struct reply *reply,
                         bool may_write_now)
{
    const uint64_t from = command_reply_bytes(reply, q->external);
    s->eval.request = q;
    const size_t start = reply->out->len, entry_len = s->next_entry.buf.len;
    const struct usage_scope usage = {.table = q->usage, .group = s->config.group};
    const bool is_compound = is_compound_write(q);
    bool stopped = false;
    if (may_write_now && shard_request_has_flag(q, CF_WRITE) && UNLIKELY(shard_is_corrupt(s)))
        corruption_replace_keys(s, q);
    s->eval.n_hits = s->eval.n_misses = 0;
    const struct kv_deferral outer = begin_deferral(s, q);
    const int64_t work_max = steps_limit_request(s);
    if (UNLIKELY(q->is_exec || q->request_id.len > 0)) {
        if (q->is_exec) reply_array(reply, q->n_commands);
        record_request_usage(s, &usage, q);
    }
    for (uint32_t i = 0; i < q->n_commands && !stopped && !corruption_was_encountered(s); i++) {
        const size_t at = reply->out->len;
        const struct command_call call = {
            .command = q->commands[i],
            .args = q->args[i],
            .n_args = q->n_args[i],
            .now = q->now,
            .prng = &s->prng,
            .view = &s->view,
            .reply = reply,
            .external = q->external,
            .reply_start = from,
            .may_write = may_write_now,
            .is_in_compound_write = is_compound,
            .is_import = q->is_import,
            .scan_keys_max = 4096,
            .may_give_up_search = q->commands[i]->id == COMMAND_RANDOMKEY && !q->is_exec &&
                                  !q->is_cross_shard && s->config.meta != NULL &&
                                  s->config.meta->cluster.feature_level >=
                                      META_FEATURE_RANDOMKEY_SCAN,
            .strict = s->is_strict && !q->is_import,
            .is_multi_master = mode_has(s, CAPABILITY_MERGES_WRITES),
            .scripts = s->config.scripts,
            .outbox = q->outbox,
            .caller = q->caller,
            .events = s->notify.events,
            .usage = &usage,
            .full_error = out_of_space_error(s, q),
            .aborted = &stopped,
        };
        run_one_command(s, q, i, &call);
        if (UNLIKELY(s->eval.is_too_large)) break;
        stopped |= fails_import(q, reply->out, at) || aborts_request(&call, at);
        /* A command in a shared entry stops only to wait, and has then changed
         * nothing. The entry's other requests must not be undone. */
        if (UNLIKELY(stopped) && s->next_entry.is_shared)
            reply->out->len = start;
        else if (UNLIKELY(stopped))
            rollback_request(s, q, reply->out, start, at);
    }
    end_deferral(s, outer);
    if (UNLIKELY(s->eval.measured.n_commands > 0)) measure_end_request(s);
    /* A request that could not be stopped at its limit has a raised counter, and the difference
     * wraps around to a huge amount of work. */
    steps_charge_request(s->config.budget, q,
                         (uint64_t)(work_max - mem_temporary(s->config.mem)->work_left));
    if (UNLIKELY(s->view.is_in_steps))
        steps_await_retry(s);
    else
        coroutine_unlimit_caller(s->config.mem);
    if (HAS_HOOK(s, check_limits) && !stopped && !s->eval.is_too_large &&
        !corruption_was_encountered(s))
        stopped = refuse_if_over_limit(s, q, reply, start);
    if (UNLIKELY(s->eval.is_too_large || s->eval.has_deferred_read) ||
        corruption_was_encountered(s)) {
        refuse_corrupt_request(s, q, reply, start, entry_len);
        s->eval.is_too_large = false;
        stopped = true;
    }
    const uint64_t reply_bytes = command_reply_bytes(reply, q->external) - from;
    if (UNLIKELY(reply_bytes > WRITE_REPLY_UNCHECKED_BYTES) && !stopped)
        stopped = undo_if_reply_must_wait(s, q, reply, start, reply_bytes);
    s->eval.read_time.ms = 0;
    s->eval.request = NULL;
    if (UNLIKELY(s->notify.events != NULL) && !may_write_now) notifications_queue_events(s, false);
    return !stopped;
}

/* Runs a request to which the rules for mirror keyspaces apply (mirror.h). */
static bool run_in_mirror(struct shard *s, const struct shard_request *q, struct reply *reply,
                          bool may_write_now)
{
    const enum error_code refusal = shard_mirror_refusal(s, q);
    const uint64_t before = s->view.entry_bytes(s);

    s->eval.must_confirm_leader |= q->is_import || refusal != ERROR_NONE;
    if (refusal != ERROR_NONE) {
        shard_reply_error(s, reply, refusal, NULL);
        return false;
    }
    if (!run_commands(s, q, reply, may_write_now && (q->is_import || !s->evict.options.is_mirror)))
        return false;
    if (s->view.entry_bytes(s) != before) mirror_record_client_write(s, q);
    return true;
}

bool evaluation_run_commands(struct shard *s, const struct shard_request *q, struct reply *reply,
                             bool may_write_now)
{
    return UNLIKELY(mirror_applies_to_request(s, q)) ? run_in_mirror(s, q, reply, may_write_now)
                                                     : run_commands(s, q, reply, may_write_now);
}

/* Returns the name of the request's first FENCE or LOCK ATTACH, for an error of the mode. */
static const char *find_guard_name(const struct shard_request *q)
{
    uint32_t i = 0;

    while (i + 1 < q->n_commands && !command_guards_exec(q->commands[i]))
        i++;
    return q->commands[i]->name;
}

bool evaluation_run_checked(struct shard *s, const struct shard_request *q, struct reply *reply,
                            bool may_write_now)
{
    const struct kv_deferral outer = begin_deferral(s, q);
    const enum error_code fence_error = lock_check_fences(s, q);
    const bool may_run = fence_error == ERROR_NONE && watch_keys_are_unchanged(s, q);

    end_deferral(s, outer);
    if (may_run) return evaluation_run_commands(s, q, reply, may_write_now);
    if (corruption_was_encountered(s))
        s->eval.refusal = evaluation_failed_read_refusal(s, q);
    else if (fence_error != ERROR_NONE)
        shard_reply_error(s, reply, fence_error, find_guard_name(q));
    else
        reply_null_array(reply);
    return false;
}

static struct bytes entry_payload(const struct shard *s)
{
    if (s->next_entry.in_place.len > 0) return s->next_entry.in_place;
    return buf_bytes(s->next_entry.block != NULL ? &s->next_entry.block->bytes
                                                 : &s->next_entry.buf);
}

static void reset_entry(struct shard *s)
{
    block_unref(s->next_entry.block);
    s->next_entry.block = NULL;
    s->next_entry.in_place.len = 0;
    if (s->next_entry.buf.cap > ENTRY_RETAINED_BYTES_MAX) buf_free(&s->next_entry.buf);
    s->next_entry.is_open = false;
}

static void propose_entry(struct shard *s)
{
    if (UNLIKELY(s->evict.state != NULL) && !mode_merges_writes(s) &&
        size_item_add_entry_changes(s))
        size_item_log(s, false);
    /* Move a large entry into a reference-counted block, which the Raft log and the WAL can use
     * without copying it. */
    if (UNLIKELY(s->next_entry.buf.len > ENTRY_RETAINED_BYTES_MAX) && s->next_entry.block == NULL)
        s->next_entry.block = block_from_buf(&s->next_entry.buf);
    if (s->next_entry.block != NULL && s->next_entry.in_place.len == 0)
        block_shrink_to_fit(s->next_entry.block);
    const struct bytes payload = entry_payload(s);
    if (HAS_HOOK(s, complete_header)) s->mode->hooks.complete_header(s, payload);
    entry_time_overwrite(s, payload);
    const struct log_index at = raft_propose(s->raft, payload, s->next_entry.block);
    check(at.v == s->next_entry.index.v);
    if (HAS_HOOK(s, on_entry_logged)) s->mode->hooks.on_entry_logged(s, at, payload);
    reset_entry(s);
    if (UNLIKELY(s->evict.state != NULL) && mode_merges_writes(s)) evict_load_replica_size(s);
}

void evaluation_flush_shared_entry(struct shard *s)
{
    if (s->next_entry.is_open) propose_entry(s);
}

void evaluation_begin_entry(struct shard *s, struct wall_time now)
{
    if (UNLIKELY(s->steps.is_suspended)) steps_cancel(s);
    evaluation_flush_shared_entry(s);
    if (HAS_HOOK(s, finish_entry)) s->mode->hooks.finish_entry(s);
    s->next_entry.index.v = raft_last_index(s->raft).v + 1;
    s->eval.read_dependency.v = s->eval.reply_index.v = 0;
    s->eval.must_confirm_leader = false;
    s->eval.refusal = SHARD_ACCEPTED;
    s->eval.failures_before = store_read_failure_count(s->store);
    s->eval.has_deferred_read = false;
    notifications_begin(s);
    s->next_entry.buf.len = 0;
    entry_time_advance(s, now);
    commit_clock_tick(s, now);
    evaluation_refresh_view(s);
    if (HAS_HOOK(s, begin_entry)) s->mode->hooks.begin_entry(s, now);
}

/* Sets the reply condition for a write: the reply waits for the commit of the current log
 * entry. The commit also proves that this server is still the leader, so no separate
 * confirmation is needed. */
static void set_write_condition(struct shard *s, struct shard_reply_condition *condition)
{
    if (!s->evict.options.is_mirror) s->last_unmirrored_write = s->next_entry.index;
    condition->index = condition->reply_index = s->next_entry.index;
    condition->wrote = true;
    condition->uncommitted_bytes = raft_uncommitted_bytes(s->raft);
}

static void set_read_condition(struct shard *s, enum policy_read read,
                               struct shard_reply_condition *condition)
{
    condition->uncommitted_bytes = raft_uncommitted_bytes(s->raft);
    if (s->eval.read_dependency.v > s->acked.v) condition->index = s->eval.read_dependency;
    condition->reply_index = s->eval.reply_index.v > s->eval.read_dependency.v
                                 ? s->eval.reply_index
                                 : s->eval.read_dependency;
    if (s->eval.must_confirm_leader)
        read = IS_MUTANT(s->config.mutant, lock_unproved) ? READ_ANY : READ_LINEARIZABLE;
    /* The leader's lease is checked after the data was read. So a process pause during
     * the read cannot produce a stale reply. */
    if (read == READ_LINEARIZABLE)
        condition->round = raft_request_read(s->raft, RAFT_READ_ROUND, s->now);
    if (read == READ_LEASE) condition->round = raft_request_read(s->raft, RAFT_READ_LEASE, s->now);
}

void evaluation_end_entry(struct shard *s, enum policy_read read,
                          struct shard_reply_condition *condition)
{
    if (UNLIKELY(s->view.is_in_steps)) steps_await_retry(s);
    *condition = (struct shard_reply_condition){.term = s->leader_term};
    if (has_effects(s)) {
        propose_entry(s);
        set_write_condition(s, condition);
        s->view.is_in_steps = false; /* A request that has logged its entry cannot be cancelled. */
    } else {
        set_read_condition(s, read, condition);
    }
    if (UNLIKELY(s->notify.events != NULL)) notifications_queue_events(s, condition->wrote);
}

static enum shard_refusal check_client_position(const struct shard *s,
                                                const struct shard_request *q)
{
    switch (shard_check_position(s, &q->position)) {
    case POSITION_REACHED: break;
    case POSITION_NOT_REACHED: return SHARD_BEHIND;
    case POSITION_LOST: return q->n_watches > 0 ? SHARD_ACCEPTED : SHARD_POSITION_LOST;
    }
    return SHARD_ACCEPTED;
}

bool evaluation_may_use_undeclared_keys(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_uses_undeclared_keys(q->commands[i])) return true;
    return false;
}

bool evaluation_may_roll_back(const struct shard_request *q, uint32_t i)
{
    return q->commands[i]->id != COMMAND_JSON_MERGE || q->n_args[i] < 3 ||
           json_path_may_nest(q->args[i][2]);
}

bool evaluation_is_point_write(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_SET:
    case COMMAND_SETEX:
    case COMMAND_PSETEX:
    case COMMAND_LMOVE:
    case COMMAND_RPOPLPUSH:
    case COMMAND_BLPOP:
    case COMMAND_BRPOP:
    case COMMAND_BLMOVE:
    case COMMAND_BRPOPLPUSH: return true;
    default: return false;
    }
}

/* Returns whether the request is a single command that usually changes little data. */
static bool is_simple_command(const struct shard_request *q)
{
    if (q->is_exec || q->n_commands != 1) return false;
    const struct command *c = q->commands[0];
    if (UNLIKELY(c->id == COMMAND_JSON_MERGE)) return !evaluation_may_roll_back(q, 0);
    if ((c->flags & (CF_FAST | CF_SHARES_ENTRY)) != 0)
        return (c->flags & (CF_LOCK | CF_FANOUT)) == 0;
    return evaluation_is_point_write(c) || c->id == COMMAND_RESTORE;
}

/* Returns whether the request may share a log entry with other requests of this event
 * loop iteration. A shared entry needs only one WAL record and copies each collection
 * page only once. A request with watched keys cannot share, because WATCH detects changes
 * by entry index. A script cannot share, because it may have to be undone alone. */
static bool can_share_entry(struct shard *s, const struct shard_request *q)
{
    if (q->borrowed_block != NULL || q->n_watches > 0 || s->view.is_in_steps ||
        UNLIKELY(shard_is_corrupt(s)))
        return false;
    return HAS_HOOK(s, can_share_entry) ? s->mode->hooks.can_share_entry(s, q)
                                        : is_simple_command(q);
}

static void run_in_shared_entry(struct shard *s, const struct shard_request *q, struct reply *reply,
                                struct shard_reply_condition *condition, bool may_write_now)
{
    if (s->next_entry.is_open &&
        (!mode_merges_writes(s) || s->mode->merge->entry_time(s).ms == q->now.ms))
        s->eval.read_dependency.v = s->eval.reply_index.v = 0;
    else
        evaluation_begin_entry(s, q->now);

    const size_t before = s->next_entry.request_start = s->next_entry.buf.len;
    entry_time_advance(s, q->now);
    s->eval.failures_before = store_read_failure_count(s->store);
    s->eval.has_deferred_read = false;
    notifications_begin(s);
    s->next_entry.is_shared = true;
    (void)evaluation_run_commands(s, q, reply, may_write_now);
    s->next_entry.is_shared = false;
    *condition = (struct shard_reply_condition){.term = s->leader_term};
    const bool wrote = s->next_entry.buf.len != before || s->next_entry.block != NULL;
    if (UNLIKELY(s->notify.events != NULL)) notifications_queue_events(s, wrote);
    if (!wrote) {
        set_read_condition(s, q->read, condition);
        return;
    }
    set_write_condition(s, condition);
    s->next_entry.is_open = true;
    if (s->next_entry.buf.len > SHARED_ENTRY_BYTES_MAX || s->next_entry.block != NULL)
        evaluation_flush_shared_entry(s);
}

bool evaluation_run_and_record_id(struct shard *s, const struct shard_request *q,
                                  struct reply *reply)
{
    /* Keep large values inside the reply buffer, because dedup_record_reply() needs the
     * complete reply. */
    const size_t start = reply->out->len;
    /* The log entry may be non-empty before the commands run: in MODE paxos it starts
     * with the ballot. */
    const size_t entry_before = s->next_entry.buf.len;
    struct shard_request inline_request = *q;
    inline_request.external = NULL;
    const bool has_run = evaluation_run_checked(s, &inline_request, reply, true);
    if (s->eval.refusal != SHARD_ACCEPTED || !has_run) return has_run;
    const struct bytes encoded_reply = {reply->out->at + start, reply->out->len - start};
    /* A script that fails keeps its earlier writes, so a retry must not run it again. */
    const bool failed = encoded_reply.len > 0 && encoded_reply.at[0] == '-';
    const bool wrote = s->next_entry.buf.len != entry_before || s->next_entry.block != NULL;
    if (!failed || (wrote && command_is_script(q->commands[0])))
        dedup_record_reply(s, q, reply->version, encoded_reply);
    return true;
}

/* Executes a write that has a request id. If the id is already remembered, repeats the
 * original reply instead. */
static enum shard_refusal run_deduplicated(struct shard *s, const struct shard_request *q,
                                           struct reply *reply,
                                           struct shard_reply_condition *condition)
{
    if (s->is_strict) {
        *condition = (struct shard_reply_condition){0};
        shard_reply_error(s, reply, ERROR_STRICT_REQUEST, NULL);
        return SHARD_ACCEPTED;
    }
    const size_t start = reply->out->len;
    evaluation_begin_entry(s, q->now);
    if (dedup_repeat_reply(s, q, reply)) {
        /* This is a retry. Once the record of the request id is committed, every future
         * leader has it. So the reply need not wait for a confirmation of leadership. */
        evaluation_end_entry(s, READ_ANY, condition);
        /* The request's first execution may still be uncommitted. Mark the repeated reply
         * as a write, so that a later WAIT counts the replicas that have the first
         * execution. */
        condition->wrote = condition->index.v != 0 || reply->out->at[start] != '-';
        return SHARD_ACCEPTED;
    }
    if (!dedup_has_space(s)) return SHARD_DEDUP_FULL;
    if (lock_acquire_must_wait(s, q)) return SHARD_AWAITS_LOCK;

    const bool has_run = evaluation_run_and_record_id(s, q, reply);
    if (s->eval.refusal != SHARD_ACCEPTED) return s->eval.refusal;
    evaluation_end_entry(s, q->read, condition);
    if (!has_run) watch_set_condition(s, q, condition);
    return SHARD_ACCEPTED;
}

/* Checks the request id for this shard's part of a cross-shard transaction. Returns
 * TXN_VOTE_YES if the id is new and can be remembered. */
static enum txn_vote check_txn_request_id(struct shard *s, const struct shard_request *q,
                                          struct reply *reply)
{
    const size_t start = reply->out->len;

    if (dedup_repeat_reply(s, q, reply))
        return reply->out->at[start] == '-' ? TXN_VOTE_ERROR : TXN_VOTE_DUPLICATE;
    if (dedup_has_space(s)) return TXN_VOTE_YES;
    reply_error(reply, error_by_code(ERROR_REQUEST_FULL)->text);
    return TXN_VOTE_ERROR;
}

static bool are_replies_expected(struct bytes expects, struct bytes replies)
{
    struct cursor in = cursor_of(expects), rest = cursor_of(replies);
    struct bytes expected, reply = {NULL, 0};
    uint32_t number, next = 0;

    while (get_u32(&in, &number) && get_blob(&in, &expected)) {
        while (next <= number && reply_read_any(&rest, &reply))
            next++;
        if (next != number + 1 || !bytes_equal(reply, expected)) return false;
    }
    return true;
}

static enum txn_vote run_txn_commands(struct shard *s, const struct shard_request *q,
                                      struct reply *reply)
{
    const enum error_code fence_error = lock_check_fences(s, q);
    const size_t start = reply->out->len;

    if (fence_error != ERROR_NONE) {
        shard_reply_error(s, reply, fence_error, find_guard_name(q));
        return TXN_VOTE_ERROR;
    }
    if (!watch_keys_are_unchanged(s, q)) return TXN_VOTE_WATCH_CHANGED;
    if (!evaluation_run_commands(s, q, reply, true)) return TXN_VOTE_ERROR;
    const struct bytes replies = {reply->out->at + start, reply->out->len - start};
    if (!are_replies_expected(q->expected_replies, replies)) {
        rollback_request(s, q, reply->out, start, start);
        return TXN_VOTE_REPLY_DIFFERS;
    }
    if (q->request_id.len > 0) dedup_record_reply(s, q, reply->version, replies);
    return TXN_VOTE_YES;
}

enum txn_vote evaluation_vote_on_txn(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct buf *effects)
{
    evaluation_begin_entry(s, q->now);
    enum txn_vote vote = q->request_id.len > 0 ? check_txn_request_id(s, q, reply) : TXN_VOTE_YES;
    if (vote == TXN_VOTE_YES) vote = run_txn_commands(s, q, reply);
    /* Copying the effects into the PREPARED record may take further steps. */
    if (vote == TXN_VOTE_YES && s->view.is_in_steps) (void)steps_limit_request(s);
    if (vote != TXN_VOTE_YES || !has_effects(s)) return vote;
    const struct cursor in = entry_effects_cursor(entry_payload(s), NULL);
    buf_put_in_steps(effects, (struct bytes){in.at, cursor_remaining(&in)});
    store_discard_staged_from(s->store, s->next_entry.index);
    absent_keys_on_rollback(s);
    attachments_on_rollback(s);
    reset_entry(s);
    return TXN_VOTE_YES;
}

/* Returns whether a read with this READ option needs a confirmation of leadership that
 * cannot finish, because this leader is about to be replaced. */
static bool is_too_late_to_read(const struct shard *s, enum policy_read read)
{
    return (read == READ_LINEARIZABLE || read == READ_LEASE) && !raft_may_confirm_reads(s->raft);
}

/* Returns whether the request has an FCALL while this restarted server has not yet caught
 * up on the function library. The call must wait, or it could run older code than the
 * server had before the restart. */
static bool calls_stale_function(const struct shard *s, const struct shard_request *q)
{
    if (LIKELY(s->config.scripts == NULL || !s->config.scripts->functions_stale)) return false;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_is_fcall(q->commands[i])) return true;
    return false;
}

static bool is_scan(const struct command *c)
{
    return c->id == COMMAND_SCAN || c->id == COMMAND_HSCAN || c->id == COMMAND_SSCAN ||
           c->id == COMMAND_ZSCAN;
}

bool evaluation_must_yield(const struct shard *s, const struct shard_request *q)
{
    if (LIKELY(s->config.scripts == NULL || !scripts_must_yield(s->config.scripts))) return false;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_is_script(q->commands[i]) || is_scan(q->commands[i])) return true;
    return false;
}

/* Returns the reason why a replica that serves requests cannot run this one now. */
static inline enum shard_refusal check_keys_are_available(struct shard *s,
                                                          const struct shard_request *q)
{
    enum shard_refusal refusal = reshard_refusal(s, q);
    if (refusal == SHARD_ACCEPTED) refusal = check_client_position(s, q);
    if (refusal == SHARD_ACCEPTED && UNLIKELY(mirror_applies_to_request(s, q)))
        refusal = mirror_check_request(s, q);
    if (refusal != SHARD_ACCEPTED) return refusal;
    if (closed_prefix_refuses_request(s, q)) return SHARD_PREFIX_CLOSED;
    if (calls_stale_function(s, q)) return SHARD_BEHIND;
    if (UNLIKELY(s->config.budget->delays_requests) && q->may_run_in_steps &&
        replica_budget_delays_command(s->config.budget, steps_command_id(q)))
        return SHARD_BUSY;
    if (txn_delays_request(s, q)) return SHARD_KEYS_LOCKED;
    return fetch_delays_request(s, q) ? SHARD_FETCHING : SHARD_ACCEPTED;
}

enum shard_refusal evaluation_check_can_run(struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = admission_check_replica(s);

    return refusal == SHARD_ACCEPTED ? check_keys_are_available(s, q) : refusal;
}

/* Like evaluation_check_can_run(), but two mutants ignore transaction locks. */
static inline enum shard_refusal check_can_run(struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = evaluation_check_can_run(s, q);

    if (LIKELY(refusal != SHARD_KEYS_LOCKED)) return refusal;
    const bool ignores_locks = shard_request_has_flag(q, CF_WRITE)
                                   ? IS_MUTANT(s->config.mutant, txn_overwrite)
                                   : IS_MUTANT(s->config.mutant, txn_look) && q->n_watches > 0;
    return ignores_locks ? SHARD_ACCEPTED : refusal;
}

enum shard_refusal evaluation_run_admitted(struct shard *s, const struct shard_request *q,
                                           struct reply *reply,
                                           struct shard_reply_condition *condition,
                                           bool may_write_now)
{
    if (HAS_HOOK(s, run_request)) return s->mode->hooks.run_request(s, q, reply, condition);
    if (q->request_id.len > 0 && shard_request_has_flag(q, CF_WRITE))
        return run_deduplicated(s, q, reply, condition);
    if (lock_acquire_must_wait(s, q)) return SHARD_AWAITS_LOCK;
    if (can_share_entry(s, q)) {
        run_in_shared_entry(s, q, reply, condition, may_write_now);
        const enum shard_refusal refusal = s->eval.refusal;
        s->eval.refusal = SHARD_ACCEPTED;
        return refusal;
    }
    evaluation_begin_entry(s, q->now);
    /* A large write may overwrite the request's receive buffer to build its log entry
     * there. Forbid that for a script, which may have to be evaluated again from the same
     * buffer. */
    s->eval.borrowed_block = q->borrowed_block != NULL && evaluation_may_use_undeclared_keys(q)
                                 ? NULL
                                 : q->borrowed_block;
    s->eval.borrowed_offset = q->borrowed_offset;
    const bool has_run = evaluation_run_checked(s, q, reply, may_write_now);
    s->eval.borrowed_block = NULL;
    if (s->eval.refusal != SHARD_ACCEPTED) return s->eval.refusal;
    evaluation_end_entry(s, q->read, condition);
    if (!has_run) watch_set_condition(s, q, condition);
    if (UNLIKELY(q->is_import) && has_run && mode_merges_writes(s))
        s->mode->merge->extend_import_condition(s, q, condition);
    return SHARD_ACCEPTED;
}

/* Returns whether the request is a short read whose keys have no uncommitted changes. */
static bool may_overtake_suspended(struct shard *s, const struct shard_request *q)
{
    if (!mode_has(s, CAPABILITY_LEADER) || !is_simple_command(q) || q->n_watches > 0 ||
        (q->commands[0]->flags & CF_WRITE) != 0 || q->n_args[0] > OVERTAKING_ARGS_MAX ||
        is_too_late_to_read(s, q->read))
        return false;
    if (IS_MUTANT(s->config.mutant, read_overtakes_changes)) return true;
    const struct bytes *args = q->args[0];
    for (uint32_t at = 0; (at = command_next_key(q->commands[0], at, args, q->n_args[0])) != 0;)
        if (args[at].len > KEY_MAX || store_is_key_staged(s->store, args[at])) return false;
    return true;
}

/* Evaluates a read while another request is suspended. The read takes effect before that request. */
static NOT_INLINED enum shard_refusal run_overtaking_read(struct shard *s,
                                                          const struct shard_request *q,
                                                          struct reply *reply,
                                                          struct shard_reply_condition *condition)
{
    if (!may_overtake_suspended(s, q)) return SHARD_BUSY;
    const struct shard_evaluation eval = s->eval;
    const struct shard_next_entry entry = s->next_entry;
    const struct view view = s->view;
    struct event_collector *const events = s->notify.events;
    const uint64_t failures = store_read_failure_count(s->store);
    enum shard_refusal refusal = check_keys_are_available(s, q);

    if (refusal == SHARD_ACCEPTED && shard_request_has_expired_key(s, q)) refusal = SHARD_BUSY;
    if (refusal == SHARD_ACCEPTED) {
        s->eval = (struct shard_evaluation){.failures_before = failures};
        s->next_entry = (struct shard_next_entry){.index = entry.index, .is_shared = true};
        s->view.scratch = mem_temporary(s->config.mem);
        s->view.search_cache = NULL;
        notifications_begin(s);
        (void)evaluation_run_commands(s, q, reply, false);
        refusal = s->eval.refusal;
        *condition = (struct shard_reply_condition){.term = s->leader_term};
    }
    if (refusal == SHARD_ACCEPTED) set_read_condition(s, q->read, condition);
    (void)store_clear_failures_since(s->store, failures);
    s->eval = eval;
    s->next_entry = entry;
    s->view = view;
    s->notify.events = events;
    return refusal == SHARD_CORRUPT ? SHARD_BUSY : refusal;
}

static enum shard_refusal run_request(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition)
{
    /* After a process pause, requests arrive before the shard's next tick. Advance the
     * time here, or a lease that expired during the pause would still look valid. */
    if (q->monotonic_now.ns > s->now.ns) s->now = q->monotonic_now;
    enum shard_refusal refusal = check_can_run(s, q);
    if (UNLIKELY(refusal != SHARD_ACCEPTED)) {
        if (!s->steps.is_suspended || !s->is_ready) return refusal;
        if (shard_awaits_retry(s, q->ticket)) return steps_complete(s, q, reply, condition);
        if (s->is_withheld || shard_is_evaluating(s, q->ticket)) return refusal;
        return run_overtaking_read(s, q, reply, condition);
    }
    if (evaluation_must_yield(s, q)) return SHARD_BUSY;
    if (HAS_HOOK(s, run_request))
        return steps_run(s, q, reply, condition, true, evaluation_run_admitted);
    if (HAS_HOOK(s, is_behind_request) && s->mode->hooks.is_behind_request(s, q))
        return SHARD_BEHIND;
    bool may_write_now = true;
    refusal = admission_check_write(s, q);
    if (refusal != SHARD_ACCEPTED) {
        if (shard_request_has_flag(q, CF_WRITE) || shard_request_has_expired_key(s, q))
            return refusal;
        if (is_too_late_to_read(s, q->read)) return SHARD_BUSY;
        may_write_now = false; /* A read can proceed even though writes are refused. */
    }
    if (HAS_HOOK(s, remove_corrupt_keys) && may_write_now && UNLIKELY(shard_is_corrupt(s)))
        s->mode->hooks.remove_corrupt_keys(s, q);
    if (UNLIKELY(q->n_watches > 0 || q->is_txn_read))
        return watch_run_request(s, q, reply, condition, may_write_now,
                                 q->is_txn_read ? watch_run_txn_read : evaluation_run_admitted);
    return steps_run(s, q, reply, condition, may_write_now, evaluation_run_admitted);
}

enum shard_refusal shard_run_request(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct shard_reply_condition *condition)
{
    enum shard_refusal refusal;
    uint32_t attempts = 0;

    /* The first attempt to replace a key may be what discovers that the key is corrupt. */
    do {
        refusal = run_request(s, q, reply, condition);
    } while (UNLIKELY(refusal == SHARD_CORRUPT) && attempts++ == 0 && q->borrowed_block == NULL &&
             corruption_is_blind_write(q));
    /* The request waits while the controller looks for a healthy replica. */
    if (UNLIKELY(refusal == SHARD_CORRUPT) && shard_service(s) != SERVICE_LAST_RESORT)
        return SHARD_BUSY;
    return refusal;
}

enum shard_refusal shard_check_can_run(struct shard *s, const struct shard_request *q)
{
    return check_can_run(s, q);
}

const struct view *shard_uncommitted_view(struct shard *s, struct wall_time now)
{
    if (!s->next_entry.is_open || mode_has(s, CAPABILITY_MERGES_WRITES))
        evaluation_begin_entry(s, now);
    return &s->view;
}

bool shard_has_uncommitted_view(const struct shard *s)
{
    return !s->steps.is_suspended &&
           (!mode_merges_writes(s) || s->mode->hooks.check_can_serve(s) == SHARD_ACCEPTED);
}

enum error_code shard_blocking_refusal(struct shard *s, const struct shard_request *q)
{
    if (mode_merges_writes(s) && s->mode->merge->refuses_blocking_pop(s, q->commands[0]))
        return ERROR_STRICT_POP;
    return shard_mirror_refusal(s, q);
}

void shard_set_staged_callback(struct shard *s, shard_staged_fn *staged, void *ctx)
{
    s->notify.on_staged = staged;
    s->notify.on_staged_ctx = ctx;
}

enum shard_refusal shard_propose_effects(struct shard *s, struct bytes effects,
                                         struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = shard_check_can_log(s);
    if (refusal != SHARD_ACCEPTED) return refusal;

    evaluation_begin_entry(s, s->wall);
    if (HAS_HOOK(s, mark_entry_local)) s->mode->hooks.mark_entry_local(s);
    commit_clock_emit_record(s);
    struct cursor in = cursor_of(effects);
    struct effect e;
    enum effect_result result;
    while ((result = effect_decode(&in, &e)) == EFFECT_OK)
        s->view.emit(s, &e);
    check(result == EFFECT_END);
    evaluation_end_entry(s, READ_LINEARIZABLE, condition);
    return SHARD_ACCEPTED;
}

enum shard_condition_state shard_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition)
{
    if (condition->term.v == 0) return CONDITION_MET;
    if (condition->is_paxos) return s->mode->slots->check_ticket(s, condition);
    if (s->leader_term.v != condition->term.v) return CONDITION_LOST;
    if (condition->index.v > s->acked.v || condition->round > s->read_index.confirmed_round)
        return CONDITION_PENDING;
    if (UNLIKELY(condition->awaits_second_replica) && !s->mode->merge->is_import_replicated(s))
        return CONDITION_PENDING;
    return CONDITION_MET;
}
