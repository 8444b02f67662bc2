/* SPDX-License-Identifier: Apache-2.0 */
/* Records changed keys for client-side caching, and holds keyspace events until their
 * writes are committed. */
#include "shard/notifications.h"

#include "base/hash.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"

enum {
    /* The buffers for changed keys and keyspace events are freed when not in use if they
     * are larger than this. */
    KEPT_BYTES = 64 << 10,
    /* Limit for one shard's keyspace events that wait for a commit. Further events are
     * dropped. */
    HELD_BYTES_MAX = 32 << 20,
    /* Size limit for the list of keys that changed in one event loop iteration. Beyond
     * the limit, all keys count as changed, which invalidates the clients' whole
     * caches. */
    CHANGED_BYTES_MAX = 4 << 20,
    /* Maximum number of keys whose expiry is tracked for client-side caching. Beyond it,
     * the key that expires first is invalidated early. */
    LAPSES_MAX = 1 << 16,
};

/* ---- changed keys ---- */

bool notifications_next(struct cursor *in, struct notifications_change *out)
{
    return get_u32(in, &out->site.v) && get_u32(in, &out->writer.server.v) &&
           get_u32(in, &out->writer.client) && get_blob(in, &out->key);
}

/* Appends a change unless it equals the previous one. Several effects on the elements of
 * one key are thus reported once. */
static void note(struct notifications *n, const struct notifications_change *c)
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
    if (at > 0 && bytes_equal((struct bytes){out->at + n->last_at, at - n->last_at},
                              (struct bytes){out->at + at, out->len - at}))
        out->len = at;
    else
        n->last_at = at;
}

static struct group_id site_group(const struct shard *s)
{
    return s->site != NULL ? s->config.group : (struct group_id){0};
}

void notifications_note(struct shard *s, const struct effect *e)
{
    struct notifications *n = s->config.notifications;
    struct notifications_change c = {.key = e->key, .site = site_group(s)};

    if ((e->flags & EFFECT_SYSTEM) != 0) return;
    if (e->kind == EFFECT_FLUSH) {
        n->all_changed = true;
        return;
    }
    if (s->request != NULL && (e->flags & EFFECT_EXPIRED) == 0 && !e->is_field_expiry)
        c.writer = s->request->writer;
    note(n, &c);
    c.key = e->value;
    if (e->kind == EFFECT_RENAME) note(n, &c);
}

/* ---- keys that expire without a logged effect ---- */

struct lapse {
    struct heap_node due; /* Heap node keyed by expiry time. Must be the first member. */
    struct group_id site;
    size_t len;
    uint8_t key[];
};

static void lapse_end(struct notifications *n, struct heap_node *due)
{
    struct lapse *l = (struct lapse *)(void *)due;
    const struct bytes key = {l->key, l->len};

    if (n->tracked) note(n, &(struct notifications_change){.key = key, .site = l->site});
    heap_remove(&n->lapses_due, due);
    hmap_remove(&n->lapses, hash64_seed(key, l->site.v));
    mem_free(n->lapses.mem, l, sizeof *l + l->len);
}

/* In MODE multi an expired key stays stored until all replicas have reported their
 * progress. In MODE paxos only the owner of the hash slot removes the key. So in these
 * modes no write marks the moment of expiry, and a timer must invalidate the clients'
 * cached copies. */
void notifications_read(struct shard *s, struct bytes key, int64_t deadline_ms)
{
    struct notifications *n = s->config.notifications;

    if (s->site == NULL && s->acceptor == NULL) return;
    if (s->request == NULL || deadline_ms < s->request->now.ms) return;
    const uint64_t hash = hash64_seed(key, site_group(s).v);
    struct lapse *l = hmap_find(&n->lapses, hash);
    if (l != NULL && l->due.key <= (uint64_t)deadline_ms) return;
    if (l == NULL) {
        l = mem_alloc_zeroed(s->config.mem, sizeof *l + key.len);
        l->site = site_group(s);
        l->len = key.len;
        if (key.len > 0) memcpy(l->key, key.at, key.len);
        hmap_put(&n->lapses, hash, l);
    }
    heap_set(&n->lapses_due, &l->due, (uint64_t)deadline_ms);
    if (n->lapses.count > LAPSES_MAX || !mem_has_space(s->config.mem, 0))
        lapse_end(n, heap_min(&n->lapses_due));
}

