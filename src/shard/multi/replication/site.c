/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a site (one server's replica of a MODE multi shard) and its
 * connection to the replication core. This file also handles client positions and removes
 * the tombstones of string keys. */
#include "shard/multi/site.h"

#include "base/hash.h"
#include "crdt/array_insert.h"
#include "meta/meta.h"
#include "shard/mirror/mirror.h"
#include "shard/multi/replication/site_holdings.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_rejoin.h"
#include "shard/multi/replication/site_unsent.h"
#include "shard/multi/site_private_extents.h"
#include "shard/replica/repair.h"
#include "shard/rtt.h"

enum {
    SAVED_FORMAT = 1,
    CLEANUP_KEYS_PER_ENTRY = 128,
    CLEANUP_SEARCH_STEPS = 512,
    WAL_READ_BYTES_MAX = 4 << 20,
    WAL_CACHE_IDLE_MS = 1000, /* Entries from the WAL are freed if unused for this long. */
    /* An entry of tombstone removals costs CLEANUP_ENTRY_UNITS of work (replica_budget.h), plus one
     * unit for each CLEANUP_UNIT_BYTES of the entry. */
    CLEANUP_ENTRY_UNITS = 32,
    CLEANUP_UNIT_BYTES = 32,
};

/* ---- creation, saving and configuration ---- */

static enum causal_lookup_result get_replicated_entry(void *ctx, struct log_index index,
                                                      struct causal_entry *out);

static bool can_send_to_peer(void *ctx, struct server_id peer)
{
    return shard_send_space(ctx, peer) > 0;
}

struct causal *site_core_new(struct shard *s, struct bytes saved, struct log_index base)
{
    struct causal_config config = s->config.causal;

    config.mem = s->config.mem;
    config.self = s->config.self;
    config.deliver = site_accept_remote_entry;
    config.entry_at = get_replicated_entry;
    config.may_send = can_send_to_peer;
    config.ctx = s;
    return causal_new(&config, saved, base);
}

/* Makes all the site's byte buffers empty, and frees their memory. */
static void reset_buffers(struct site *site, struct mem *mem)
{
    /* clang-format off */
    struct buf *const all[] = {
        &site->value_buf, &site->found_key, &site->appends.key, &site->appends.batch.entries,
        &site->meta, &site->value_encoded, &site->seen, &site->merged_value, &site->expanded,
        &site->del_search.key, &site->del_search.field, &site->merge_source,
        &site->intent.bit_ranges, &site->intent.encoded, &site->to_restore,
        &site->to_restore_after_transfer, &site->ttl_extensions, &site->hidden_types,
        &site->extents_to_release, &site->message_bodies, &site->remote.bulk_writes,
        &site->wal_cache.bytes};
    /* clang-format on */
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        buf_free(all[i]);
        *all[i] = buf_new(mem);
    }
}

static struct site *site_new(struct shard *s, bool lww, struct bytes saved, struct log_index base)
{
    struct mem *mem = s->config.mem;
    struct site *site = mem_alloc_zeroed(mem, sizeof *site);
    site->is_lww = lww;
    site->ready = true;
    site->conflict_policy = lww ? CONFLICT_LWW : CONFLICT_SIBLINGS;
    s->view.multi_master = &site_view_callbacks;
    site->causal = site_core_new(s, saved, base);
    /* This server saved the replication state itself, so that state must decode. */
    check(site->causal != NULL);
    site->cell = cell_new(mem, lww);
    site->element = cell_new(mem, false);
    site->stamp_deltas = site->replicated.vector = site->first_lost = version_vector_new(mem);
    site->crdt_buffers = crdt_buffers_new(mem);
    reset_buffers(site, mem);
    return site;
}

static void free_wal_cache(struct site *site, struct mem *mem)
{
    struct site_wal_cache *b = &site->wal_cache;

    for (uint32_t i = 0; i < b->n; i++)
        block_unref(b->entries[i].block);
    mem_free(mem, b->entries, b->cap * sizeof *b->entries);
    buf_free(&b->bytes);
    b->entries = NULL;
    b->n = b->cap = 0;
}

