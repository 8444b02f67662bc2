/* SPDX-License-Identifier: Apache-2.0 */
/* Records changed keys for client-side caching, and holds keyspace events until their
 * writes are committed. */
#include "shard/notifications.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "shard/replica/shard_internal.h"

enum {
    /* The buffers for changed keys and keyspace events are freed when not in use if they
     * are larger than this. */
    RETAINED_BYTES_MAX = 64 << 10,
    /* Limit for one shard's keyspace events that wait for a commit. Further events are
     * dropped. */
    PENDING_EVENTS_BYTES_MAX = 32 << 20,
    /* Size limit for the list of keys that changed in one event loop iteration. Beyond
     * the limit, all keys count as changed, which invalidates the clients' whole
     * caches. */
    CHANGED_BYTES_MAX = 4 << 20,
    /* Maximum number of keys whose expiry is tracked for client-side caching. Beyond it,
     * the key that expires first is invalidated early. */
    EXPIRY_TIMERS_MAX = 1 << 16,
};

/* ---- changed keys ---- */

bool notifications_next_change(struct cursor *in, struct notifications_change *out)
{
    return get_u32(in, &out->site.v) && get_u32(in, &out->writer.server.v) &&
           get_u32(in, &out->writer.client) && get_blob(in, &out->key);
}

/* Appends a change unless it equals the previous one. Several effects on the elements of
 * one key are thus reported once. */
static void append_change(struct notifications *n, const struct notifications_change *c)
{
    struct buf *out = &n->changed;
    const size_t at = out->len;

    if (at > CHANGED_BYTES_MAX) {
        n->all_changed = true;
        return;
    }
    buf_put_u32(out, c->site.v);
    buf_put_u32(out, c->writer.server.v);
    buf_put_u32(out, c->writer.client);
    buf_put_blob(out, c->key);
    if (at > 0 &&
        bytes_equal((struct bytes){out->at + n->last_change_offset, at - n->last_change_offset},
                    (struct bytes){out->at + at, out->len - at}))
        out->len = at;
    else
        n->last_change_offset = at;
}

static struct group_id site_group(const struct shard *s)
{
    return mode_has(s, CAPABILITY_MERGES_WRITES) ? s->config.group : (struct group_id){0};
}

void notifications_record_change(struct shard *s, const struct effect *e)
{
    struct notifications *n = s->config.notifications;
    struct notifications_change c = {.key = e->key, .site = site_group(s)};

    if ((e->flags & EFFECT_SYSTEM) != 0) return;
    if (e->kind == EFFECT_FLUSH) {
        n->all_changed = true;
        return;
    }
    if (s->eval.request != NULL && (e->flags & EFFECT_EXPIRED) == 0 && !e->is_field_expiry)
        c.writer = s->eval.request->writer;
    append_change(n, &c);
    c.key = e->value;
    if (e->kind == EFFECT_RENAME) append_change(n, &c);
}

/* ---- keys that expire without a logged effect ---- */

struct expiry_timer {
    struct heap_node node; /* Heap node keyed by expiry time. Must be the first member. */
    struct group_id site;
    size_t len;
    uint8_t key[];
};

static void fire_expiry_timer(struct notifications *n, struct heap_node *node)
{
    struct expiry_timer *l = (struct expiry_timer *)(void *)node;
    const struct bytes key = {l->key, l->len};

    if (n->is_tracking)
        append_change(n, &(struct notifications_change){.key = key, .site = l->site});
    heap_remove(&n->expiry_heap, node);
    hmap_remove(&n->expiry_timers, hash64_seed(key, l->site.v));
    mem_free(n->expiry_timers.mem, l, sizeof *l + l->len);
}

/* In MODE multi an expired key stays stored until all replicas have reported their
 * progress. In MODE paxos only the owner of the hash slot removes the key. So in these
 * modes no write marks the moment of expiry, and a timer must invalidate the clients'
 * cached copies. */
void notifications_track_expiry(struct shard *s, struct bytes key, int64_t expires_at_ms)
{
    struct notifications *n = s->config.notifications;

    if (mode_has(s, CAPABILITY_LEADER)) return;
    if (s->eval.request == NULL || expires_at_ms < s->eval.request->now.ms) return;
    const uint64_t hash = hash64_seed(key, site_group(s).v);
    struct expiry_timer *l = hmap_find(&n->expiry_timers, hash);
    if (l != NULL && l->node.key <= (uint64_t)expires_at_ms) return;
    if (l == NULL) {
        l = mem_alloc_zeroed(s->config.mem, sizeof *l + key.len);
        l->site = site_group(s);
        l->len = key.len;
        if (key.len > 0) memcpy(l->key, key.at, key.len);
        hmap_put(&n->expiry_timers, hash, l);
    }
    heap_set(&n->expiry_heap, &l->node, (uint64_t)expires_at_ms);
    if (n->expiry_timers.count > EXPIRY_TIMERS_MAX || !mem_has_space(s->config.mem, 0))
        fire_expiry_timer(n, heap_min(&n->expiry_heap));
}

