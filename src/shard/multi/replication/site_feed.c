/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the entries of the MODE multi change feed from a site's log and keys. See
 * site_feed.h.
 *
 * A snapshot needs no checkpoint in this mode, because no effect moves data between keys
 * without naming the data. Each entry of a snapshot first reports the new log entries, and
 * then scans further keys. A long snapshot therefore retains no log. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "meta/meta.h"
#include "replication/multi/peer_progress.h"
#include "shard/multi/replication/site_feed_keys.h"
#include "shard/replica/position.h"
#include "store/corruption.h"

/* ---- the log ---- */

/* Returns a number that identifies this site's log until the next restart. */
static uint32_t log_id(const struct shard *s)
{
    uint8_t start[sizeof s->config.causal.incarnation];

    store_u64le(start, s->config.causal.incarnation);
    return (uint32_t)hash64_seed((struct bytes){start, sizeof start}, s->config.self.v);
}

/* Moves the cursor's hint for this replica's log to the front of the hints. Returns a pointer to
 * the hint's log index, which may be 0. */
static struct log_index *promote_own_hint(const struct shard *s, struct site_feed_cursor *c)
{
    struct site_feed_hint own = {.log_id = log_id(s)};
    uint32_t i = 0;

    while (i < c->n_hints && c->hints[i].log_id != own.log_id)
        i++;
    if (i < c->n_hints)
        own = c->hints[i];
    else if (c->n_hints < SITE_FEED_HINTS_MAX)
        c->n_hints++;
    else
        i--;
    memmove(c->hints + 1, c->hints, i * sizeof *c->hints);
    c->hints[0] = own;
    return &c->hints[0].index;
}

/* Sets the cursor's first hint to an index at or before the first log entry that c->done
 * lacks. Returns false if the log does not go back far enough. */
static bool find_start_index(const struct shard *s, struct site_feed_cursor *c)
{
    const struct causal *core = s->site->causal;
    const struct log_index first = causal_first_unseen_index(core, &c->done);
    struct log_index *next = promote_own_hint(s, c);

    /* The replication core forgets old entries in whole ranges, so the log may still have the
     * entries from the cursor's hint on. Try the hint; any gap is detected while the log is
     * read. */
    if (!version_vector_covers(&c->done, causal_compacted_vector(core))) return next->v > 0;
    if (next->v < first.v) *next = first;
    return true;
}

static bool has_reported_all_log(const struct site_feed_cursor *c)
{
    return version_vector_covers(&c->done, &c->shown);
}

static bool can_add_more(const struct site_feed_builder *b)
{
    return site_feed_has_budget(b) && !site_feed_is_in_large_key(&b->cursor);
}

/* Returns whether `e` can be an effect of a replicated entry. The offset of the effect may
 * come from a forged id. */
static bool is_replicated_effect(const struct shard *s, const struct effect *e,
                                 const struct stamp *stamp)
{
    if ((e->flags & EFFECT_SYSTEM) != 0 || !site_is_collection_effect(e) || site_is_bulk_effect(e))
        return true;
    return site_collection_effect_is_valid(e, site_effect_to_write(e, stamp), s->site->is_lww);
}

static void remove_offset(struct version_vector *partial, uint64_t writer)
{
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < partial->n; i++)
        if (partial->at[i].writer != writer) partial->at[n_retained++] = partial->at[i];
    partial->n = n_retained;
}

/* Reports effects of an unreported log entry, and advances the cursor past them. Returns false
 * if the cursor's offset in the entry is invalid. */
static bool report_effects(struct site_feed_builder *b, struct bytes payload,
                           const struct stamp *stamp)
{
    struct site_feed_cursor *c = &b->cursor;
    const uint64_t offset = version_vector_get(&c->partial, stamp->dot.writer);
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct effect e;

    if (offset > payload.len) return false;
    if (offset > 0) in.at = payload.at + offset;
    for (; cursor_remaining(&in) > 0 && can_add_more(b); b->units_left--) {
        if (effect_decode(&in, &e) != EFFECT_OK) return false;
        if (offset > 0 && !is_replicated_effect(b->shard, &e, stamp)) return false;
        site_feed_report_effect(b, &e, stamp->dot);
    }
    if (cursor_remaining(&in) > 0) {
        version_vector_advance(&c->partial,
                               (struct dot){stamp->dot.writer, (uint64_t)(in.at - payload.at)});
        return true;
    }
    remove_offset(&c->partial, stamp->dot.writer);
    version_vector_advance(&c->done, stamp_last_dot(stamp));
    return true;
}

