/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the tracking table and sends invalidations. See tracking.h. */
#include "pubsub/tracking.h"

#include "base/hash.h"
#include "pubsub/pubsub.h"
#include "route/authorize.h"

enum {
    /* An invalidation that overtakes the reply to a read is stored and sent again after
     * that reply (TR2 in tracking.h). Once a client has this many bytes stored, its whole
     * cache is invalidated instead. */
    AGAIN_BYTES_MAX = 256 << 10,
    /* Number of keys evicted from the table of tracked keys per event loop iteration,
     * when no client uses tracking or memory is short. */
    FORGOTTEN_PER_ITERATION = 1024,
};

struct reader {
    uint64_t tracker, command;
};

struct tracked {
    struct tracked *older, *newer;
    struct reader *readers;
    uint32_t n, cap;
    size_t len;
    uint8_t key[];
};

/* ---- invalidations ---- */

static void push_broken(struct server *s, const struct tracker *t)
{
    struct pending_reply *a = t->client_ctx->resp == 3 ? channel_push(s, t->client_ctx, 0) : NULL;

    if (a == NULL) return;
    struct reply r = {&a->bytes, 3};
    reply_push(&r, 2);
    reply_bulk_str(&r, "tracking-redir-broken");
    reply_int(&r, (int64_t)t->redirect);
    pending_reply_pushed(s, a);
}

/* Sends an invalidation for `key`, or for all keys if `key` is NULL. In RESP2, only a
 * subscribed redirection target can receive invalidations. */
static void push(struct server *s, const struct tracker *t, const struct bytes *key)
{
    struct client_ctx *c = t->target;

    if (c == NULL) {
        push_broken(s, t);
        return;
    }
    if (c->resp == 2 && (t->redirect == 0 || c->listeners == NULL)) return;
    /* The receiver may belong to another user, or the user may have lost the key. Every
     * selector counts, because the client may have read and cached the key through any. */
    if (key != NULL && (!client_may_see(c, COMMAND_NONE, *key, EXPOSES_NAME) ||
                        !client_may_see(t->client_ctx, COMMAND_NONE, *key, EXPOSES_NAME)))
        key = NULL;
    struct pending_reply *a = channel_push(s, c, 0);
    if (a == NULL) return;
    struct reply r = {&a->bytes, c->resp};
    reply_push(&r, c->resp == 2 ? 3 : 2);
    if (c->resp == 2) reply_bulk_str(&r, "message");
    reply_bulk_str(&r, c->resp == 2 ? "__redis__:invalidate" : "invalidate");
    if (key == NULL) {
        reply_null(&r);
    } else {
        reply_array(&r, 1);
        reply_bulk(&r, *key);
    }
    pending_reply_pushed(s, a);
}

/* Sends the client an invalidation for `key` now. `read` is the sequence number of the
 * client's command that read the key. If that command has not replied yet, its reply may
 * carry the old value, so the invalidation is sent again after that reply (TR2 in
 * tracking.h). Only delaying the invalidation would not do, because the read may be
 * queued after a command that blocks for a long time. */
static void invalidate(struct server *s, struct tracker *t, const struct bytes *key, uint64_t read)
{
    if (!t->begun) return;
    push(s, t, key);
    if (read < pending_replies_first_open(t->client_ctx) ||
        s->config.mutant == MUTANT_tracking_passes)
        return;
    hmap_put(&s->channel->tracking.repeating, t->id, t);
    if (key != NULL && t->again.len < AGAIN_BYTES_MAX) {
        buf_put_u64(&t->again, read);
        buf_put_blob(&t->again, *key);
    } else {
        t->all_again = t->last_read;
    }
}

/* Resends each invalidation that was sent before the reply to the read that it affects,
 * if that read has now replied (TR2 in tracking.h). Returns true if no invalidation is
 * left to resend. */
static bool repeat(struct server *s, struct tracker *t)
{
    const uint64_t open = pending_replies_first_open(t->client_ctx);
    struct cursor in = cursor_of(buf_bytes(&t->again));
    struct bytes key;
    uint64_t read;
    size_t kept = 0;

    if (open == t->repeated) return false;
    t->repeated = open == UINT64_MAX ? 0 : open;
    for (const uint8_t *at = in.at; get_u64(&in, &read) && get_blob(&in, &key); at = in.at) {
        if (read < open) {
            push(s, t, &key);
        } else {
            memmove(t->again.at + kept, at, (size_t)(in.at - at));
            kept += (size_t)(in.at - at);
        }
    }
    t->again.len = kept;
    if (kept == 0) buf_free(&t->again);
    if (t->all_again != 0) push(s, t, NULL);
    if (t->all_again < open) t->all_again = 0;
    return kept == 0 && t->all_again == 0;
}