/* Returns the number of other replicas in the list of replicas. */
static uint32_t count_peers(const struct shard *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->site->n_ids; i++)
        n += s->site->ids[i].v != s->config.self.v;
    return n;
}

void site_free(struct shard *s)
{
    struct site *site = s->site;

    s->config.budget->n_links -= count_peers(s);
    s->config.budget->buffered_bytes -= site->remote.buffered_bytes;
    site_remote_free(s);
    site_recovery_free(s);
    site_loss_free(s);
    version_vector_free(&site->first_lost);
    site_rejoin_free(s);
    site_holdings_free(s);
    causal_free(site->causal);
    site_transfer_free(s);
    site_conflicts_free(s);
    site_recent_deletes_free(s);
    site_ttl_extensions_free(s);
    if (site->digest_decoder != NULL) site_on_digest_done(s);
    mem_free(s->config.mem, site->messages, site->messages_cap * sizeof *site->messages);
    free_wal_cache(site, s->config.mem);
    merge_function_free(site->merge_script);
    cell_free(&site->cell);
    cell_free(&site->element);
    version_vector_free(&site->stamp_deltas);
    version_vector_free(&site->replicated.vector);
    crdt_buffers_free(&site->crdt_buffers);
    reset_buffers(site, s->config.mem);
    mem_free(s->config.mem, site, sizeof *site);
    s->site = NULL;
}

/* In a checkpoint, this data follows the Raft membership: u8 format, u8 flags (1 for
 * last-writer-wins, 2 for ready, 4 for lost writes), with flag 4 a blob with the vector
 * `first_lost`, then the output of causal_save(). */
void site_encode_saved_state(const struct shard *s, struct causal *c, struct buf *out)
{
    const struct site *site = s->site;
    const bool has_lost = site->first_lost.n > 0 && s->config.meta != NULL &&
                          s->config.meta->cluster.feature_level >= META_FEATURE_WAL_SUMMARY;

    buf_put_u8(out, SAVED_FORMAT);
    buf_put_u8(out,
               (uint8_t)(site->is_lww | (site->ready || site->has_caught_up) << 1 | has_lost << 2));
    if (has_lost) {
        struct buf vector = buf_new(s->config.mem);
        version_vector_encode(&vector, &site->first_lost);
        buf_put_blob(out, buf_bytes(&vector));
        buf_free(&vector);
    }
    causal_save(c, out);
}

void site_save(struct shard *s, struct buf *out)
{
    /* Report to the replication state machine that the log is durable up to `applied`,
     * because the checkpoint covers it that far. */
    causal_on_durable(s->site->causal, s->applied);
    site_encode_saved_state(s, s->site->causal, out);
}

struct bytes site_saved_core_state(struct bytes extra)
{
    struct cursor in = cursor_of(extra);
    struct raft_config config;
    struct bytes lost;
    uint8_t format, flags;

    const bool ok = raft_config_decode_next(&in, &config) && get_u8(&in, &format) &&
                    get_u8(&in, &flags) && ((flags & 4) == 0 || get_blob(&in, &lost));
    check(ok);
    return (struct bytes){in.at, cursor_remaining(&in)};
}

struct cell_decoder *site_cell_decoder_new(struct shard *s, const struct store_base *base)
{
    struct causal *core = site_core_new(s, site_saved_core_state(base->extra), base->index);
    struct buf vector = buf_new(s->config.mem);

    /* This server saved the replication state itself, so that state must decode. */
    check(core != NULL);
    struct cell_decoder *cells = cell_decoder_new(s->config.mem, s->site->is_lww,
                                                  causal_writers(core));
    version_vector_encode(&vector, causal_logged_vector(core));
    cells->position = hash64(buf_bytes(&vector));
    buf_free(&vector);
    causal_free(core);
    return cells;
}

