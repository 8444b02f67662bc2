/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the entries of a restore, and moves adopted keys. See segment_replay.h. */
#include "backup/archive/read/segment_replay.h"

#include "backup/archive/read/completeness_report.h"
#include "backup/archive/read/direct_keys.h"
#include "base/hash.h"
#include "data/effect.h"
#include "libclient/output/progress.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"

struct replayed_stream {
    uint32_t store; /* REPLAY_NO_STORE if the stream is not needed. */
    bool is_default;
    /* Entries without a commit time that may or may not be before the restored time, each in a
     * blob. They were read within STATE_INTERVAL_MS_MAX. */
    struct buf undecided;
};

struct replayed_adoption {
    const struct planned_adoption *plan;
    uint32_t store;            /* Of the new keyspace, or REPLAY_NO_STORE to discard the keys. */
    bool has_left_slot[SLOTS]; /* The adopted keys of a slot are no longer in `default`. */
};

struct segment_replay {
    const struct restore_plan *plan;
    struct archive_replay *replay;
    struct direct_keys *direct;
    bool is_counting;    /* This is the first pass. */
    struct hmap streams; /* Maps a shard to its struct replayed_stream. */
    /* The store of `default`, which may be needed only for the keys that are adopted from it. */
    uint32_t default_store;
    bool is_default_wanted;
    struct replayed_adoption *adoptions;
    size_t n_adoptions, n_adopted; /* The first `n_adopted` adoptions are complete. */
    struct span_list spans;        /* The times that the segments so far can restore. */
    struct restored_writes writes;
    struct progress_line progress;
    const struct replay_observer *observer; /* If not NULL, `direct` is NULL. */
};

/* Returns the index of a wanted keyspace, or REPLAY_NO_STORE. `created_ms` may be 0 for any. */
static uint32_t find_store(const struct restore_plan *plan, struct bytes keyspace,
                           int64_t created_ms)
{
    const struct catalog_item *item;
    struct bytes name;
    size_t at = 0;

    for (uint32_t i = 0; (item = restore_plan_next_keyspace(plan, &at, &name)) != NULL; i++) {
        if (bytes_equal(name, keyspace) && (created_ms == 0 || created_ms == item->created_ms))
            return i;
    }
    return REPLAY_NO_STORE;
}

static struct replayed_stream *get_stream(struct segment_replay *x, const struct segment_record *r)
{
    struct replayed_stream *s = hmap_find(&x->streams, r->shard);

    if (s != NULL) return s;
    s = mem_alloc(x->streams.mem, sizeof *s);
    *s = (struct replayed_stream){.is_default = bytes_equal_str(r->keyspace, "default"),
                                  .undecided = buf_new(x->streams.mem)};
    s->store = s->is_default ? x->default_store : find_store(x->plan, r->keyspace, r->created_ms);
    (void)hmap_put(&x->streams, r->shard, s);
    return s;
}

/* ---- ADOPT ---- */

static void mark_slots_left(struct replayed_adoption *a, uint32_t first, uint32_t last)
{
    memset(a->has_left_slot + first, true, last - first + 1);
}

static bool move_adopted_keys(struct segment_replay *x, struct replayed_adoption *a, uint32_t first,
                              uint32_t last)
{
    const struct key_selection keys = {first, last, bytes_of_str(a->plan->keyspace),
                                       a->has_left_slot};

    if (x->default_store == REPLAY_NO_STORE ||
        memchr(a->has_left_slot + first, false, last - first + 1) == NULL)
        return true;
    if (x->is_counting) direct_keys_require_store(x->direct, x->default_store, first, last);
    const bool ok = x->is_counting || IS_MUTANT(tool_mutant, restore_skips_adoption) ||
                    replay_move_keys(x->replay, x->default_store, a->store, &keys);
    mark_slots_left(a, first, last);
    return ok;
}

/* Completes the adoptions up to this time. `default` has no further write to their keys. */
static bool complete_adoptions(struct segment_replay *x, int64_t time_ms)
{
    for (; x->n_adopted < x->n_adoptions; x->n_adopted++) {
        struct replayed_adoption *a = &x->adoptions[x->n_adopted];
        if (a->plan->time_ms > time_ms) break;
        if (!move_adopted_keys(x, a, 0, SLOTS - 1)) return false;
    }
    return true;
}

static bool changes_prefix(struct bytes effects, struct bytes prefix)
{
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;)
        if (e.kind == EFFECT_FLUSH || bytes_equal(manifest_key_prefix(e.key), prefix) ||
            (e.kind == EFFECT_RENAME && bytes_equal(manifest_key_prefix(e.value), prefix)))
            return true;
    return false;
}

/* One shard of `default` may be far ahead of the others. Its adopted keys must leave before a later
 * flush, or before `default` uses their prefix again after the new keyspace was dropped. A later
 * snapshot does not have them. */