/* Returns false if the entry is not replicated. */
static bool get_stamp(struct shard *s, const struct raft_entry *entry, struct stamp *out)
{
    struct bytes meta = {NULL, 0};

    if (entry->kind == RAFT_COMMAND) (void)entry_effects_cursor(entry->payload, &meta);
    if (meta.len > 0) check(stamp_decode(meta, &s->site->stamp_deltas, out));
    return meta.len > 0;
}

/* Returns whether the cursor has reported another write with the entry's id. */
static bool has_reused_id(const struct site_feed_cursor *c, const struct stamp *stamp)
{
    return c->done_timestamp != 0 && stamp->time > c->done_timestamp &&
           version_vector_includes(&c->done, stamp->dot);
}

/* Checks the last log entry, which a cursor without unreported entries would never read. */
static bool ends_with_reused_id(struct shard *s, const struct site_feed_cursor *c)
{
    struct raft_entry entry;
    struct stamp stamp;

    return site_get_log_entry(s, raft_last_index(s->raft), &entry) &&
           get_stamp(s, &entry, &stamp) && has_reused_id(c, &stamp);
}

/* Reports the log entry at the cursor's first hint, or a part of that entry. */
static enum site_feed_result report_log_entry(struct site_feed_builder *b)
{
    struct shard *s = b->shard;
    struct site_feed_cursor *c = &b->cursor;
    struct log_index *next = &c->hints[0].index;
    struct raft_entry entry;
    struct stamp stamp;

    /* The remaining writes are not in this replica's log, because they came with a state
     * transfer. */
    if (next->v > raft_last_index(s->raft).v) return SITE_FEED_TRIMMED;
    if (!site_get_log_entry(s, *next, &entry)) {
        if (next->v <= s->site->feed_load.last_unreadable.v) return SITE_FEED_TRIMMED;
        if (next->v != s->site->feed_load.running.v) s->site->feed_load.wanted = *next;
        return SITE_FEED_NEEDS_WAL_READ;
    }
    const bool has_stamp = get_stamp(s, &entry, &stamp);
    if (has_stamp && has_reused_id(c, &stamp)) return SITE_FEED_FUTURE;
    if (has_stamp && !version_vector_includes(&c->done, stamp.dot)) {
        if (!version_vector_is_next(&c->done, stamp.dot)) return SITE_FEED_TRIMMED;
        if (c->done_timestamp != 0) c->done_timestamp = max_i64(c->done_timestamp, stamp.time);
        if (IS_MUTANT(s->config.mutant, site_feed_skips) && next->v > s->applied.v)
            version_vector_advance(&c->done, stamp_last_dot(&stamp));
        else if (!report_effects(b, entry.payload, &stamp))
            return SITE_FEED_MALFORMED;
        if (!version_vector_includes(&c->done, stamp.dot)) return SITE_FEED_ENTRY;
    }
    b->units_left--;
    next->v++;
    return SITE_FEED_ENTRY;
}

static enum site_feed_result report_log(struct site_feed_builder *b)
{
    enum site_feed_result result = SITE_FEED_ENTRY;

    while (result == SITE_FEED_ENTRY && can_add_more(b) && !has_reported_all_log(&b->cursor))
        result = report_log_entry(b);
    site_feed_close_key(b);
    if (has_reported_all_log(&b->cursor))
        b->cursor.hints[0].index.v = raft_last_index(b->shard->raft).v + 1;
    return result;
}

/* ---- reading the log from disk ---- */

bool site_feed_can_start_wal_read(const struct shard *s)
{
    return s->site->feed_load.wanted.v != 0 && !s->site->is_reading_wal;
}

void site_feed_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_feed_load *load = &s->site->feed_load;

    out->progressed = out->progressed || load->has_ended;
    load->has_ended = false;
    if (LIKELY(!site_feed_can_start_wal_read(s))) return;
    site_request_wal_read(s, load->wanted, out);
    load->running = load->wanted;
    load->wanted.v = 0;
}

