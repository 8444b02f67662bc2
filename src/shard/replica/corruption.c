/* SPDX-License-Identifier: Apache-2.0 */
/* Handles requests and background work that meet corrupt records. See corruption.h. */
#include "shard/replica/corruption.h"

#include "shard/replica/repair.h"
#include "shard/replica/replica_budget.h"
#include "shard/replica/shard_internal.h"
#include "shard/txn/attachment.h"

void shard_scrub_start(struct shard *s)
{
    store_scrub_start(s->store);
}

bool shard_is_scrubbing(const struct shard *s)
{
    return store_is_scrubbing(s->store) && s->applied.v != 0 && !shard_is_halted(s);
}

void corruption_check_system_items(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_TXN);
    struct bytes key;
    struct item item;

    /* Read every transaction record. The store halts itself if one of them is corrupt. */
    while (store_walk(s->store, &w, &key, &item))
        continue;
}

bool corruption_delays_request(const struct shard *s)
{
    return corruption_was_encountered(s) &&
           (s->eval.has_deferred_read || shard_service(s) != SERVICE_LAST_RESORT);
}

/* ---- replacing corrupt keys ---- */

bool corruption_is_blind_write(const struct shard_request *q)
{
    if (q->n_commands != 1 || q->n_watches > 0) return false;
    const enum command_id id = q->commands[0]->id;
    return id == COMMAND_DEL || id == COMMAND_UNLINK || (id == COMMAND_SET && q->n_args[0] == 3);
}

/* Advances *at to the request's next key that is corrupt. Returns false at the end. */
static bool next_corrupt_key(struct shard *s, const struct shard_request *q, uint32_t *at)
{
    while ((*at = command_next_key(q->commands[0], *at, q->args[0], q->n_args[0])) != 0)
        if (q->args[0][*at].len <= KEY_MAX && !store_is_key_readable(s->store, q->args[0][*at]))
            return true;
    return false;
}

/* Logs the deletion of a corrupt key. Its type is unknown, so the delete is flagged as that of a
 * collection. Replicas that can read the key then free any pages that it has. */
static void emit_key_delete(struct shard *s, struct bytes key)
{
    const uint8_t flags = (s->view.get_page != NULL ? EFFECT_WAS_COLLECTION : 0) |
                          (store_key_count(s->store) == 0 ? EFFECT_WAS_TOMBSTONE : 0);

    shard_emit_effect(s, &(struct effect){.kind = EFFECT_DELETE, .flags = flags, .key = key});
    attachments_detach(s, key);
}

/* Replaces a corrupt key with an empty string, so that DEL finds the key and counts it as
 * deleted. */
static void emit_placeholder(struct shard *s, const struct shard_request *q, struct bytes key)
{
    if (q->commands[0]->id == COMMAND_SET) return;
    shard_emit_effect(
        s, &(struct effect){
               .kind = EFFECT_PUT, .flags = EFFECT_CREATED, .type = ITEM_STRING, .key = key});
}

/* A MODE multi write must list the versions that it replaces, and those are unreadable. The
 * key is therefore removed without replication. Other replicas would keep their versions, so
 * a replica with peers must be repaired instead. */
void corruption_remove_keys_locally(struct shard *s, const struct shard_request *q)
{
    if (s->mode->merge->status(s).has_peers || !corruption_is_blind_write(q)) return;
    for (uint32_t at = 0; next_corrupt_key(s, q, &at);) {
        evaluation_begin_entry(s, q->now);
        s->mode->hooks.mark_entry_local(s);
        emit_key_delete(s, q->args[0][at]);
        shard_end_entry(s);
        evaluation_begin_entry(s, q->now);
        emit_placeholder(s, q, q->args[0][at]);
        shard_end_entry(s);
    }
}

/* DEL reports whether a key existed, which is unknown in an unreadable range. DEL therefore waits
 * like a read while another replica may take over. */
static bool delete_awaits_successor(const struct shard *s, const struct shard_request *q)
{
    return q->commands[0]->id != COMMAND_SET && mode_has(s, CAPABILITY_LEADER) &&
           shard_service(s) != SERVICE_LAST_RESORT &&
           raft_get_peer_status(s->raft, 0, &(struct raft_peer_status){0});
}

void corruption_replace_keys(struct shard *s, const struct shard_request *q)
{
    if (HAS_HOOK(s, remove_corrupt_keys) || !corruption_is_blind_write(q) ||
        corruption_was_encountered(s) || delete_awaits_successor(s, q))
        return;
    for (uint32_t at = 0; next_corrupt_key(s, q, &at);) {
        emit_key_delete(s, q->args[0][at]);
        emit_placeholder(s, q, q->args[0][at]);
    }
    /* Removing the key tried to read it, in order to free its pages. Do not count that failed read
     * against the request. */
    s->eval.failures_before = store_read_failure_count(s->store);
}

/* ---- undoing ---- */

void corruption_truncate_entry(struct shard *s, size_t len)
{
    struct effect e;

    if (s->next_entry.block != NULL) {
        buf_put(&s->next_entry.buf, s->next_entry.block->bytes.at, len);
        block_unref(s->next_entry.block);
        s->next_entry.block = NULL;
    }
    s->next_entry.buf.len = len;
    store_discard_staged_from(s->store, s->next_entry.index);
    if (len > 0)
        for (struct cursor in = entry_effects_cursor(buf_bytes(&s->next_entry.buf), NULL);
             effect_decode(&in, &e) == EFFECT_OK;)
            store_stage(s->store, s->next_entry.index, &e);
    attachments_on_rollback(s);
}

bool corruption_run_or_halt(struct shard *s, void (*run)(const void *arg), const void *arg)
{
    struct store *const store = s->store;
    const uint64_t before = store_read_failure_count(store);

    if (shard_is_halted(s)) return false;
    if (!store_try_read(store, run, arg) || store_read_failure_count(store) != before) {
        /* A MODE multi state transfer points s->store to another store while it works. */
        s->store = store;
        store_halt(store);
        s->is_ready = false;
    }
    return !shard_is_halted(s);
}

/* ---- work without a client ---- */

bool corruption_try(struct shard *s, void (*run)(const void *arg), const void *arg)
{
    if (store_try_read(s->store, run, arg)) return true;
    /* Discard the entry that the call was building. Later calls skip the key. */
    if (!s->next_entry.is_open && !replica_budget_blocks_requests(s)) {
        store_discard_staged_from(s->store, (struct log_index){raft_last_index(s->raft).v + 1});
        s->next_entry.buf.len = 0;
        attachments_on_rollback(s);
    }
    return false;
}