/* The hash of the checkpoint (digest) leaves out data that expires before the end of the
 * current minute. Replicas remove expired data at different times, and this common cutoff
 * keeps their digests comparable. */
struct kv_job *site_create_digest_job(struct shard *s)
{
    const struct store_base base = store_checkpoint_base(s->store);
    struct site *site = s->site;

    site->digest_decoder = site_cell_decoder_new(s, &base);
    site->digest_decoder->expiry_cutoff_ms = (s->wall.ms / MINUTE_MS + 1) * MINUTE_MS;
    struct kv_job *job = store_digest_job(s->store, site->digest_decoder, false);
    if (job == NULL) site_on_digest_done(s);
    return job;
}

void site_on_digest_done(struct shard *s)
{
    cell_decoder_free(s->site->digest_decoder);
    s->site->digest_decoder = NULL;
}

bool site_load_checkpoint(struct shard *s, struct cursor saved, struct log_index base)
{
    struct bytes lost = {0};
    uint8_t format, flags;

    if (!get_u8(&saved, &format) || format != SAVED_FORMAT) return false;
    if (!get_u8(&saved, &flags) || flags > 7) return false;
    if ((flags & 4) != 0 && !get_blob(&saved, &lost)) return false;
    s->site = site_new(s, flags & 1, (struct bytes){saved.at, cursor_remaining(&saved)}, base);
    mode_select(s, &shard_multi_mode);
    s->site->ready = (flags & 2) != 0;
    struct cursor in = cursor_of(lost);
    return lost.len == 0 || version_vector_decode(&in, &s->site->first_lost);
}

void site_set_policy(struct shard *s, const struct policy *p)
{
    if (s->site == NULL)
        s->site = site_new(s, p->conflict == CONFLICT_LWW, (struct bytes){NULL, 0},
                           (struct log_index){0});
    mode_select(s, &shard_multi_mode);
    check(s->site->is_lww == (p->conflict == CONFLICT_LWW));
    s->site->conflict_policy = p->conflict;
    s->is_strict = p->strict;
    s->site->has_whole_documents = p->has_whole_documents;
    if (bytes_equal(buf_bytes(&s->site->merge_source), p->script)) return;
    merge_function_free(s->site->merge_script);
    s->site->merge_script = NULL;
    buf_set(&s->site->merge_source, p->script);
}

void shard_set_sites(struct shard *s, uint64_t version, const struct server_id *ids, uint32_t n)
{
    struct site *site = s->site;

    s->config.budget->n_links -= count_peers(s);
    /* A new replica may lack the seal of an ADOPT. */
    s->reshard.may_be_sealed = true;
    site->ids_version = version;
    site->n_ids = n;
    check(n <= CAUSAL_SITES_MAX);
    memmove(site->ids, ids, n * sizeof *ids);
    s->config.budget->n_links += count_peers(s);
    site_recovery_on_members_changed(s);
    site->replicated.may_have_changed = true;
    /* Add 1, because causal_set_members() reserves version 0 for "no list yet". */
    causal_set_members(site->causal, version + 1, ids, n, site->ready);
    for (uint32_t i = 0; i < n && s->config.meta != NULL; i++)
        causal_set_peer_distant(site->causal, ids[i],
                                !meta_same_region(s->config.meta, s->config.self, ids[i]));
}

bool site_find_peer_status(const struct shard *s, struct server_id id,
                           struct causal_peer_status *out)
{
    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, out); i++)
        if (out->id.v == id.v) return true;
    return false;
}

bool shard_has_all_writes_of(const struct shard *s, struct server_id leaver)
{
    struct causal_peer_status site;

    /* In MODE paxos every acknowledged write is on a majority, so the leaving server has
     * no writes that the others need. */
    if (s->site == NULL) return true;
    return site_find_peer_status(s, leaver, &site) && site.has_same_members &&
           site.n_to_receive == 0;
}