void site_feed_on_wal_read(struct shard *s)
{
    struct site_feed_load *load = &s->site->feed_load;
    const struct site_wal_cache *back = &s->site->wal_cache;

    if ((back->n == 0 || back->first_index.v != load->running.v) &&
        load->running.v > load->last_unreadable.v)
        load->last_unreadable = load->running;
    load->running.v = 0;
    load->has_ended = true;
}

/* ---- the scan of a snapshot ---- */

/* Restarts the scan at the first key of its current place if the keys at that place have
 * changed. */
static void revalidate_scan_position(struct store *store, struct site_feed_scan *scan)
{
    struct key_walk w = {.at = scan->place,
                         .skip = scan->skip - 1,
                         .end = {scan->place.v + 1},
                         .includes_tombstones = true};
    struct bytes key;
    struct item item;

    if (scan->skip == 0) return;
    if (store_walk(store, &w, &key, &item)) {
        const struct hash128 hash = hash128(key);
        if (hash.lo == scan->last_key.lo && hash.hi == scan->last_key.hi) return;
    }
    scan->skip = 0;
}

/* Finds the scan's next item. In the full form, the request ids follow the keys. */
static bool find_scanned_item(struct site_feed_builder *b, struct key_walk *w, struct bytes *key,
                              struct item *item)
{
    if (key_position_kind(w->at) == POSITION_KEY) {
        if (store_walk(b->shard->store, w, key, item)) return true;
        if (w->is_paused) return false;
        *w = (struct key_walk){.at = system_kind_start(SYSTEM_DEDUP), .steps = w->steps};
    }
    w->end = system_kind_start(SYSTEM_DEDUP + 1);
    return b->is_full && store_walk(b->shard->store, w, key, item);
}

/* Reports the next keys of the snapshot. The scan also visits tombstones, so that they count
 * against the work budget. */
static void report_scanned_keys(struct site_feed_builder *b)
{
    struct site_feed_scan *scan = &b->cursor.scan;
    struct key_walk w = {.steps = WALK_STEPS, .includes_tombstones = true};
    struct bytes key;
    struct item item;

    revalidate_scan_position(b->shard->store, scan);
    while (scan->place.v != SITE_FEED_SCAN_END) {
        w.at = scan->place;
        w.skip = scan->skip;
        const bool found = find_scanned_item(b, &w, &key, &item);
        const struct key_position place = {found || w.is_paused ? w.at.v : SITE_FEED_SCAN_END};
        if (place.v != scan->place.v) scan->skip = 0;
        scan->place = place;
        if (!found || !can_add_more(b)) return;
        scan->skip++;
        scan->last_key = hash128(key);
        b->units_left--;
        if (key_position_kind(place) != POSITION_KEY)
            site_feed_report_request_id(b, key, item.value);
        else if (item.type != ITEM_TOMBSTONE)
            site_feed_report_scanned_key(b, key);
    }
}

/* ---- one entry ---- */

struct fill_entry_args {
    struct site_feed_builder *build;
    enum site_feed_result *result;
};

static void fill_entry(const void *arg)
{
    const struct fill_entry_args *call = arg;
    struct site_feed_builder *b = call->build;
    struct site_feed_cursor *c = &b->cursor;
    const bool scans = c->scan.is_active && c->scan.place.v != SITE_FEED_SCAN_END;
    const bool continues = site_feed_is_in_large_key(c);
    const int64_t step = (int64_t)replica_budget_step_units(b->shard);

    b->units_left = step;
    if (continues) site_feed_continue_large_key(b);
    *call->result = report_log(b);
    if (*call->result == SITE_FEED_NEEDS_WAL_READ && (scans || continues || b->units_left < step))
        *call->result = SITE_FEED_ENTRY;
    if (*call->result != SITE_FEED_ENTRY || !scans) return;
    /* Leave some budget for the key scan, even if reporting log entries has used it all. */
    if (b->units_left <= step / 4) b->units_left = step / 4 + 1;
    report_scanned_keys(b);
}

/* Returns whether only an old copy of the disk explains a lost write. The feed reports a write
 * after it is on disk, and a site without peers keeps the ids of corrupt writes (relog.h). A site
 * with peers can also lose writes in a repair, or when it is rebuilt as a mirror. */
