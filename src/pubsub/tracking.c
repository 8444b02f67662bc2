/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the tracking table and sends invalidations. See tracking.h. */
#include "pubsub/tracking.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "pubsub/pubsub.h"
#include "route/request/authorize.h"

enum {
    /* An invalidation that overtakes the reply to a read is stored and sent again after
     * that reply (TR2 in tracking.h). Once a client has this many bytes stored, its whole
     * cache is invalidated instead. */
    RESEND_BYTES_MAX = 256 << 10,
    /* Number of keys evicted from the table of tracked keys per event loop iteration,
     * when no client uses tracking or memory is short. */
    EVICTIONS_PER_ITERATION = 1024,
};

struct key_reader {
    uint64_t tracker, command;
};

struct tracked_key {
    struct dlist_link link; /* In tracking.by_age. */
    struct key_reader *readers;
    uint32_t n, cap;
    size_t len;
    uint8_t key[];
};

/* ---- invalidations ---- */

static void push_redirect_broken(struct server *s, const struct tracker *t)
{
    struct pending_reply *a = t->client_ctx->resp == 3 ? pubsub_begin_push(s, t->client_ctx, 0)
                                                       : NULL;

    if (a == NULL) return;
    struct reply r = {&a->bytes, 3};
    reply_push(&r, 2);
    reply_bulk_str(&r, "tracking-redir-broken");
    reply_int(&r, (int64_t)t->redirect);
    push_message_end(s, a);
}

/* Returns false if the ACL hides the key, so that all keys must be invalidated instead. The
 * REDIRECT target may be another user, or the user may have lost access to the key. Any ACL
 * selector suffices, because the client may have read the key through any of them. The key's
 * database is unknown, which does not matter if the user has sent the name itself. */
static bool may_name_key(const struct tracker *t, struct bytes key)
{
    const bool user_knows_name = (t->flags & TRACKING_BCAST) == 0 &&
                                 t->target->user == t->client_ctx->user;
    const struct acl_databases databases = user_knows_name ? ACL_ANY_DATABASE : ACL_ALL_DATABASES;

    return client_may_see_key_in(t->target, databases, COMMAND_NONE, key, EXPOSES_NAME) &&
           client_may_see_key_in(t->client_ctx, databases, COMMAND_NONE, key, EXPOSES_NAME);
}

/* Sends an invalidation for `key`, or for all keys if `key` is NULL. In RESP2, only a
 * subscribed redirection target can receive invalidations. */
static void push_invalidation(struct server *s, const struct tracker *t, const struct bytes *key)
{
    struct client_ctx *c = t->target;

    if (c == NULL) {
        push_redirect_broken(s, t);
        return;
    }
    if (c->resp == 2 && (t->redirect == 0 || c->subscriptions == NULL)) return;
    if (key != NULL && !may_name_key(t, *key)) key = NULL;
    struct pending_reply *a = pubsub_begin_push(s, c, 0);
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
    push_message_end(s, a);
}

/* Sends the client an invalidation for `key` now. `read` is the sequence number of the
 * client's command that read the key. If that command has not replied yet, its reply may
 * carry the old value, so the invalidation is sent again after that reply (TR2 in
 * tracking.h). Only delaying the invalidation would not do, because the read may be
 * queued after a command that blocks for a long time. */
static void send_invalidation(struct server *s, struct tracker *t, const struct bytes *key,
                              uint64_t read)
{
    if (!t->is_confirmed) return;
    push_invalidation(s, t, key);
    if (read < client_first_unready_command(t->client_ctx) ||
        IS_MUTANT(s->config.mutant, tracking_passes))
        return;
    hmap_put(&s->channel->tracking.resending, t->id, t);
    if (key != NULL && t->resend_queue.len < RESEND_BYTES_MAX) {
        buf_put_u64(&t->resend_queue, read);
        buf_put_blob(&t->resend_queue, *key);
    } else {
        t->resend_all_after = t->last_read;
    }
}

/* Resends each invalidation that was sent before the reply to the read that it affects,
 * if that read has now replied (TR2 in tracking.h). Returns true if no invalidation is
 * left to resend. */
static bool resend_invalidations(struct server *s, struct tracker *t)
{
    const uint64_t open = client_first_unready_command(t->client_ctx);
    struct cursor in = cursor_of(buf_bytes(&t->resend_queue));
    struct bytes key;
    uint64_t read;
    size_t retained_bytes = 0;

    if (open == t->resend_checked_at) return false;
    t->resend_checked_at = open == UINT64_MAX ? 0 : open;
    for (const uint8_t *at = in.at; get_u64(&in, &read) && get_blob(&in, &key); at = in.at) {
        if (read < open) {
            push_invalidation(s, t, &key);
        } else {
            memmove(t->resend_queue.at + retained_bytes, at, (size_t)(in.at - at));
            retained_bytes += (size_t)(in.at - at);
        }
    }
    t->resend_queue.len = retained_bytes;
    if (retained_bytes == 0) buf_free(&t->resend_queue);
    if (t->resend_all_after != 0) push_invalidation(s, t, NULL);
    if (t->resend_all_after < open) t->resend_all_after = 0;
    return retained_bytes == 0 && t->resend_all_after == 0;
}