void notifications_expire_keys(struct notifications *n, struct wall_time now)
{
    struct heap_node *node;

    while ((node = heap_min(&n->expiry_heap)) != NULL &&
           (!n->is_tracking || (int64_t)node->key < now.ms))
        fire_expiry_timer(n, node);
    if (n->changed.len == 0 && n->changed.cap > RETAINED_BYTES_MAX) buf_free(&n->changed);
    if (n->events.out.cap + n->events.changes.cap + n->events.keys.cap > RETAINED_BYTES_MAX)
        event_collector_free(&n->events);
}

/* ---- events ---- */

/* The header that precedes one request's events in shard.notify.pending. */
struct pending_events_header {
    /* The log entry that the request wrote; index 0 if the request only read. */
    struct shard_position entry;
    /* MODE paxos: the id (ticket) by which the write's outcome is looked up. If not 0, it
     * is used instead of `entry`. */
    uint64_t ticket;
    size_t len;
};

void notifications_queue_events(struct shard *s, bool wrote)
{
    struct buf *events = &s->notify.events->out;
    struct pending_events_header h = {.len = events->len};

    events->len = 0;
    if (h.len == 0 ||
        s->notify.pending.len - s->notify.pending_offset + h.len > PENDING_EVENTS_BYTES_MAX)
        return;
    if (wrote) h.entry = (struct shard_position){s->next_entry.index, s->leader_term, false};
    if (wrote) raft_expedite_commit(s->raft);
    if (wrote && mode_owns_slots(s)) h.ticket = s->mode->slots->share_ticket(s);
    buf_put(&s->notify.pending, &h, sizeof h);
    buf_put(&s->notify.pending, events->at, h.len);
}

/* Returns whether the write that caused these keyspace events is committed, pending or
 * lost (N1 in notifications.h). A deposed leader learns the result later, as a
 * follower. */
static enum shard_condition_state pending_events_state(const struct shard *s,
                                                       const struct pending_events_header *h)
{
    if (MUTATED(s->config.notifications->bug_uncommitted) && h->entry.index.v <= s->acked.v)
        return CONDITION_MET;
    if (h->ticket != 0)
        return s->mode->slots->check_ticket(s, &(struct shard_reply_condition){.round = h->ticket});
    if (h->entry.index.v > s->applied.v)
        return s->applied_term.v > h->entry.term.v ? CONDITION_LOST : CONDITION_PENDING;
    return mode_has(s, CAPABILITY_MERGES_WRITES) ||
                   shard_check_position(s, &h->entry) == POSITION_REACHED
               ? CONDITION_MET
               : CONDITION_LOST;
}

bool shard_has_pending_events(const struct shard *s)
{
    return s->notify.pending_offset < s->notify.pending.len;
}

bool shard_next_events(struct shard *s, struct bytes *events)
{
    struct buf *all = &s->notify.pending;
    struct pending_events_header h;

    if (LIKELY(all->len == 0)) return false;
    while (s->notify.pending_offset < all->len) {
        memcpy(&h, all->at + s->notify.pending_offset, sizeof h);
        const enum shard_condition_state state = pending_events_state(s, &h);
        if (state == CONDITION_PENDING) break;
        if (h.ticket != 0)
            s->mode->slots->release_ticket(
                s, &(struct shard_reply_condition){.round = h.ticket, .is_paxos = true});
        *events = (struct bytes){all->at + s->notify.pending_offset + sizeof h, h.len};
        s->notify.pending_offset += sizeof h + h.len;
        if (state == CONDITION_MET) return true;
    }
    /* Remove the events that were already returned from the buffer only when they fill
     * half of it, so that the rest is rarely moved. */
    if (s->notify.pending_offset < all->len / 2) return false;
    buf_remove_prefix(all, s->notify.pending_offset);
    s->notify.pending_offset = 0;
    if (all->len == 0) buf_free(all);
    return false;
}

/* ---- creation and destruction ---- */

struct notifications notifications_new(struct mem *mem)
{
    return (struct notifications){.events = event_collector_new(mem),
                                  .changed = buf_new(mem),
                                  .expiry_timers = hmap_new(mem),
                                  .expiry_heap = heap_new(mem)};
}

void notifications_free(struct notifications *n)
{
    n->is_tracking = false;
    notifications_expire_keys(n, (struct wall_time){0});
    event_collector_free(&n->events);
    buf_free(&n->changed);
    hmap_free(&n->expiry_timers);
    heap_free(&n->expiry_heap);
}
