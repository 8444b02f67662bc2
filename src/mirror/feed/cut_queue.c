/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the batches of a standby. See cut_queue.h. */
#include "mirror/feed/cut_queue.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "mirror/feed/parse.h"

struct queued_entry {
    struct queued_entry *next;
    struct released_entry entry;
    int64_t closed_ms;
    struct bytes completeness; /* A struct completeness if the entry is a state, or empty. */
    size_t size;
    bool is_early, is_merged, ends_stream;
    bool is_done; /* The entry is released, or has nothing to release. */
    uint8_t storage[];
};

/* ---- streams ---- */

static bool share_keys(const struct cut_stream *a, const struct cut_stream *b)
{
    return a->first_slot <= b->last_slot && b->first_slot <= a->last_slot &&
           bytes_equal(a->keyspace, b->keyspace);
}

/* Returns whether an earlier stream still has entries for the same keys. */
static bool has_predecessor(const struct cut_stream *s)
{
    for (struct dlist_link *l = s->link.prev; s->is_successor && l != NULL; l = l->prev)
        if (!CUT_STREAM_OF(l)->has_ended && share_keys(CUT_STREAM_OF(l), s)) return true;
    return false;
}

void cut_queue_add(struct cut_queue *q, struct cut_stream *s, const struct cut_position *position,
                   const struct cut_stream *origin)
{
    s->id = buf_new(q->mem);
    s->ahead_id = buf_new(q->mem);
    buf_set(&s->id, position->id);
    if (!MUTATED(q->bug_forgets_ahead)) buf_set(&s->ahead_id, position->ahead_id);
    s->before_ms = position->before_ms;
    s->floor_ms = position->floor_ms;
    s->is_early = position->floor_ms == INT64_MAX;
    s->is_replaying = s->ahead_id.len > 0;
    s->birth = origin == NULL ? 0 : origin == q->catalog ? q->n_catalog_pushed + 1 : origin->birth;
    s->is_successor = true;
    if (q->catalog == NULL)
        q->catalog = s;
    else
        dlist_append(&q->streams, &s->link);
}

static void drop_first_entry(struct cut_queue *q, struct cut_stream *s)
{
    struct queued_entry *e = s->first;

    s->first = e->next;
    s->n_merged -= e->is_merged;
    q->bytes -= e->size;
    mem_free(q->mem, e, e->size);
}

static void drop_all_entries(struct cut_queue *q, struct cut_stream *s)
{
    while (s->first != NULL)
        drop_first_entry(q, s);
    s->group = NULL;
    s->group_bytes = 0;
}

void cut_queue_remove(struct cut_queue *q, struct cut_stream *s)
{
    drop_all_entries(q, s);
    buf_free(&s->id);
    buf_free(&s->ahead_id);
    dlist_remove(&q->streams, &s->link);
    if (s == q->catalog) q->catalog = NULL;
}

void cut_queue_mark_gap(struct cut_queue *q, struct cut_stream *s)
{
    drop_all_entries(q, s);
    buf_set(&s->id, BYTES_OF("0"));
    s->ahead_id.len = 0;
    s->floor_ms = INT64_MAX;
    s->completeness = (struct completeness){0};
    s->is_early = s->is_replaying = false;
}

bool cut_stream_exists(const struct cut_queue *q, const struct cut_stream *s)
{
    return s->birth <= q->n_catalog_released;
}

bool cut_stream_is_needed(const struct cut_queue *q, const struct cut_stream *s, int64_t time_ms)
{
    return s == q->catalog ||
           (cut_stream_exists(q, s) &&
            (s->closed_ms <= time_ms || s->is_replaying || (s->is_early && !has_predecessor(s))));
}

struct cut_position cut_stream_position(const struct cut_stream *s)
{
    return (struct cut_position){buf_bytes(&s->id), buf_bytes(&s->ahead_id), s->before_ms,
                                 s->floor_ms};
}

/* ---- buffering ---- */

static struct bytes copy_to(uint8_t **at, struct bytes text)
{
    if (text.len > 0) memcpy(*at, text.at, text.len);
    *at += text.len;
    return (struct bytes){*at - text.len, text.len};
}

static struct queued_entry *append_entry(struct cut_queue *q, struct cut_stream *s,
                                         const struct cluster_entry *e)
{
    const struct bytes completeness = {(const uint8_t *)&e->completeness,
                                       e->is_state ? sizeof e->completeness : 0};
    const size_t size = sizeof(struct queued_entry) + e->id.len + e->effects.len + e->adopted.len +
                        completeness.len;
    struct queued_entry *copy = mem_alloc(q->mem, size);
    uint8_t *at = copy->storage;

    *copy = (struct queued_entry){
        .entry = {.commit_ms = e->commit_ms, .begins_snapshot = e->begins_snapshot},
        .closed_ms = e->closed_ms,
        .size = size,
        .is_early = s->is_early || e->is_merged,
        .is_merged = e->is_merged,
        .ends_stream = e->ends_stream};
    copy->entry.id = copy_to(&at, e->id);
    copy->entry.effects = copy_to(&at, e->effects);
    copy->entry.adopted = copy_to(&at, e->adopted);
    copy->completeness = copy_to(&at, completeness);
    s->has_states |= e->is_state;
    s->n_merged += e->is_merged;
    *(s->first != NULL ? &s->last->next : &s->first) = copy;
    s->last = copy;
    q->bytes += size;
    return copy;
}