static bool protect_adopted_keys(struct segment_replay *x, const struct segment_record *r)
{
    const uint32_t first = r->position.first_slot, last = r->position.last_slot;

    for (size_t i = x->n_adopted; i < x->n_adoptions; i++) {
        struct replayed_adoption *a = &x->adoptions[i];
        if (r->commit_ms < a->plan->time_ms) break;
        if ((r->flags & ENTRY_ENDS_SNAPSHOT) != 0) mark_slots_left(a, first, last);
        if (changes_prefix(r->effects, bytes_of_str(a->plan->keyspace)) &&
            !move_adopted_keys(x, a, first, last))
            return false;
    }
    return true;
}

static void prepare_adoptions(struct segment_replay *x)
{
    const struct planned_adoption *planned = (const void *)x->plan->adoptions.at;

    x->default_store = find_store(x->plan, BYTES_OF("default"), 0);
    x->is_default_wanted = x->default_store != REPLAY_NO_STORE;
    x->n_adoptions = x->plan->adoptions.len / sizeof *planned;
    x->adoptions = mem_alloc_zeroed(x->streams.mem, x->n_adoptions * sizeof *x->adoptions);
    for (size_t i = 0; i < x->n_adoptions; i++) {
        struct replayed_adoption *a = &x->adoptions[i];
        a->plan = &planned[i];
        a->store = a->plan->moves_keys
                       ? find_store(x->plan, bytes_of_str(a->plan->keyspace), a->plan->time_ms)
                       : REPLAY_NO_STORE;
        if (a->store != REPLAY_NO_STORE && !x->is_default_wanted)
            x->default_store = x->replay->n_stores - 1;
    }
}

/* ---- entries ---- */

static bool apply_effects(struct segment_replay *x, const struct replayed_stream *s,
                          const struct segment_record *r, struct bytes effects)
{
    if (x->is_counting) {
        direct_keys_count(x->direct, s->store, effects, r->position.first_slot,
                          r->position.last_slot);
        return true;
    }
    if (x->direct != NULL && !direct_keys_write(x->direct, s->store, &effects))
        return replay_report_error(x->replay, x->replay->dir->error);
    return effects.len == 0 ||
           replay_apply_entry(
               x->replay, s->store,
               &(struct replay_entry){effects, r->position.first_slot, r->position.last_slot,
                                      r->keyspace, r->commit_ms, (r->flags & ENTRY_IS_STATE) != 0});
}

/* Handles an entry that takes effect together with its stream's next entry with a commit time. */
static bool replay_untimed_entry(struct segment_replay *x, struct replayed_stream *s,
                                 const struct segment_record *r)
{
    const int64_t distance_ms = x->plan->time_ms - r->position.closed_ms;

    /* That commit time is before the restored time, which would otherwise be in a gap. */
    if (distance_ms > STATE_INTERVAL_MS_MAX) return apply_effects(x, s, r, r->effects);
    if (distance_ms > 0) buf_put_blob(&s->undecided, r->effects);
    return true;
}

static bool replay_entry(struct segment_replay *x, const struct segment_record *r)
{
    struct replayed_stream *s = get_stream(x, r);
    struct bytes effects;
    bool ok = true;

    if (s->store == REPLAY_NO_STORE ||
        (s->is_default && !x->is_default_wanted && x->n_adopted == x->n_adoptions))
        return true;
    if (x->observer != NULL)
        return (!s->is_default || protect_adopted_keys(x, r)) &&
               (!x->observer->selects(x->observer->context, s->store, r) ||
                apply_effects(x, s, r, r->effects));
    if ((r->flags & ENTRY_BEGINS_SNAPSHOT) != 0) buf_free(&s->undecided);
    if (r->commit_ms == 0) return replay_untimed_entry(x, s, r);
    if (r->commit_ms < x->plan->time_ms || IS_MUTANT(tool_mutant, restore_passes_time) ||
        (IS_MUTANT(tool_mutant, restore_uneven_cut) && s->is_default)) {
        ok = !s->is_default || protect_adopted_keys(x, r);
        for (struct cursor in = cursor_of(buf_bytes(&s->undecided)); ok && get_blob(&in, &effects);)
            ok = apply_effects(x, s, r, effects);
        ok = ok && apply_effects(x, s, r, r->effects);
    }
    buf_free(&s->undecided);
    return ok;
}

/* ---- segments ---- */

/* Collects the restorable times of a cut, and which writes of the restored shards the cut has. */
static void collect_cut_state(struct segment_replay *x, const struct segment_record *cut)
{
    struct cursor in = cursor_of(cut->state);
    struct segment_record item;

    while (segment_record_decode(&in, &item) == SEGMENT_DECODED) {
        if (item.kind == STATE_SPAN) (void)span_list_add(&x->spans, item.times, item.names);
        if (item.kind == STATE_SHARD_WRITES &&
            find_store(x->plan, item.keyspace, item.created_ms) != REPLAY_NO_STORE)
            restored_writes_add(&x->writes, &item, x->plan->time_ms);
    }
}