static void repeat_all(struct server *s)
{
    struct hmap *repeating = &s->channel->tracking.repeating, due = *repeating;
    uint64_t at = 0, id;
    void *t;

    *repeating = hmap_new(s->mem);
    while (hmap_next(&due, &at, &id, &t))
        if (!repeat(s, t)) hmap_put(repeating, id, t);
    hmap_free(&due);
}

/* ---- the table ---- */

static struct bytes key_of(const struct tracked *k)
{
    return (struct bytes){k->key, k->len};
}

static uint64_t hash_of(const struct server *s, struct bytes key)
{
    return hash64_seed(key, s->incarnation.v);
}

static struct tracked *tracked_new(struct server *s, struct bytes key)
{
    struct tracking *all = &s->channel->tracking;
    struct tracked *k = mem_alloc_zeroed(s->mem, sizeof *k + key.len);

    k->len = key.len;
    if (key.len > 0) memcpy(k->key, key.at, key.len);
    k->older = all->newest;
    *(k->older != NULL ? &k->older->newer : &all->oldest) = k;
    all->newest = k;
    all->bytes += sizeof *k + k->len;
    hmap_put(&all->table, hash_of(s, key), k);
    return k;
}

static void tracked_free(struct server *s, struct tracked *k)
{
    struct tracking *all = &s->channel->tracking;

    *(k->older != NULL ? &k->older->newer : &all->oldest) = k->newer;
    *(k->newer != NULL ? &k->newer->older : &all->newest) = k->older;
    all->bytes -= sizeof *k + k->len + k->cap * sizeof *k->readers;
    hmap_remove(&all->table, hash_of(s, key_of(k)));
    if (all->table.count == 0) hmap_free(&all->table);
    mem_free(s->mem, k->readers, k->cap * sizeof *k->readers);
    mem_free(s->mem, k, sizeof *k + k->len);
}

/* Makes space in the list of clients that have read key `k`. First removes the clients
 * that no longer use tracking, and grows the list only if it is still full. */
static void readers_grow(struct server *s, struct tracked *k)
{
    struct tracking *all = &s->channel->tracking;
    const size_t size = k->cap * sizeof *k->readers;

    for (uint32_t i = k->n; i-- > 0;)
        if (hmap_find(&all->trackers, k->readers[i].tracker) == NULL)
            k->readers[i] = k->readers[--k->n];
    if (k->n < k->cap) return;
    k->cap = 2 * k->cap + 1;
    k->readers = mem_resize(s->mem, k->readers, size, k->cap * sizeof *k->readers);
    all->bytes += k->cap * sizeof *k->readers - size;
}

void tracking_read(struct server *s, const struct tracker *t, struct bytes key)
{
    if ((t->flags & TRACKING_BCAST) != 0 || key.len > KEY_MAX) return;

    struct tracked *k = hmap_find(&s->channel->tracking.table, hash_of(s, key));
    if (k == NULL) k = tracked_new(s, key);
    if (!bytes_equal(key_of(k), key))
        /* Another key with the same hash is in the table, so this key cannot be tracked
         * separately. Invalidate all client caches instead. */
        s->notifications.all_changed = true;
    for (uint32_t i = 0; i < k->n; i++) {
        if (k->readers[i].tracker != t->id) continue;
        k->readers[i].command = t->last_read;
        return;
    }
    if (k->n == k->cap) readers_grow(s, k);
    k->readers[k->n++] = (struct reader){t->id, t->last_read};
}

static bool is_own(const struct tracker *t, uint64_t writer)
{
    return (t->flags & TRACKING_NOLOOP) != 0 && t->client_ctx->number == writer;
}

/* Sends an invalidation to each client that has read key `k`, and removes the key from
 * the tracking table. No key may leave the table without an invalidation (TR4 in
 * tracking.h). If the client that wrote the key uses NOLOOP, it gets no invalidation, so
 * the key stays in the table for that client. */
static void tracked_end(struct server *s, struct tracked *k, uint64_t writer)
{
    const struct bytes key = key_of(k);
    uint32_t kept = 0;

    for (uint32_t i = 0; i < k->n; i++) {
        struct tracker *t = hmap_find(&s->channel->tracking.trackers, k->readers[i].tracker);
        if (t == NULL) continue;
        if (is_own(t, writer))
            k->readers[kept++] = k->readers[i];
        else
            invalidate(s, t, &key, k->readers[i].command);
    }
    k->n = kept;
    if (kept == 0) tracked_free(s, k);
}

static bool has_prefix_of(const struct tracker *t, struct bytes key)
{
    struct cursor in = cursor_of(buf_bytes(&t->prefixes));
    struct bytes prefix;

    while (get_blob(&in, &prefix))
        if (prefix.len <= key.len && bytes_equal(prefix, (struct bytes){key.at, prefix.len}))
            return true;
    return false;
}