/* Gives a group its commit time, or makes the group early if it has become too large. */
static void extend_group(const struct cut_queue *q, struct cut_stream *s, struct queued_entry *last)
{
    if (s->group == NULL) s->group = last;
    s->group_bytes += last->size;
    s->is_early = last->entry.commit_ms == 0 && s->group_bytes > q->batch_bytes;
    if (last->entry.commit_ms == 0 && !s->is_early) return;
    for (struct queued_entry *e = s->group; e != NULL; e = e->next) {
        e->entry.commit_ms = last->entry.commit_ms;
        e->is_early = s->is_early;
    }
    s->group = NULL;
    s->group_bytes = 0;
}

void cut_queue_push(struct cut_queue *q, struct cut_stream *s, const struct cluster_entry *e)
{
    if (e->begins_snapshot) {
        cut_queue_mark_gap(q, s);
        s->is_early = true;
    }
    struct queued_entry *copy = append_entry(q, s, e);
    if (e->is_merged) return;
    if (s->is_early)
        s->is_early = e->commit_ms == 0;
    else if (e->effects.len > 0 || s->group != NULL)
        extend_group(q, s, copy);
    else
        copy->is_done = true;
    if (s == q->catalog && e->effects.len > 0) q->n_catalog_pushed++;
    if (!s->is_replaying) return;
    const int order = feed_id_compare(e->id, buf_bytes(&s->ahead_id));
    copy->is_done |= order <= 0 && e->commit_ms < s->before_ms;
    s->is_replaying = order < 0;
}

/* ---- choosing the time ---- */

static const struct queued_entry *first_waiting_entry(const struct cut_stream *s)
{
    const struct queued_entry *e = s->first;

    while (e != NULL && e->is_done)
        e = e->next;
    return e;
}

/* Returns false at the end of the entries that a batch releases by their commit times. */
static bool is_in_reach(const struct queued_entry *e)
{
    return e != NULL && (e->is_done || (!e->is_early && e->entry.commit_ms != 0));
}

static bool is_batch_too_large(const struct cut_queue *q, int64_t time_ms)
{
    size_t bytes = 0;

    for (struct dlist_link *l = q->streams.first; l != NULL; l = l->next) {
        for (const struct queued_entry *e = CUT_STREAM_OF(l)->first; is_in_reach(e); e = e->next) {
            if (!e->is_done && e->entry.commit_ms < time_ms) bytes += e->size;
            if (bytes > q->batch_bytes) return true;
            if (e->closed_ms >= time_ms) break;
        }
    }
    return false;
}

/* Returns the latest time that the closed times and the catalog allow. Sets *earliest_ms to a time
 * after the first waiting entry of some stream. */
static int64_t find_latest_time(const struct cut_queue *q, bool is_forced, int64_t *earliest_ms)
{
    const struct queued_entry *change = first_waiting_entry(q->catalog);
    int64_t time_ms = q->catalog->closed_ms, closed_ms = INT64_MAX;
    bool has_early = false;

    for (struct dlist_link *l = q->streams.first; l != NULL; l = l->next) {
        const struct cut_stream *s = CUT_STREAM_OF(l);
        const struct queued_entry *e = first_waiting_entry(s);
        if (!cut_stream_exists(q, s)) continue;
        closed_ms = min_i64(closed_ms, s->is_replaying ? 0 : s->closed_ms);
        has_early |= (s->is_early || (e != NULL && e->is_early)) && !has_predecessor(s);
        if (is_in_reach(e)) *earliest_ms = min_i64(*earliest_ms, e->entry.commit_ms + 1);
    }
    if (!is_forced) time_ms = min_i64(time_ms, closed_ms);
    if (change == NULL) return time_ms;
    /* A snapshot may be older than the change, so the change waits for it. */
    const bool may_pass = !has_early && closed_ms > change->entry.commit_ms;
    return min_i64(time_ms, change->entry.commit_ms + may_pass);
}

static int64_t choose_time(const struct cut_queue *q, bool is_forced)
{
    int64_t earliest_ms = INT64_MAX, time_ms = find_latest_time(q, is_forced, &earliest_ms);

    while (time_ms > earliest_ms && is_batch_too_large(q, time_ms))
        time_ms = earliest_ms + (time_ms - earliest_ms) / 2;
    return time_ms;
}

/* ---- releasing ---- */

struct release {
    struct cut_queue *q;
    cut_release_fn *callback;
    void *context;
    struct cut_batch batch;
    size_t early_bytes;
};

