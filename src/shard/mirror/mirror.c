/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces the rules of a mirror, and stores the positions of imports. See mirror.h. */
#include "shard/mirror/mirror.h"

#include "base/mutation.h"
#include "base/text.h"
#include "meta/meta.h"
#include "shard/mirror/mirror_apply.h"
#include "shard/mirror/mirror_record.h"

enum write_record { RECORD_ABSENT, RECORD_UNWRITTEN, RECORD_WRITTEN };

static const uint8_t record_key[] = {SYSTEM_MIRROR};

/* Returns the size of the version number with which the shard's values begin (mirror.h). */
static size_t version_bytes(const struct shard *s)
{
    return mode_has(s, CAPABILITY_MERGES_WRITES) ? sizeof(uint64_t) : 0;
}

/* Finds a position or the write record. item->value omits the version number. */
static bool find_item(struct shard *s, struct bytes key, struct item *item)
{
    const size_t skip = version_bytes(s);

    if (!store_find_system_item(s->store, key, item)) return false;
    if (item->value.len >= skip)
        item->value = (struct bytes){item->value.at + skip, item->value.len - skip};
    return true;
}

/* Adds an effect to the current entry that stores a position or the write record. */
static void emit_item(struct shard *s, struct bytes key, struct bytes value)
{
    const size_t skip = version_bytes(s);
    uint8_t stored[sizeof(uint64_t) + SYSTEM_KEY_MAX];
    struct item old;
    const bool exists = store_find_system_item(s->store, key, &old);

    store_u64be(stored,
                exists && old.value.len >= sizeof(uint64_t) ? load_u64be(old.value.at) + 1 : 0);
    if (value.len > 0) memcpy(stored + skip, value.at, value.len);
    shard_emit_system_item(s, key, (struct bytes){stored, skip + value.len}, !exists);
}

/* ---- the write record ---- */

static enum write_record find_write_record(struct shard *s, struct item *item)
{
    if (!find_item(s, (struct bytes){record_key, 1}, item)) return RECORD_ABSENT;
    return bytes_equal(item->value, BYTES_OF("\1")) ? RECORD_WRITTEN : RECORD_UNWRITTEN;
}

/* Creates the write record, which says whether a client has written to the shard, in a log entry of
 * its own. If it were created inside a cross-shard transaction, two prepared transactions could
 * both create it. */
static enum shard_refusal create_write_record(struct shard *s)
{
    const struct effect e = system_item_put((struct bytes){record_key, 1}, BYTES_OF("\0"), true);
    struct buf effects = buf_new(s->config.mem);
    struct shard_reply_condition condition;

    effect_encode(&effects, &e);
    const enum shard_refusal refusal = s->ops->propose_effects(s, buf_bytes(&effects), &condition);
    buf_free(&effects);
    s->untracked_term.v = 0;
    return refusal;
}

/* Returns whether the shard has no write record, or a committed record of a client's write.
 * An uncommitted record may still be undone. */
static bool is_write_record_final(const struct shard *s, enum write_record record,
                                  const struct item *item)
{
    return record == RECORD_ABSENT ||
           (record == RECORD_WRITTEN && item->changed_at_index.v <= s->applied.v);
}

bool mirror_tracks_writes(struct shard *s)
{
    struct item item;

    if (!s->is_ready || mode_has(s, CAPABILITY_SLOT_OWNERS)) return false;
    const enum write_record record = find_write_record(s, &item);
    if (is_write_record_final(s, record, &item)) s->untracked_term = s->leader_term;
    return record == RECORD_UNWRITTEN;
}

bool mirror_awaits_commit(struct shard *s)
{
    struct item item;

    if (!mode_has(s, CAPABILITY_MIRROR) || IS_MUTANT(s->config.mutant, mirror_acks_early))
        return false;
    if (s->evict.options.is_mirror) return true;
    return s->untracked_term.v != s->leader_term.v &&
           !is_write_record_final(s, find_write_record(s, &item), &item);
}