bool shard_are_sites_ready(const struct shard *s, const struct server_id *ids, uint32_t n)
{
    struct causal_peer_status site;

    for (uint32_t i = 0; i < n && s->site != NULL; i++) {
        const bool self = ids[i].v == s->config.self.v;
        if (self ? !s->site->ready
                 : !site_find_peer_status(s, ids[i], &site) || !site.has_same_members)
            return false;
    }
    return true;
}

/* ---- log access for the replication core ---- */

void site_on_log_discarded(struct shard *s)
{
    causal_on_log_compacted(s->site->causal, (struct log_index){s->applied.v + 1});
}

/* Gets an entry from the last WAL read. Those entries stay in memory until the next
 * read. */
static bool get_cached_wal_entry(struct shard *s, struct log_index index, struct raft_entry *out)
{
    struct site_wal_cache *b = &s->site->wal_cache;

    if (index.v < b->first_index.v || index.v - b->first_index.v >= b->n) return false;
    *out = b->entries[index.v - b->first_index.v];
    b->last_used_at = s->now;
    return true;
}

void site_on_entries_loaded(struct shard *s, const struct wal_read_result *done)
{
    struct site_wal_cache *b = &s->site->wal_cache;
    const uint32_t n = done->failed ? 0 : done->n_records;
    uint64_t bytes = 0;

    free_wal_cache(s->site, s->config.mem);
    for (uint32_t i = 0; i < n; i++)
        if (done->records[i].block == NULL) bytes += done->records[i].body.len;
    buf_reserve(&b->bytes, bytes);
    b->entries = mem_alloc(s->config.mem, n * sizeof *b->entries);
    b->cap = n;
    b->last_used_at = s->now;
    for (uint32_t i = 0; i < n; i++) {
        struct raft_entry e;
        if (!shard_decode_wal_entry(&done->records[i], &e)) break;
        if (i == 0) b->first_index = e.index;
        e.block = block_ref(done->records[i].block);
        if (e.block == NULL) {
            uint8_t *const at = b->bytes.at + b->bytes.len;
            buf_put(&b->bytes, e.payload.at, e.payload.len);
            e.payload.at = at;
        }
        b->entries[b->n++] = e;
    }
    s->site->is_reading_wal = false;
    /* If the failed WAL read was not for the replication core, the entries that the core needs may
     * still be readable. The core then requests them again. */
    const bool was_for_unsent = site_unsent_on_wal_read(s, done->failed || (n > 0 && b->n == 0));
    const bool was_for_feed = s->site->feed_load.running.v != 0;
    if (was_for_feed) site_feed_on_wal_read(s);
    if (s->site->core_awaits_wal)
        causal_on_entries_loaded(s->site->causal, b->n > 0 || was_for_feed || was_for_unsent);
    s->site->core_awaits_wal = false;
}

bool site_get_log_entry(struct shard *s, struct log_index index, struct raft_entry *out)
{
    return raft_entry_at(s->raft, index, out) || get_cached_wal_entry(s, index, out);
}

bool site_decode_stamp(const struct shard *s, const struct raft_entry *entry, struct stamp *out)
{
    struct bytes meta;

    if (entry->kind != RAFT_COMMAND) return false;
    (void)entry_effects_cursor(entry->payload, &meta);
    return stamp_decode(meta, &s->site->stamp_deltas, out);
}

void site_request_wal_read(struct shard *s, struct log_index from, struct shard_out *out)
{
    /* Read at most one flow control window, which is this replica's share of memory. */
    const uint64_t window = s->config.budget->window_bytes;

    /* Only one read from the WAL runs at a time. The caller asks again later. */
    if (s->site->is_reading_wal) return;
    s->site->is_reading_wal = out->load_wanted = true;
    out->load = (struct raft_load){from, raft_last_index(s->raft),
                                   window < WAL_READ_BYTES_MAX ? window : WAL_READ_BYTES_MAX};
}

