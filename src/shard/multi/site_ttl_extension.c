/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a TTL extension to a HyperLogLog or bitmap that was changed concurrently. A site is one
 * server's replica of a MODE multi shard.
 *
 * A TTL applies only to the versions that its writer had seen. PFADD and SETBIT write a new
 * version, which inherits the old TTL, so a concurrent extension misses that version. The key's
 * register remembers the extension (crdt/ttl_extension.h). A site that finds a missed version
 * writes the merged value again, with the longer TTL and the same merge rule. This "rewrite" is an
 * ordinary write, so the sites converge. A write of the TTL alone could miss the next version.
 *
 * A rewrite undoes a concurrent DEL, so normally only one site makes it:
 *
 *  1. The site that wrote the missed version rewrites the key immediately.
 *  2. That site may have left the shard. So the other sites rewrite the key if the version is still
 *     there when it is causally stable.
 *  3. The queue of such keys is limited, and a restart loses it. So the cleanup of expired data
 *     queues the key again instead of removing the version.
 *
 * Below feature level 6 the extension is not stored. Only step 1 applies, and the queue holds the
 * extension. A site may then forget an extension, and change the missed version before the rewrite
 * arrives. So a rewrite carries the time of the extension, and counts as that extension. */
#include "base/mutation.h"
#include "data/multi/merged.h"
#include "shard/multi/site.h"

enum { QUEUED_KEYS_MAX = 1024 };

struct queued_key {
    struct buf key;
    struct ttl_extension unstored; /* The key's extension, if the store cannot hold it. */
    bool is_due;                   /* The rewrite need not wait for causal stability. */
    int64_t waits_since_ms;        /* When that wait began, or 0. */
};

static struct queued_key *queued_keys(const struct site *site, size_t *n)
{
    *n = site->ttl_extensions.len / sizeof(struct queued_key);
    return (struct queued_key *)(void *)site->ttl_extensions.at;
}

static struct queued_key *find_queued_key(const struct site *site, struct bytes key)
{
    size_t n;
    struct queued_key *all = queued_keys(site, &n);

    for (size_t i = 0; i < n; i++)
        if (bytes_equal(buf_bytes(&all[i].key), key)) return &all[i];
    return NULL;
}

/* Removes `q` from the queue, and moves the last key to its place. */
static void remove_queued_key(struct site *site, struct queued_key *q)
{
    size_t n;
    struct queued_key *all = queued_keys(site, &n);

    buf_free(&q->key);
    *q = all[n - 1];
    site->ttl_extensions.len -= sizeof *q;
}

/* ---- finding missed versions ---- */

/* Returns whether the extension has missed a version that `server` wrote, or any version if
 * `server` is 0. */
static bool has_missed_version(const struct reg *r, struct server_id server)
{
    for (uint32_t i = 0; i < r->n; i++)
        if ((server.v == 0 || r->at[i].dot.writer >> 32 == server.v) &&
            reg_extension_missed(r, &r->at[i]))
            return true;
    return false;
}

/* Returns whether the extension has missed a version in `c`, and a rewrite would correct that. */
static bool needs_rewrite(const struct shard *s, const struct cell *c)
{
    const struct reg *r = &c->reg;

    if (LIKELY(r->extension.dot.n == 0) || c->counter.n > 0 ||
        !has_missed_version(r, (struct server_id){0}) || MUTATED(s->config.site_bugs.never_extends))
        return false;
    /* An extension that has ended must not add old data to a value that was written afterwards. */
    const struct value_version *shown = reg_visible_version(r, s->wall.ms);
    return (shown != NULL ? shown->time / 1000 : s->wall.ms) <= r->extension.until_ms &&
           merged_value_is_lossless(r, r->extension.since_ms);
}

static struct ttl_extension unstored_extension(const struct reg *r)
{
    return reg_extension_holder(r) == NULL ? r->extension : (struct ttl_extension){0};
}

bool site_queue_ttl_extension(struct shard *s, struct bytes key, const struct cell *c,
                              bool is_stable)
{
    struct buf *queue = &s->site->ttl_extensions;

    if (!needs_rewrite(s, c)) return false;
    const struct queued_key added = {.key = buf_new(s->config.mem),
                                     .unstored = unstored_extension(&c->reg),
                                     .is_due = is_stable ||
                                               has_missed_version(&c->reg, s->config.self)};
    struct queued_key *q = find_queued_key(s->site, key);

    if (q != NULL) {
        q->is_due |= added.is_due;
    } else if ((added.is_due || added.unstored.dot.n == 0) &&
               queue->len < QUEUED_KEYS_MAX * sizeof added) {
        q = memcpy(buf_extend(queue, sizeof added), &added, sizeof added);
        buf_put(&q->key, key.at, key.len);
    }
    return true;
}

bool site_will_extend_ttl(const struct shard *s, const struct site_named_cell *at)
{
    return needs_rewrite(s, at->cell) && (reg_extension_holder(&at->cell->reg) != NULL ||
                                          find_queued_key(s->site, at->key) != NULL);
}

/* Treats another replica's rewrite `w` as the extension that it repeats. */
static void remember_rewrite(const struct shard *s, struct reg *r, const struct cell_write *w)
{
    const struct ttl_extension x = {w->dot, w->time, write_ttl_extended_at_ms(w),
                                    w->expires_at_ms != 0 ? w->expires_at_ms : INT64_MAX};

    if (x.since_ms != 0 && w->dot.writer >> 32 != s->config.self.v &&
        reg_extension_holder(r) == NULL && !MUTATED(s->config.site_bugs.extends_once))
        r->extension = ttl_extension_join(r->extension, x, false);
}