static bool is_of_other_history(const struct shard *s, const struct shard_position *lost)
{
    return position_origin_server(lost).v == s->config.self.v &&
           (s->site->n_ids == 1 ||
            !(s->config.causal.needs_new_writer || s->evict.options.is_mirror));
}

/* Returns SITE_FEED_ENTRY if this site has all writes that the reader may have seen. */
static enum site_feed_result check_reader_not_ahead(const struct shard *s,
                                                    const struct version_vector *shown)
{
    const struct dot own = causal_last_own_dot(s->site->causal);
    enum site_feed_result result = SITE_FEED_ENTRY;

    if (own.n > 0 && version_vector_get(shown, own.writer) > own.n) return SITE_FEED_FUTURE;
    for (uint32_t i = 0; i < shown->n; i++) {
        const struct shard_position p = {.index = {shown->at[i].n}, .term = {shown->at[i].writer}};
        const enum shard_position_state state = site_check_position(s, &p);

        if (state == POSITION_LOST)
            return is_of_other_history(s, &p) ? SITE_FEED_FUTURE : SITE_FEED_LOST;
        if (state == POSITION_REACHED) continue;
        if (site_has_write_left_shard(s, &p)) return SITE_FEED_TRIMMED;
        result = SITE_FEED_BEHIND;
    }
    return result;
}

/* Sets the cursor from the requested id. Returns SITE_FEED_ENTRY if an entry is due. */
static enum site_feed_result init_cursor(struct shard *s, const struct site_feed_request *request,
                                         struct site_feed_cursor *c, struct site_feed_entry *out)
{
    const struct site *site = s->site;
    const struct bytes id = request->id;

    out->begins_snapshot = bytes_equal(id, BYTES_OF("0")) || bytes_equal(id, BYTES_OF("0-0"));
    const bool is_new = out->begins_snapshot || bytes_equal(id, BYTES_OF("$"));
    if (!is_new && !bytes_equal(id, BYTES_OF("1-0")) &&
        !site_feed_cursor_parse(id, s->config.group, c))
        return SITE_FEED_MALFORMED;
    if (store_corruption_status(s->store).is_halted) return SITE_FEED_CORRUPT;
    if (!s->is_ready || s->is_withheld || !site->has_started || !site->ready ||
        site->is_switching_store || site_has_partial_entry(s))
        return SITE_FEED_BUSY;
    evaluation_flush_shared_entry(s);
    const enum site_feed_result result = check_reader_not_ahead(s, &c->shown);
    if (result != SITE_FEED_ENTRY) return result;
    if (ends_with_reused_id(s, c)) return SITE_FEED_FUTURE;
    if (request->names_history && c->done_timestamp == 0)
        c->done_timestamp = max_i64(causal_max_timestamp(site->causal), 1);
    version_vector_merge(&c->shown, causal_logged_vector(site->causal));
    if (is_new) {
        version_vector_merge(&c->done, &c->shown);
        c->scan.is_active = out->begins_snapshot;
    } else if (has_reported_all_log(c) && !c->scan.is_active && !site_feed_is_in_large_key(c) &&
               !request->reports_idle) {
        return SITE_FEED_IDLE;
    }
    return find_start_index(s, c) ? SITE_FEED_ENTRY : SITE_FEED_TRIMMED;
}

static void begin_changes(const struct site_feed_request *request, struct site_feed_entry *out)
{
    const struct feed_change flush = {
        .op = FEED_FLUSH, .first_slot = request->first_slot, .last_slot = request->last_slot};

    if (!request->is_full) buf_put_u8(&out->changes, '[');
    if (out->begins_snapshot && request->is_full)
        effect_encode(&out->changes, &(struct effect){.kind = EFFECT_FLUSH});
    else if (out->begins_snapshot)
        feed_change_write(&out->changes, &flush);
}

static void end_json(struct site_feed_entry *out)
{
    if (out->ends_snapshot)
        feed_change_write(&out->changes, &(struct feed_change){.op = FEED_SNAPSHOT_END});
    buf_put_u8(&out->changes, ']');
}

static void set_commit_time(struct site_feed_builder *b, struct site_feed_entry *out)
{
    const struct meta *m = b->shard->config.meta;
    /* The time must follow the creation of the keyspace, even if this site's clock is slow. */
    const int64_t now_ms = max_i64(b->shard->site->now.ms, m != NULL ? m->commit_ms + 1 : 0);

    if (!out->is_current) return;
    b->cursor.time_ms = max_i64(b->cursor.time_ms, now_ms);
    out->time_ms = b->cursor.time_ms;
}