static void resend_all_invalidations(struct server *s)
{
    struct hmap *repeating = &s->channel->tracking.resending, due = *repeating;
    struct tracker *t;

    *repeating = hmap_new(s->mem);
    for (uint64_t at = 0; (t = hmap_next_value(&due, &at)) != NULL;)
        if (!resend_invalidations(s, t)) hmap_put(repeating, t->id, t);
    hmap_free(&due);
}

/* ---- the table ---- */

static struct bytes tracked_key_name(const struct tracked_key *k)
{
    return (struct bytes){k->key, k->len};
}

static uint64_t hash_tracked_key(const struct server *s, struct bytes key)
{
    return hash64_seed(key, s->incarnation.v);
}

static struct tracked_key *tracked_key_new(struct server *s, struct bytes key)
{
    struct tracking *tracking = &s->channel->tracking;
    struct tracked_key *k = mem_alloc_zeroed(s->mem, sizeof *k + key.len);

    k->len = key.len;
    if (key.len > 0) memcpy(k->key, key.at, key.len);
    dlist_append(&tracking->by_age, &k->link);
    tracking->bytes += sizeof *k + k->len;
    hmap_put(&tracking->table, hash_tracked_key(s, key), k);
    return k;
}

static void tracked_key_free(struct server *s, struct tracked_key *k)
{
    struct tracking *tracking = &s->channel->tracking;

    dlist_remove(&tracking->by_age, &k->link);
    tracking->bytes -= sizeof *k + k->len + k->cap * sizeof *k->readers;
    hmap_remove(&tracking->table, hash_tracked_key(s, tracked_key_name(k)));
    if (tracking->table.count == 0) hmap_free(&tracking->table);
    mem_free(s->mem, k->readers, k->cap * sizeof *k->readers);
    mem_free(s->mem, k, sizeof *k + k->len);
}

/* Makes space in the list of clients that have read key `k`. First removes the clients
 * that no longer use tracking, and grows the list only if it is still full. */
static void readers_grow(struct server *s, struct tracked_key *k)
{
    struct tracking *tracking = &s->channel->tracking;
    const size_t size = k->cap * sizeof *k->readers;

    for (uint32_t i = k->n; i-- > 0;)
        if (hmap_find(&tracking->trackers, k->readers[i].tracker) == NULL)
            k->readers[i] = k->readers[--k->n];
    if (k->n < k->cap) return;
    k->cap = 2 * k->cap + 1;
    k->readers = mem_resize(s->mem, k->readers, size, k->cap * sizeof *k->readers);
    tracking->bytes += k->cap * sizeof *k->readers - size;
}

void tracking_record_read(struct server *s, const struct tracker *t, struct bytes key)
{
    if ((t->flags & TRACKING_BCAST) != 0 || key.len > KEY_MAX) return;

    struct tracked_key *k = hmap_find(&s->channel->tracking.table, hash_tracked_key(s, key));
    if (k == NULL) k = tracked_key_new(s, key);
    if (!bytes_equal(tracked_key_name(k), key))
        /* Another key with the same hash is in the table, so this key cannot be tracked
         * separately. Invalidate all client caches instead. */
        s->notifications.all_changed = true;
    for (uint32_t i = 0; i < k->n; i++) {
        if (k->readers[i].tracker != t->id) continue;
        k->readers[i].command = t->last_read;
        return;
    }
    if (k->n == k->cap) readers_grow(s, k);
    k->readers[k->n++] = (struct key_reader){t->id, t->last_read};
}

static bool is_noloop_writer(const struct tracker *t, uint64_t writer)
{
    return (t->flags & TRACKING_NOLOOP) != 0 && t->client_ctx->id == writer;
}

/* Sends an invalidation to each client that has read key `k`, and removes the key from
 * the tracking table. No key may leave the table without an invalidation (TR4 in
 * tracking.h). If the client that wrote the key uses NOLOOP, it gets no invalidation, so
 * the key stays in the table for that client. */
static void invalidate_and_untrack(struct server *s, struct tracked_key *k, uint64_t writer)
{
    const struct bytes key = tracked_key_name(k);
    uint32_t n_retained = 0;

    for (uint32_t i = 0; i < k->n; i++) {
        struct tracker *t = hmap_find(&s->channel->tracking.trackers, k->readers[i].tracker);
        if (t == NULL) continue;
        if (is_noloop_writer(t, writer))
            k->readers[n_retained++] = k->readers[i];
        else
            send_invalidation(s, t, &key, k->readers[i].command);
    }
    k->n = n_retained;
    if (n_retained == 0) tracked_key_free(s, k);
}

static bool matches_bcast_prefix(const struct tracker *t, struct bytes key)
{
    struct cursor in = cursor_of(buf_bytes(&t->prefixes));
    struct bytes prefix;

    while (get_blob(&in, &prefix))
        if (prefix.len <= key.len && bytes_equal(prefix, (struct bytes){key.at, prefix.len}))
            return true;
    return false;
}