static bool has_rule(const struct reg *r)
{
    for (uint32_t i = 0; i < r->n; i++)
        if (r->at[i].rule.len > 0) return true;
    return false;
}

bool site_apply_string_write(struct shard *s, struct bytes key, struct cell *c,
                             const struct cell_write *w, struct write_conflict *clash)
{
    struct site *site = s->site;
    struct queued_key *q = UNLIKELY(site->ttl_extensions.len > 0) && has_rule(&c->reg)
                               ? find_queued_key(site, key)
                               : NULL;

    if (q != NULL && c->reg.extension.dot.n == 0) c->reg.extension = q->unstored;
    if (!cell_apply_write(c, w, clash)) return false;
    if (LIKELY(q == NULL && !has_rule(&c->reg))) return true;
    if (MUTATED(s->config.site_bugs.replay_drops_extensions) && !site->has_started) return true;
    remember_rewrite(s, &c->reg, w);
    if (q != NULL) q->unstored = unstored_extension(&c->reg);
    /* During a state transfer, the key may be queued for the other store. */
    if (!site_queue_ttl_extension(s, key, c, false) && q != NULL && site->receiver == NULL)
        remove_queued_key(site, q);
    return true;
}

/* ---- rewriting ---- */

static void rewrite_with_longer_ttl(struct shard *s, struct bytes key, struct ttl_extension x,
                                    const struct visible_state *shown)
{
    struct site *site = s->site;
    const struct wall_time now = site->now;
    struct buf copy = buf_new(mem_temporary(s->config.mem));
    struct bytes value = merged_cell_value(&site->cell, shown, ITEM_STRING, x.since_ms,
                                           &site->merged_value);
    const int64_t longest = shown->expires_at_ms > x.until_ms ? shown->expires_at_ms : x.until_ms;

    site->intent.bit_ranges.len = 0;
    site_set_merge_rule(s, merge_rule_kind(shown->value->rule), &(struct bit_range){0, 0, true});
    site_read_large_value(s, key, &value);
    buf_put(&copy, value.at, value.len);
    site_stamp_entry(s);
    /* Evaluate the write at the time when the TTL extension began, because the
     * versions to extend may have expired since. */
    site->now.ms = site->intent.extended_ms = x.since_ms;
    shard_emit_effect(
        s, &(struct effect){
               .kind = EFFECT_PUT,
               .type = ITEM_STRING,
               .key = key,
               .expires_at_ms = shown->expires_at_ms == 0 || longest == INT64_MAX ? 0 : longest,
               .value = buf_bytes(&copy)});
    site->now = now;
    site->intent.extended_ms = 0;
    buf_free(&copy);
}

static void apply_extension(struct shard *s, const struct queued_key *q)
{
    const struct bytes key = buf_bytes(&q->key);
    struct cell *c = &s->site->cell;
    struct shard_reply_condition condition;
    struct visible_state shown;
    struct item item;

    s->site->n_follow_ups++;
    evaluation_begin_entry(s, s->wall);
    (void)site_load_cell(s, key, &item);
    if (c->reg.extension.dot.n == 0) c->reg.extension = q->unstored;
    if (site_visible_type(s, item) == ITEM_STRING && needs_rewrite(s, c) &&
        cell_visible_state(c, c->reg.extension.since_ms, &shown))
        rewrite_with_longer_ttl(s, key, c->reg.extension, &shown);
    evaluation_end_entry(s, READ_ANY, &condition);
}

/* Returns whether the key can be rewritten now. Otherwise starts its wait for causal stability. */
static bool poll_queued_key(const struct shard *s, struct queued_key *q)
{
    /* A state transfer may have found the missed version in a store that is not in use yet. */
    if (s->site->receiver != NULL && q->unstored.dot.n == 0) return false;
    if (q->waits_since_ms == 0) q->waits_since_ms = s->wall.ms;
    return q->is_due || causal_stable_point(s->site->causal).time_ms > q->waits_since_ms;
}

bool site_apply_ttl_extensions(struct shard *s)
{
    enum { PER_CALL = 64 };
    struct site *site = s->site;
    uint32_t n_applied = 0;
    size_t n;

    if (LIKELY(site->ttl_extensions.len == 0) || !site->has_started || !site->ready) return false;
    for (size_t i = 0; site_can_append(s);) {
        struct queued_key *all = queued_keys(site, &n);

        if (i >= n) break;
        if (n_applied == PER_CALL) return true;
        /* The writes of a leaving replica might reach no member, and the members have stored the
         * extension too. */
        if (site->rejoin != NULL && all[i].unstored.dot.n == 0) {
            remove_queued_key(site, &all[i]);
        } else if (poll_queued_key(s, &all[i])) {
            struct queued_key q = all[i];

            all[i].key = buf_new(s->config.mem);
            remove_queued_key(site, &all[i]);
            apply_extension(s, &q);
            buf_free(&q.key);
            n_applied++;
        } else {
            i++;
        }
    }
    return false;
}

void site_release_ttl_extensions(struct shard *s)
{
    size_t n;
    struct queued_key *all = queued_keys(s->site, &n);

    for (size_t i = 0; i < n; i++)
        all[i].is_due = true;
}

void site_ttl_extensions_free(struct shard *s)
{
    size_t n;
    struct queued_key *all = queued_keys(s->site, &n);

    while (n > 0)
        buf_free(&all[--n].key);
    buf_free(&s->site->ttl_extensions);
}