static void release_entry(struct release *r, struct cut_stream *s, struct queued_entry *e)
{
    e->is_done = true;
    if (e->entry.effects.len == 0) return;
    r->batch.has_entries = true;
    r->batch.has_live_data |= !s->is_loading;
    if (s == r->q->catalog) r->q->n_catalog_released++;
    r->callback(r->context, s, &e->entry);
}

/* A state has all writes of the stream's earlier states, even if another replica has served it. */
static void advance_completeness(struct cut_stream *s, const struct queued_entry *e)
{
    const int64_t floor_ms = completeness_floor_ms(&s->completeness);

    if (e->completeness.len == 0) return;
    memcpy(&s->completeness, e->completeness.at, sizeof s->completeness);
    completeness_raise(&s->completeness, floor_ms);
}

static void drop_done_entries(struct cut_queue *q, struct cut_stream *s)
{
    for (; s->first != NULL && s->first->is_done; drop_first_entry(q, s)) {
        buf_set(&s->id, s->first->entry.id);
        s->has_ended |= s->first->ends_stream;
        advance_completeness(s, s->first);
        if (bytes_equal(s->first->entry.id, buf_bytes(&s->ahead_id))) s->ahead_id.len = 0;
    }
}

static void release_early_entries(struct release *r, struct cut_stream *s)
{
    drop_done_entries(r->q, s);
    while (s->first != NULL && s->first->is_early && r->early_bytes < r->q->batch_bytes) {
        const int64_t commit_ms = s->first->entry.commit_ms;
        r->early_bytes += s->first->size;
        s->floor_ms = s->first->is_merged ? max_i64(s->floor_ms, commit_ms + 1)
                      : commit_ms != 0    ? commit_ms + 1
                                          : INT64_MAX;
        release_entry(r, s, s->first);
        drop_done_entries(r->q, s);
    }
}

/* An entry that has broken a promise may be before the time of an earlier batch. It is released
 * with any later batch, which keeps the position exact. */
static void release_timed_entries(struct release *r, struct cut_stream *s, int64_t time_ms)
{
    const struct queued_entry *ahead = NULL;
    bool has_skipped = false;

    for (struct queued_entry *e = s->first; is_in_reach(e); e = e->next) {
        if (!e->is_done && e->entry.commit_ms < time_ms) release_entry(r, s, e);
        has_skipped |= !e->is_done;
        if (has_skipped && s == r->q->catalog) break;
        if (has_skipped && e->is_done && e->entry.effects.len > 0) ahead = e;
        if (e->closed_ms >= time_ms && s != r->q->catalog) break;
    }
    if (ahead != NULL) buf_set(&s->ahead_id, ahead->entry.id);
    s->before_ms = max_i64(s->before_ms, time_ms);
    drop_done_entries(r->q, s);
}

static void release_stream(struct release *r, struct cut_stream *s)
{
    const int64_t time_ms = r->batch.time_ms;

    s->is_successor = has_predecessor(s);
    if (s->is_successor) {
        const struct queued_entry *e = first_waiting_entry(s);
        s->is_settled = !s->is_early && s->floor_ms <= time_ms &&
                        (e == NULL || (!e->is_early && e->entry.commit_ms >= time_ms));
    } else if (s->is_replaying) {
        s->is_settled = false;
    } else {
        release_early_entries(r, s);
        release_timed_entries(r, s, s == r->q->catalog ? time_ms : max_i64(time_ms, s->before_ms));
        s->is_settled = s->floor_ms <= time_ms && s->before_ms <= time_ms &&
                        (s->first == NULL || !s->first->is_early);
    }
    s->is_settled &= time_ms > 0 && s->n_merged == 0 && s->closed_ms >= time_ms &&
                     (!s->has_states || s->completeness.time_ms != 0);
    r->batch.is_cut &= s->is_settled || s->is_loading;
}

struct cut_batch cut_queue_release(struct cut_queue *q, bool is_forced, cut_release_fn *release,
                                   void *context)
{
    struct release r = {q, release, context, {choose_time(q, is_forced), .is_cut = true}, 0};

    for (struct dlist_link *l = q->streams.first; l != NULL; l = l->next)
        if (cut_stream_exists(q, CUT_STREAM_OF(l))) release_stream(&r, CUT_STREAM_OF(l));
    r.batch.is_cut_before_catalog = r.batch.is_cut;
    const uint64_t n_released = q->n_catalog_released;
    release_stream(&r, q->catalog);
    /* A keyspace that starts with a snapshot is not complete when it is created. */
    for (struct dlist_link *l = q->streams.first; l != NULL; l = l->next) {
        struct cut_stream *s = CUT_STREAM_OF(l);
        if (s->birth <= n_released || !cut_stream_exists(q, s)) continue;
        s->is_settled = s->floor_ms == 0;
        r.batch.is_cut &= s->is_settled;
    }
    return r.batch;
}