bool mirror_waives_ack(const struct shard *s)
{
    return s->evict.options.is_mirror && s->config.meta != NULL &&
           s->config.meta->cluster.feature_level >= META_FEATURE_STANDBY &&
           s->last_unmirrored_write.v <= s->acked.v &&
           raft_may_propose(s->raft) == RAFT_TOO_FEW_FOLLOWERS;
}

static bool has_write_command(const struct shard_request *q, bool counts_scripts)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if ((q->commands[i]->flags & CF_WRITE) != 0 && !mirror_is_record_command(q->commands[i]) &&
            (counts_scripts || !command_is_script(q->commands[i])))
            return true;
    return false;
}

void mirror_record_client_write(struct shard *s, const struct shard_request *q)
{
    if (q->is_import || !has_write_command(q, true) || !mirror_tracks_writes(s)) return;
    if (!IS_MUTANT(s->config.mutant, mirror_untracked)) mirror_set_write_record(s, true);
}

bool mirror_has_write_record(struct shard *s)
{
    struct item item;

    return find_write_record(s, &item) != RECORD_ABSENT;
}

bool mirror_is_import_target(struct shard *s)
{
    struct item item;

    return s->evict.options.is_mirror && find_write_record(s, &item) == RECORD_UNWRITTEN;
}

/* An import's first write creates the write record (mirror.h). So in a shard without that record,
 * any key was written by an ordinary client. */
bool mirror_was_written(struct shard *s)
{
    struct item item;
    const enum write_record record = find_write_record(s, &item);

    return record == RECORD_WRITTEN || (record == RECORD_ABSENT && store_key_count(s->store) > 0);
}

void mirror_set_write_record(struct shard *s, bool is_written)
{
    emit_item(s, (struct bytes){record_key, 1}, is_written ? BYTES_OF("\1") : BYTES_OF("\0"));
    s->untracked_term.v = 0;
}

/* ---- admitting requests ---- */

static bool has_old_metadata(const struct shard *s)
{
    const struct meta_shard *record = shard_meta_record(s);
    return record != NULL && shard_raft_status(s).config.version > record->version;
}

enum shard_refusal mirror_check_request(struct shard *s, const struct shard_request *q)
{
    struct item item;

    if (!mode_has(s, CAPABILITY_MIRROR) || !has_write_command(q, true)) return SHARD_ACCEPTED;
    if (has_old_metadata(s)) return SHARD_BEHIND;
    if (q->is_import && s->evict.options.is_mirror && find_write_record(s, &item) == RECORD_ABSENT)
        return create_write_record(s);
    return SHARD_ACCEPTED;
}

enum error_code shard_mirror_refusal(const struct shard *s, const struct shard_request *q)
{
    if (q->is_import == s->evict.options.is_mirror || !has_write_command(q, q->is_import))
        return ERROR_NONE;
    if (q->is_import)
        return IS_MUTANT(s->config.mutant, mirror_unfenced) ? ERROR_NONE : ERROR_NOT_MIRROR;
    return ERROR_MIRROR;
}

/* ---- commands ---- */

/* Executes MIRROR POSITION name, or MIRROR ADVANCE name old new. */
static void run_position_command(struct shard *s, const struct command_call *call)
{
    const struct bytes name = call->args[2];
    const bool advances = call->command->id == COMMAND_MIRROR_ADVANCE;
    uint8_t scratch[SYSTEM_KEY_MAX] = {SYSTEM_MIRROR};
    struct item item;

    if (name.len == 0 || name.len >= sizeof scratch ||
        (advances && call->args[4].len >= sizeof scratch)) {
        s->ops->reply_error(s, call->reply, ERROR_POSITION_SIZE, NULL);
        return;
    }
    memcpy(scratch + 1, name.at, name.len);
    const struct bytes key = {scratch, 1 + name.len};
    const bool found = find_item(s, key, &item);
    const struct bytes stored = found ? item.value : BYTES_OF("");

    s->ops->record_read(s, found, &item);
    if (!advances) {
        reply_bulk(call->reply, stored);
    } else if (!bytes_equal(stored, call->args[3]) &&
               !IS_MUTANT(s->config.mutant, mirror_unchecked)) {
        s->ops->reply_error(s, call->reply, ERROR_POSITION_MOVED, NULL);
    } else {
        if (mode_has(s, CAPABILITY_MERGES_WRITES) && !mirror_has_write_record(s))
            mirror_set_write_record(s, false);
        emit_item(s, key, call->args[4]);
        reply_ok(call->reply);
    }
}