void notifications_sweep(struct notifications *n, struct wall_time now)
{
    struct heap_node *due;

    while ((due = heap_min(&n->lapses_due)) != NULL && (!n->tracked || (int64_t)due->key < now.ms))
        lapse_end(n, due);
    if (n->changed.len == 0 && n->changed.cap > KEPT_BYTES) buf_free(&n->changed);
    if (n->events.out.cap + n->events.changes.cap + n->events.keys.cap > KEPT_BYTES)
        event_collector_free(&n->events);
}

/* ---- events ---- */

/* Every MODE multi replica removes the expired key. To avoid duplicates, only the first
 * replica in the list sends the `expired` event. */
void notifications_site_expired(struct shard *s, struct bytes key)
{
    const struct effect e = {.kind = EFFECT_DELETE, .flags = EFFECT_EXPIRED, .key = key};

    if (s->events != NULL && s->site->ids[0].v == s->config.self.v)
        event_record_effect(s->events, &e);
}

/* The header that precedes one request's events in shard.held_events. */
struct held {
    /* The log entry that the request wrote; index 0 if the request only read. */
    struct shard_position entry;
    /* MODE paxos: the id (ticket) by which the write's outcome is looked up. If not 0, it
     * is used instead of `entry`. */
    uint64_t ticket;
    size_t len;
};

void notifications_hold(struct shard *s, bool wrote)
{
    struct buf *events = &s->events->out;
    struct held h = {.len = events->len};

    events->len = 0;
    if (h.len == 0 || s->held_events.len - s->held_at + h.len > HELD_BYTES_MAX) return;
    if (wrote) h.entry = (struct shard_position){s->next_index, s->lead_term, false};
    if (wrote) raft_hurry(s->raft);
    if (wrote && s->acceptor != NULL) h.ticket = s->acceptor->ticket;
    if (h.ticket != 0) paxos_share(s->acceptor->core, h.ticket);
    buf_put(&s->held_events, &h, sizeof h);
    buf_put(&s->held_events, events->at, h.len);
}

/* Returns whether the write that caused these keyspace events is committed, pending or
 * lost (N1 in notifications.h). A deposed leader learns the result later, as a
 * follower. */
static enum shard_condition_state fate_of(const struct shard *s, const struct held *h)
{
    if (s->config.notifications->bug_uncommitted && h->entry.index.v <= s->acked.v)
        return CONDITION_MET;
    if (h->ticket != 0)
        return acceptor_condition(s, &(struct shard_reply_condition){.round = h->ticket});
    if (h->entry.index.v > s->applied.v)
        return s->applied_term.v > h->entry.term.v ? CONDITION_LOST : CONDITION_PENDING;
    return s->site != NULL || shard_position(s, &h->entry) == POSITION_HERE ? CONDITION_MET
                                                                            : CONDITION_LOST;
}

bool shard_holds_events(const struct shard *s)
{
    return s->held_at < s->held_events.len;
}

bool shard_events(struct shard *s, struct bytes *events)
{
    struct buf *all = &s->held_events;
    struct held h;

    if (LIKELY(all->len == 0)) return false;
    while (s->held_at < all->len) {
        memcpy(&h, all->at + s->held_at, sizeof h);
        const enum shard_condition_state fate = fate_of(s, &h);
        if (fate == CONDITION_PENDING) break;
        if (h.ticket != 0) paxos_drop(s->acceptor->core, h.ticket);
        *events = (struct bytes){all->at + s->held_at + sizeof h, h.len};
        s->held_at += sizeof h + h.len;
        if (fate == CONDITION_MET) return true;
    }
    /* Remove the events that were already returned from the buffer only when they fill
     * half of it, so that the rest is rarely moved. */
    if (s->held_at < all->len / 2) return false;
    buf_remove_prefix(all, s->held_at);
    s->held_at = 0;
    if (all->len == 0) buf_free(all);
    return false;
}

/* ---- creation and destruction ---- */

struct notifications notifications_new(struct mem *mem)
{
    return (struct notifications){.events = event_collector_new(mem),
                                  .changed = buf_new(mem),
                                  .lapses = hmap_new(mem),
                                  .lapses_due = heap_new(mem)};
}

void notifications_free(struct notifications *n)
{
    n->tracked = false;
    notifications_sweep(n, (struct wall_time){0});
    event_collector_free(&n->events);
    buf_free(&n->changed);
    hmap_free(&n->lapses);
    heap_free(&n->lapses_due);
}