void tracking_invalidate_key(struct server *s, struct bytes key, uint64_t writer)
{
    struct tracking *tracking = &s->channel->tracking;
    struct tracked_key *k = hmap_find(&tracking->table, hash_tracked_key(s, key));
    struct tracker *t;

    if (k != NULL) invalidate_and_untrack(s, k, writer);
    for (uint64_t at = 0; (t = hmap_next_value(&tracking->broadcast, &at)) != NULL;)
        if (!is_noloop_writer(t, writer) && matches_bcast_prefix(t, key) &&
            client_may_see_key_in(t->client_ctx, ACL_ANY_DATABASE, COMMAND_NONE, key, EXPOSES_NAME))
            send_invalidation(s, t, &key, t->last_read);
}

void tracking_invalidate_client(struct server *s, struct tracker *t)
{
    send_invalidation(s, t, NULL, t->last_read);
}

/* The table of tracked keys is not cleared, because freeing a million keys would block
 * the event loop. Each key left in the table costs at most one unnecessary
 * invalidation. */
void tracking_invalidate_all_clients(struct server *s)
{
    void *value;

    for (uint64_t at = 0; (value = hmap_next_value(&s->channel->tracking.trackers, &at)) != NULL;)
        tracking_invalidate_client(s, value);
}

static bool is_table_too_large(const struct server *s)
{
    const struct tracking *tracking = &s->channel->tracking;
    const uint64_t keys_max = s->config.limits.tracked_keys_max;

    return tracking->bytes > TRACKING_BYTES_MAX ||
           (keys_max != 0 && tracking->table.count > keys_max);
}

void tracking_end_iteration(struct server *s)
{
    struct tracking *tracking = &s->channel->tracking;

    changed_keys_flush(s);
    for (uint32_t n = 0; tracking->by_age.first != NULL; n++) {
        const bool unwanted = tracking->trackers.count == 0 || !mem_has_space(s->mem, 0);
        if (!is_table_too_large(s) && (!unwanted || n >= EVICTIONS_PER_ITERATION)) break;
        invalidate_and_untrack(s, CONTAINER_OF(tracking->by_age.first, struct tracked_key, link),
                               0);
    }
    if (tracking->resending.count > 0) resend_all_invalidations(s);
}

/* ---- enabling and disabling tracking ---- */

void tracking_enable(struct server *s, struct client_ctx *c, uint32_t flags,
                     struct client_ctx *target)
{
    struct tracking *tracking = &s->channel->tracking;
    struct tracker *t = c->tracker;

    changed_keys_flush(s);
    if (tracking->trackers.count == 0) changed_keys_start_timeouts(s);
    if (t == NULL) {
        t = c->tracker = mem_alloc(s->mem, sizeof *t);
        *t = (struct tracker){.client_ctx = c,
                              .id = ++tracking->last_id,
                              .prefixes = buf_new(s->mem),
                              .resend_queue = buf_new(s->mem)};
        hmap_put(&tracking->trackers, t->id, t);
    }
    t->flags = flags;
    t->redirect = target != NULL ? target->id : 0;
    t->target = target != NULL ? target : c;
    if (target != NULL) target->is_redirect_target = true;
    if ((flags & TRACKING_BCAST) != 0) hmap_put(&tracking->broadcast, t->id, t);
}

void tracking_disable(struct server *s, struct client_ctx *c)
{
    struct tracking *tracking = &s->channel->tracking;
    struct tracker *t = c->tracker;

    if (t == NULL) return;
    hmap_remove(&tracking->trackers, t->id);
    hmap_remove(&tracking->broadcast, t->id);
    hmap_remove(&tracking->resending, t->id);
    /* The hash table of BCAST clients is scanned for every changed key, and a scan also
     * visits empty buckets. So free the table's memory when the last such client
     * leaves. */
    if (tracking->broadcast.count == 0) hmap_free(&tracking->broadcast);
    buf_free(&t->prefixes);
    buf_free(&t->resend_queue);
    mem_free(s->mem, t, sizeof *t);
    c->tracker = NULL;
}

void tracking_remove_client(struct server *s, struct client_ctx *c)
{
    struct tracker *t;

    tracking_disable(s, c);
    if (!c->is_disconnected || !c->is_redirect_target) return;
    for (uint64_t at = 0; (t = hmap_next_value(&s->channel->tracking.trackers, &at)) != NULL;)
        if (t->target == c) t->target = NULL;
}

struct tracking tracking_new(struct mem *mem)
{
    return (struct tracking){.trackers = hmap_new(mem),
                             .broadcast = hmap_new(mem),
                             .resending = hmap_new(mem),
                             .table = hmap_new(mem)};
}

void tracking_free(struct server *s)
{
    struct tracking *tracking = &s->channel->tracking;

    check(tracking->trackers.count == 0);
    while (tracking->by_age.first != NULL)
        tracked_key_free(s, CONTAINER_OF(tracking->by_age.first, struct tracked_key, link));
    hmap_free(&tracking->trackers);
    hmap_free(&tracking->resending);
}