/* Executes this shard's part of MIRROR WRITTEN or MIRROR RESET. */
static void run_written_command(struct shard *s, const struct command_call *call)
{
    struct item item;
    const enum write_record record = find_write_record(s, &item);

    s->ops->record_read(s, false, NULL);
    reply_int(call->reply, mirror_was_written(s));
    if (call->command->id == COMMAND_MIRROR_RESET && record == RECORD_WRITTEN)
        mirror_set_write_record(s, false);
}

static bool has_current_token(const struct shard *s, int64_t token)
{
    const struct meta_shard *record = shard_meta_record(s);

    return record == NULL || record->import_token == (uint64_t)token ||
           IS_MUTANT(s->config.mutant, mirror_ignores_token, mirror_paxos_ignores_token);
}

static enum error_code write_effects(struct shard *s, const struct command_call *call)
{
    int64_t token = 0, source_ms = 0;

    if (!HAS_HOOK(s, write_mirrored)) return ERROR_MIRROR_WRITE_MODE;
    if (call->n_args > 6 || (call->n_args == 6 && call->args[3].len > 0)) return ERROR_SYNTAX;
    if ((call->n_args > 4 && !parse_i64(call->args[4], &token)) ||
        (call->n_args > 5 && !parse_i64(call->args[5], &source_ms)))
        return ERROR_NOT_INT;
    if (!has_current_token(s, token)) return ERROR_MIRROR_TOKEN;
    if (call->n_args < 6) return s->mode->hooks.write_mirrored(s, call, call->args[3]);
    mirror_record_progress(s, call->now, source_ms);
    return ERROR_NONE;
}

/* Executes MIRROR WRITE key effects [token [source-time-ms]]. */
static void run_write_command(struct shard *s, const struct command_call *call)
{
    /* Building the log entry inside the receive buffer would overwrite the effects. */
    s->eval.borrowed_block = NULL;
    const enum error_code refusal = write_effects(s, call);
    *call->aborted = refusal != ERROR_NONE;
    if (refusal != ERROR_NONE)
        s->ops->reply_error(s, call->reply, refusal, NULL);
    else
        reply_ok(call->reply);
}

void mirror_run_command(void *ctx, const struct command_call *call)
{
    struct shard *s = ctx;

    s->eval.must_confirm_leader = true;
    if ((call->command->flags & CF_WRITE) != 0 && !call->is_import)
        s->ops->reply_error(s, call->reply, ERROR_NOT_IMPORT, NULL);
    else if (call->command->id == COMMAND_MIRROR_APPLY && !mode_has(s, CAPABILITY_LEADER))
        s->ops->reply_error(s, call->reply, ERROR_MIRROR_APPLY_MODE, NULL);
    else if (call->command->id == COMMAND_MIRROR_APPLY)
        mirror_apply(s, call);
    else if (call->command->id == COMMAND_MIRROR_ADVANCE && mode_has(s, CAPABILITY_SLOT_OWNERS))
        s->ops->reply_error(s, call->reply, ERROR_POSITION_MODE, NULL);
    else if (call->command->id == COMMAND_MIRROR_WRITE)
        run_write_command(s, call);
    else if (mirror_is_record_command(call->command))
        mirror_run_record_command(s, call);
    else if (call->command->id == COMMAND_MIRROR_STATUS)
        mirror_reply_status(s, call);
    else if ((call->command->flags & CF_FANOUT) != 0)
        run_written_command(s, call);
    else
        run_position_command(s, call);
}