static enum causal_lookup_result get_replicated_entry(void *ctx, struct log_index index,
                                                      struct causal_entry *out)
{
    struct raft_entry e;
    struct bytes meta;

    if (!site_get_log_entry(ctx, index, &e)) return CAUSAL_ENTRY_ON_DISK;
    if (e.kind != RAFT_COMMAND) return CAUSAL_ENTRY_LOCAL;
    (void)entry_effects_cursor(e.payload, &meta);
    if (meta.len == 0) return CAUSAL_ENTRY_LOCAL;
    out->payload = e.payload;
    out->block = e.block;
    return CAUSAL_ENTRY_FOUND;
}

/* ---- client positions ---- */

/* Other replicas cannot interpret this replica's log indexes. So a client's position is
 * the id (dot) of this replica's last durable write: the writer is stored in the `term`
 * field and the sequence number in `index`. A replica that has this write also has
 * everything that the writer had seen before. `is_committed` is false at a sealed replica,
 * because the END of a resharding may not include an empty entry that follows the seal. */
static struct shard_position dot_to_position(const struct shard *s, struct dot dot)
{
    return (struct shard_position){{dot.n}, {dot.writer}, !s->reshard.may_be_sealed};
}

struct shard_position site_durable_position(const struct shard *s, struct log_index reply_index)
{
    (void)reply_index;
    const uint64_t writer = causal_last_own_dot(s->site->causal).writer;
    const struct version_vector *durable = causal_durable_vector(s->site->causal);

    return dot_to_position(s, (struct dot){writer, version_vector_get(durable, writer)});
}

/* Returns whether this replica's last write follows all writes that the replica has received. */
static bool has_current_position(struct shard *s)
{
    struct stamp next;

    causal_next_stamp(s->site->causal, s->wall, &next);
    return next.n_deps == 0 && causal_last_own_dot(s->site->causal).n > 0;
}

/* If this replica has received other replicas' writes since its own last write, this
 * function logs an empty entry that depends on them. The id of that entry then covers all
 * the data. The entry may not be durable yet. */
struct shard_position shard_session_position(struct shard *s)
{
    if (s->site != NULL && s->steps.is_suspended && has_current_position(s))
        return dot_to_position(s, causal_last_own_dot(s->site->causal));
    if (s->site != NULL) site_finish_entry(s);
    if (s->site == NULL || !site_can_append(s)) return (struct shard_position){0};
    evaluation_begin_entry(s, s->wall);
    causal_next_stamp(s->site->causal, s->wall, &s->site->stamp);
    struct dot dot = causal_last_own_dot(s->site->causal);
    if (s->site->stamp.n_deps > 0 || dot.n == 0) {
        site_stamp_entry(s);
        dot = s->site->stamp.dot;
        shard_end_entry(s);
    }
    return dot_to_position(s, dot);
}

uint32_t site_count_acked_replicas(const struct shard *s, const struct shard_position *p)
{
    return causal_count_acks(s->site->causal, (struct dot){p->term.v, p->index.v});
}

/* ---- tombstone removal ---- */

static bool has_cleanup_budget(const struct shard *s)
{
    return s->config.budget->cleanup_units < s->config.budget->work_max;
}

/* Logs the current entry of tombstone removals, and charges it to the budget. */
static void end_cleanup_entry(struct shard *s)
{
    if (s->next_entry.buf.len > 0)
        s->config.budget->cleanup_units += CLEANUP_ENTRY_UNITS +
                                           s->next_entry.buf.len / CLEANUP_UNIT_BYTES;
    shard_end_entry(s);
}

/* Logs and replicates the positions of strings that have lost only some of their values or
 * increments to expiry. No write has made that change, so the full feed would not report it. */