void tracking_changed(struct server *s, struct bytes key, uint64_t writer)
{
    struct tracking *all = &s->channel->tracking;
    struct tracked *k = hmap_find(&all->table, hash_of(s, key));
    uint64_t at = 0, id;
    void *value;

    if (k != NULL) tracked_end(s, k, writer);
    while (hmap_next(&all->broadcast, &at, &id, &value)) {
        struct tracker *t = value;
        if (!is_own(t, writer) && has_prefix_of(t, key) &&
            client_may_see(t->client_ctx, COMMAND_NONE, key, EXPOSES_NAME))
            invalidate(s, t, &key, t->last_read);
    }
}

void tracking_invalidate_all(struct server *s, struct tracker *t)
{
    invalidate(s, t, NULL, t->last_read);
}

/* The table of tracked keys is not cleared, because freeing a million keys would block
 * the event loop. Each key left in the table costs at most one unnecessary
 * invalidation. */
void tracking_all_changed(struct server *s)
{
    uint64_t at = 0, id;
    void *value;

    while (hmap_next(&s->channel->tracking.trackers, &at, &id, &value))
        tracking_invalidate_all(s, value);
}

static bool is_too_large(const struct server *s)
{
    const struct tracking *all = &s->channel->tracking;
    const uint64_t keys_max = s->config.limits.tracked_keys_max;

    return all->bytes > TRACKING_BYTES_MAX || (keys_max != 0 && all->table.count > keys_max);
}

void tracking_end_iteration(struct server *s)
{
    struct tracking *all = &s->channel->tracking;

    feeds_flush(s);
    for (uint32_t n = 0; all->oldest != NULL; n++) {
        const bool unwanted = all->trackers.count == 0 || !mem_has_space(s->mem, 0);
        if (!is_too_large(s) && (!unwanted || n >= FORGOTTEN_PER_ITERATION)) break;
        tracked_end(s, all->oldest, 0);
    }
    if (all->repeating.count > 0) repeat_all(s);
}

/* ---- enabling and disabling tracking ---- */

void tracking_on(struct server *s, struct client_ctx *c, uint32_t flags, struct client_ctx *target)
{
    struct tracking *all = &s->channel->tracking;
    struct tracker *t = c->tracker;

    feeds_flush(s);
    if (all->trackers.count == 0) feeds_expect(s);
    if (t == NULL) {
        t = c->tracker = mem_alloc(s->mem, sizeof *t);
        *t = (struct tracker){.client_ctx = c,
                              .id = ++all->last_id,
                              .prefixes = buf_new(s->mem),
                              .again = buf_new(s->mem)};
        hmap_put(&all->trackers, t->id, t);
    }
    t->flags = flags;
    t->redirect = target != NULL ? target->number : 0;
    t->target = target != NULL ? target : c;
    if (target != NULL) target->is_target = true;
    if ((flags & TRACKING_BCAST) != 0) hmap_put(&all->broadcast, t->id, t);
}

void tracking_off(struct server *s, struct client_ctx *c)
{
    struct tracking *all = &s->channel->tracking;
    struct tracker *t = c->tracker;

    if (t == NULL) return;
    hmap_remove(&all->trackers, t->id);
    hmap_remove(&all->broadcast, t->id);
    hmap_remove(&all->repeating, t->id);
    /* The hash table of BCAST clients is scanned for every changed key, and a scan also
     * visits empty buckets. So free the table's memory when the last such client
     * leaves. */
    if (all->broadcast.count == 0) hmap_free(&all->broadcast);
    buf_free(&t->prefixes);
    buf_free(&t->again);
    mem_free(s->mem, t, sizeof *t);
    c->tracker = NULL;
}

void tracking_leave(struct server *s, struct client_ctx *c)
{
    uint64_t at = 0, id;
    void *value;

    tracking_off(s, c);
    if (!c->gone || !c->is_target) return;
    while (hmap_next(&s->channel->tracking.trackers, &at, &id, &value)) {
        struct tracker *t = value;
        if (t->target == c) t->target = NULL;
    }
}

struct tracking tracking_new(struct mem *mem)
{
    return (struct tracking){.trackers = hmap_new(mem),
                             .broadcast = hmap_new(mem),
                             .repeating = hmap_new(mem),
                             .table = hmap_new(mem)};
}

void tracking_free(struct server *s)
{
    struct tracking *all = &s->channel->tracking;

    check(all->trackers.count == 0);
    while (all->oldest != NULL)
        tracked_free(s, all->oldest);
    hmap_free(&all->trackers);
    hmap_free(&all->repeating);
}