static enum site_feed_result build_entry(struct site_feed_builder *b, struct site_feed_entry *out)
{
    struct shard *s = b->shard;
    struct site_feed_cursor *c = &b->cursor;
    const uint64_t failures = store_read_failure_count(s->store);
    enum site_feed_result result = SITE_FEED_CORRUPT;

    (void)store_try_read(s->store, fill_entry, &(struct fill_entry_args){b, &result});
    s->site->has_found = false;
    if (store_clear_failures_since(s->store, failures)) return SITE_FEED_CORRUPT;
    if (b->is_out_of_memory) return SITE_FEED_NO_MEMORY;
    if (result != SITE_FEED_ENTRY) return result;

    if (!site_feed_is_in_large_key(c) &&
        version_vector_covers(&c->done, &c->large_key.start_vector))
        c->large_key.is_set = false;
    out->is_current = !out->begins_snapshot && has_reported_all_log(c) &&
                      !site_feed_is_in_large_key(c) &&
                      (!c->scan.is_active || c->scan.place.v == SITE_FEED_SCAN_END);
    out->ends_snapshot = c->scan.is_active && out->is_current;
    if (out->ends_snapshot) c->scan.is_active = false;
    if (b->is_full)
        set_commit_time(b, out);
    else
        end_json(out);
    site_feed_cursor_format(&out->id, c, s->config.group);
    out->sync_point = (struct site_feed_sync_point){.index = raft_last_index(s->raft)};
    out->next_index = c->hints[0].index;
    out->has_scanned_all = !c->scan.is_active || c->scan.place.v == SITE_FEED_SCAN_END;
    return SITE_FEED_ENTRY;
}

enum site_feed_result site_feed_read(struct shard *s, const struct site_feed_request *request,
                                     struct site_feed_entry *out)
{
    struct mem *mem = s->config.mem;
    struct site_feed_builder b = {.shard = s,
                                  .filter = request->filter,
                                  .is_full = request->is_full,
                                  .for_leader = request->for_leader,
                                  .reports_json_siblings = request->reports_json_siblings,
                                  .siblings_form = request->siblings,
                                  .cursor = site_feed_cursor_new(mem),
                                  .changes = &out->changes,
                                  .reported = hmap_new(mem),
                                  .scratch = buf_new(mem),
                                  .siblings = sibling_list_new(mem)};
    enum site_feed_result result = init_cursor(s, request, &b.cursor, out);

    out->id.len = out->changes.len = 0;
    out->time_ms = 0;
    out->is_full = request->is_full;
    if (result == SITE_FEED_ENTRY) {
        begin_changes(request, out);
        site_begin_entry(s, request->now);
        result = build_entry(&b, out);
    }
    out->n_omitted_siblings = b.n_omitted_siblings;
    site_feed_cursor_free(&b.cursor);
    hmap_free(&b.reported);
    buf_free(&b.scratch);
    sibling_list_free(&b.siblings);
    return result;
}

/* Under DURABILITY memory, an applied entry is only written. A power failure could remove
 * the entry, and the site could then use the entry's dot for another write. */
bool site_feed_is_durable(const struct shard *s, struct site_feed_sync_point *sync_point,
                          struct lsn synced)
{
    if (s->applied.v < sync_point->index.v) return false;
    if (s->wal.may_lose_commits && sync_point->end.v == 0) sync_point->end = s->wal.appended_lsn;
    return synced.v >= sync_point->end.v;
}

static void put_id(struct shard *s, const struct version_vector *done, struct buf *out)
{
    struct site_feed_cursor c = site_feed_cursor_new(s->config.mem);

    version_vector_merge(&c.done, done);
    version_vector_merge(&c.shown, done);
    site_feed_cursor_format(out, &c, s->config.group);
    site_feed_cursor_free(&c);
}

void site_feed_put_id_range(struct shard *s, struct buf *first, struct buf *last)
{
    put_id(s, causal_compacted_vector(s->site->causal), first);
    put_id(s, causal_durable_vector(s->site->causal), last);
}