static void log_rereads(struct shard *s, struct wall_time now, struct bytes places)
{
    static const uint8_t key[] = {SYSTEM_REREAD};
    struct effect put = system_item_put((struct bytes){key, sizeof key}, BYTES_OF(""), true);
    const struct effect delete = {.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = put.key};

    if (places.len == 0 || !s->site->ready || !shard_has_feature(s, META_FEATURE_FULL_FEED)) return;
    evaluation_begin_entry(s, now);
    for (struct cursor in = cursor_of(places); get_bytes(&in, sizeof(uint64_t), &put.value);) {
        shard_emit_effect(s, &put);
        shard_emit_effect(s, &delete);
    }
    end_cleanup_entry(s);
}

/* Cleans up the next string key that has tombstones or expired versions from before
 * `before_ms`. Removes them, provided that every replica has received the key's last
 * change (log index at most `seen`). Returns true if the caller should continue with
 * another key. Appends the key's position to `rereads` if only a part of the key has expired. */
static bool clean_next_string_key(struct shard *s, int64_t before_ms, struct log_index seen,
                                  uint32_t *steps, struct buf *rereads)
{
    struct crdt_hidden_element first;
    struct effect out;
    struct bytes key;
    struct item item;

    if (!store_next_expired_key(s->store, (struct wall_time){before_ms}, steps, &key)) return false;
    const bool was_key = site_load_stored_cell(s, key, &item);
    if (meta_is_crdt_collection(item.meta)) return false;
    /* Some replica may not have received the key's last change yet, so try again
     * later. */
    if (item.changed_at_index.v > seen.v) return false;
    const bool has_expired_part = crdt_cell_next_hidden_expiry(&s->site->cell, 0, &first) &&
                                  first.expires_at_ms < before_ms;
    if (has_expired_part && mirror_is_import_target(s)) return false;
    cell_remove_garbage(&s->site->cell, before_ms);
    site_cell_to_effect(s, key, was_key, &out);
    if (out.kind == EFFECT_PUT && out.expires_at_ms == item.expires_at_ms) return false;
    if (out.kind == EFFECT_DELETE && was_key) out.flags |= EFFECT_EXPIRED;
    if (out.kind == EFFECT_DELETE && was_key) site_record_expired_event(s, out.key);
    if (has_expired_part && out.kind != EFFECT_DELETE && out.type != ITEM_TOMBSTONE)
        buf_put_u64(rereads, key_position_of(key).v);
    shard_emit_effect(s, &out);
    return true;
}

/* Cleans up the next key that has tombstones or expired data to remove, if that key is a
 * collection. This uses a separate log entry, because unlike the cleanup of strings it
 * may have to be replicated. */
static bool clean_next_collection(struct shard *s, struct wall_time now,
                                  struct stable_point settled, uint32_t *steps)
{
    struct bytes key;
    struct item item;

    if (!site_can_append(s) || !s->site->ready) return false;
    if (!store_next_expired_key(s->store, (struct wall_time){settled.time_ms}, steps, &key))
        return false;
    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    evaluation_begin_entry(s, now);
    const bool any = site_collection_clean_up(s, key, settled);
    /* A search for elements to remove is work, even if it logs nothing. */
    if (any) s->config.budget->cleanup_units += CLEANUP_ENTRY_UNITS;
    end_cleanup_entry(s);
    return any;
}

/* Releases the queued private extents. Returns true if the budget has ended first. */
static bool release_extents(struct shard *s, struct wall_time now)
{
    /* A state transfer queues extents of the new store, which is not in use yet. */
    if (s->site->receiver != NULL) return false;
    while (s->site->extents_to_release.len > 0 && site_can_append(s) && s->site->ready) {
        if (!has_cleanup_budget(s)) return true;
        evaluation_begin_entry(s, now);
        site_release_queued_extent(s);
        s->config.budget->cleanup_units += CLEANUP_ENTRY_UNITS;
        end_cleanup_entry(s);
    }
    return false;
}