/* Returns SEGMENT_READ_RECORD at the cut that covers the time. */
static enum segment_read_result replay_segment(struct segment_replay *x,
                                               struct segment_reader *reader)
{
    enum segment_read_result result;
    struct segment_record r;

    while ((result = segment_reader_next(reader, &r)) == SEGMENT_READ_RECORD &&
           !segment_record_covers(&r, x->plan->wanted, x->plan->time_ms)) {
        if (r.kind == SEGMENT_CUT) collect_cut_state(x, &r);
        if ((r.kind == SEGMENT_ENTRY && x->replay != NULL && !replay_entry(x, &r)) ||
            (r.kind == SEGMENT_ADOPTED && !complete_adoptions(x, r.commit_ms)))
            return SEGMENT_READ_FAILED;
        if (x->observer == NULL)
            progress_add(&x->progress, 0, r.effects.len);
        else if (!x->observer->on_record(x->observer->context, r.effects.len + r.state.len))
            return SEGMENT_READ_FAILED;
    }
    if (result == SEGMENT_READ_RECORD) collect_cut_state(x, &r);
    return result;
}

static enum segment_read_result replay_segments(struct segment_replay *x)
{
    const struct stored_generation *g = x->plan->generation;
    enum segment_read_result result = SEGMENT_READ_END;
    struct segment_reader reader;
    char time[TIMESTAMP_TEXT_MAX];

    segment_reader_init(&reader, x->plan->archive, &g->objects);
    reader.identity = g->state.identity;
    for (size_t i = 0; i < g->n_segments && result == SEGMENT_READ_END; i++) {
        for (size_t next = i; next < i + OBJECTS_AHEAD; next++)
            segment_reader_prefetch(&reader, next);
        segment_reader_seek(&reader, i);
        result = replay_segment(x, &reader);
    }
    progress_hide();
    if (result == SEGMENT_READ_END)
        result = segment_reader_report_corrupt(&reader, "a cut is missing");
    segment_reader_close(&reader);

    const int64_t intact_ms = span_list_extent(&x->spans, x->plan->wanted).to_ms;
    if (result == SEGMENT_READ_CORRUPT && intact_ms != 0)
        print_problem("the intact segments reach %s; choose that or an earlier time with --to",
                      timestamp_format(intact_ms, time));
    return result;
}

/* Runs a pass, for which `x` has the plan and the destinations. */
static enum segment_read_result run_pass(struct segment_replay x)
{
    struct mem *mem = x.plan->archive->mem;
    void *stream;

    x.streams = hmap_new(mem);
    x.spans = span_list_new(mem);
    x.writes.shards = hmap_new(mem);
    if (x.observer == NULL) x.progress = progress_begin(x.is_counting ? "read" : "replayed", 0, 0);
    if (x.replay != NULL) prepare_adoptions(&x);
    enum segment_read_result result = replay_segments(&x);
    if (result == SEGMENT_READ_RECORD && !complete_adoptions(&x, INT64_MAX))
        result = SEGMENT_READ_FAILED;
    for (uint64_t at = 0; (stream = hmap_next_value(&x.streams, &at)) != NULL;) {
        buf_free(&((struct replayed_stream *)stream)->undecided);
        mem_free(mem, stream, sizeof(struct replayed_stream));
    }
    hmap_free(&x.streams);
    span_list_free(&x.spans);
    restored_writes_finish(&x.writes, x.plan->time_ms,
                           result == SEGMENT_READ_RECORD && x.observer == NULL && !x.is_counting);
    mem_free(mem, x.adoptions, x.n_adoptions * sizeof *x.adoptions);
    return result;
}

enum segment_read_result segment_replay_observe(const struct restore_plan *plan,
                                                struct archive_replay *replay,
                                                const struct replay_observer *observer)
{
    return run_pass((struct segment_replay){plan, replay, .observer = observer});
}

bool segment_replay_run(const struct restore_plan *plan, struct archive_replay *replay,
                        struct manifest *m)
{
    struct direct_keys direct;

    direct_keys_init(&direct, replay->dir, m->n_keyspaces, replay->first_shard + replay->n_stores);
    direct.skips_replaced_effects &= plan->adoptions.len == 0;
    bool ok = run_pass((struct segment_replay){plan, replay, &direct, .is_counting = true}) ==
              SEGMENT_READ_RECORD;
    direct_keys_rewind(&direct);
    ok = ok &&
         run_pass((struct segment_replay){plan, replay, .direct = &direct}) ==
             SEGMENT_READ_RECORD &&
         (direct_keys_finish(&direct, m) || replay_report_error(replay, replay->dir->error));
    direct_keys_free(&direct);
    if (ok && replay->has_skipped_locks)
        print_note("locks are not restored, nor are their attached keys");
    if (ok && replay->has_skipped_request_ids) print_note("request ids are not restored");
    return ok;
}