bool site_remove_expired(struct shard *s, struct wall_time now)
{
    struct stable_point settled = causal_stable_point(s->site->causal);
    uint32_t steps = CLEANUP_SEARCH_STEPS, n = 0;

    settled.time_ms -= s->config.clock_skew_ms;
    const bool worked = has_cleanup_budget(s) && site_bulk_run_background_step(s, settled);
    const bool has_more_extensions = site_apply_ttl_extensions(s);
    if (site_run_queued_restores(s) || has_more_extensions) return true;
    /* A replica that is leaving, or has returned and not caught up, leaves the cleanup to the
     * others. Its cleanup writes might reach no member, and would be reported as lost. */
    if (s->site->rejoin != NULL) return worked;
    site_clean_hidden_types(s, settled);
    if (release_extents(s, now)) return true;
    for (; n < CLEANUP_KEYS_PER_ENTRY && site_can_append(s); n++) {
        const bool first = n == 0;

        if (!has_cleanup_budget(s)) return true;
        struct buf rereads = buf_new(mem_temporary(s->config.mem));
        evaluation_begin_entry(s, now);
        site_mark_entry_local(s);
        while (n < CLEANUP_KEYS_PER_ENTRY &&
               clean_next_string_key(s, settled.time_ms, settled.index, &steps, &rereads))
            n++;
        if (first) dedup_remove_old_ids(s);
        end_cleanup_entry(s);
        log_rereads(s, now, buf_bytes(&rereads));
        buf_free(&rereads);
        if (!clean_next_collection(s, now, settled, &steps)) break;
    }
    return worked || n >= CLEANUP_KEYS_PER_ENTRY || steps == 0;
}

/* ---- messages between replicas ---- */

void site_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up)
{
    if (lost) causal_on_peer_disconnected(s->site->causal, peer, s->now);
    if (up) causal_on_peer_connected(s->site->causal, peer, s->now);
    if (up && !lost) site_transfer_on_reconnect(s, peer);
}

bool site_receive(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                  bool has_space, struct wall_time wall)
{
    (void)has_space;
    /* This replica has not finished starting, so drop the message. The sender will
     * retransmit. */
    if (!s->site->has_started) return true;
    evaluation_flush_shared_entry(s);
    if (site_is_transfer_message(body)) {
        if (shard_is_corrupt(s)) {
            repair_on_refused_transfer(s);
            return true;
        }
        const bool is_valid = site_transfer_receive(s, from, body, block);
        if (site_transfer_can_work(s)) replica_budget_enqueue(s);
        return is_valid;
    }
    /* Use the current time. s->wall is from the last iteration, so after a long command
     * the received timestamps would be rejected as future timestamps. */
    const bool is_valid = causal_receive(s->site->causal, from, body, block, s->now,
                                         s->wall.ms != 0 ? wall : s->wall);
    site_remote_after_delivery(s);
    return is_valid;
}

static struct causal_msg *add_message(struct shard *s)
{
    struct site *site = s->site;

    site->messages = array_insert_gap(s->config.mem, site->messages, &site->n_messages,
                                      &site->messages_cap, site->n_messages,
                                      sizeof *site->messages);
    return &site->messages[site->n_messages - 1];
}

void site_send(struct shard *s, struct server_id to, struct bytes body)
{
    struct site *site = s->site;

    if (site->n_messages == 0) site->message_bodies.len = 0;
    *add_message(s) = (struct causal_msg){
        .to = to, .body = {(const uint8_t *)(uintptr_t)site->message_bodies.len, body.len}};
    buf_put(&site->message_bodies, body.at, body.len);
}

/* Puts the messages queued by site_send() into `out`, followed by the replication
 * messages in `c`. */
static void emit_messages(struct shard *s, const struct causal_out *c, struct shard_out *out)
{
    struct site *site = s->site;

    /* Free the message buffer when idle, because a state transfer may have made it large. */
    if (site->n_messages == 0 && site->sender == NULL && site->receiver == NULL)
        buf_free(&site->message_bodies);
    for (uint32_t i = 0; i < site->n_messages; i++)
        site->messages[i].body.at = site->message_bodies.at + (uintptr_t)site->messages[i].body.at;
    for (uint32_t i = 0; i < c->n_msgs; i++)
        *add_message(s) = c->msgs[i];
    out->leaderless_msgs = site->messages;
    out->n_leaderless_msgs = site->n_messages;
    site->n_messages = 0;
}

/* Frees the entries from the last WAL read if they are no longer used. Returns when to
 * check again, or 0. */
static struct instant expire_wal_cache(struct shard *s)
{
    const struct instant until = {s->site->wal_cache.last_used_at.ns +
                                  WAL_CACHE_IDLE_MS * NS_PER_MS};

    if (s->site->wal_cache.cap == 0) return (struct instant){0};
    if (s->now.ns < until.ns) return until;
    free_wal_cache(s->site, s->config.mem);
    return (struct instant){0};
}

static void update_flow_stats(struct shard *s, const struct causal_out *c)
{
    struct replica_budget *b = s->config.budget;
    const uint64_t buffered = causal_buffered_bytes(s->site->causal);

    b->buffered_bytes += buffered - s->site->remote.buffered_bytes;
    s->site->remote.buffered_bytes = buffered;
    b->n_dropped += c->dropped;
    b->n_duplicates += c->duplicates;
}

void site_on_iteration(struct shard *s, struct wal *wal, struct shard_out *out)
{
    struct site *site = s->site;
    struct causal_out c;
    struct wall_time due;

    causal_on_durable(site->causal, s->applied);
    if (!site->has_started) site_recovery_before_start(s);
    /* A halted replica must still send its writes, or it could never leave the shard. */
    if (!site->has_started && (s->is_ready || (shard_is_halted(s) && s->wall.ms != 0))) {
        causal_finish_recovery(site->causal, s->now);
        site->has_started = true;
    }
    if (!site->has_started) return;
    site_unsent_on_iteration(s, wal, out);
    site_remote_on_iteration(s, out);
    site_feed_on_iteration(s, out);
    if (!shard_is_halted(s)) {
        site_transfer_on_iteration(s, out);
        if (site_transfer_can_work(s)) replica_budget_enqueue(s);
    }
    causal_set_window(site->causal, s->config.budget->window_bytes,
                      s->config.budget->announces_windows);
    causal_set_rtt(site->causal, shard_rtt_ns(s));
    const bool has_cleanup_due = (store_next_expiry_time(s->store, &due) && due.ms <= s->wall.ms) ||
                                 site->hidden_types.len > 0;
    /* A suspended request will log its entry with its own time (L3 in steps.h). */
    const struct wall_time wall = s->steps.is_suspended ? site->now : s->wall;
    causal_end_iteration(site->causal, s->now, wall, has_cleanup_due, &c);
    emit_messages(s, &c, out);
    update_flow_stats(s, &c);
    out->progressed = out->progressed || c.progressed;
    site->replicated.may_have_changed |= out->progressed;
    out->clock_ahead_peer = c.clock_ahead_peer;
    out->malformed_peer = site->malformed_sender;
    site->malformed_sender.v = 0;
    if (c.load_wanted) {
        site->core_awaits_wal = true;
        site_request_wal_read(s, c.load_from, out);
    }
    if (c.caught_up && !site->has_caught_up) site->has_caught_up = s->checkpoint.is_wanted = true;
    if (site->has_caught_up && !site->ready && !s->checkpoint.is_wanted && s->storage.job == NULL) {
        site->ready = true;
        shard_set_sites(s, site->ids_version, site->ids, site->n_ids);
    }
    if (c.transfer_source.v != 0) site_transfer_start(s, c.transfer_source);
    shard_out_wake_by(out, c.wake_at);
    if (!shard_is_halted(s)) shard_out_wake_by(out, site_transfer_wake_at(s));
    shard_out_wake_by(out, expire_wal_cache(s));
    site_recovery_on_iteration(s, out);
}
