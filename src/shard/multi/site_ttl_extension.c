/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a TTL extension to a HyperLogLog or bitmap that this site has changed
 * concurrently. A site is one server's replica of a MODE multi shard. Only writes from below
 * feature level 6 need this, because they have no lifetimes (crdt/lifetime.h).
 *
 * A TTL applies only to the versions that its writer had seen. PFADD and SETBIT write a
 * new version, which inherits the old TTL, so a concurrent extension misses that version.
 * The site that wrote the version always receives the extension afterwards. That site
 * then writes the merged value again, with the longer TTL and the same rule for merging
 * concurrent values. This is an ordinary write, so the sites converge. A write of the TTL
 * alone could miss the next version in the same way.
 *
 * A site that already has the extension may receive the missed version, and change that
 * version before the rewrite arrives. The change then inherits the old TTL too. So a
 * rewrite carries the time of the original extension, and its receivers treat the rewrite
 * as that extension. Only versions with the old TTL are rewritten, so the chain ends. */
#include "base/mutation.h"
#include "crdt/lifetime.h"
#include "data/multi/merged.h"
#include "shard/multi/site.h"

/* Maximum number of TTL extensions that wait to be applied. Further extensions are not
 * applied to the versions that they missed, and are recorded as conflicts. */
enum { EXTENSIONS_MAX = 1024 };

struct site_ttl_extension {
    struct buf key;
    /* When the TTL extension was written, and the expiry time that it sets (INT64_MAX for
     * PERSIST). */
    int64_t written_ms, until_ms;
    /* The version of the key that the TTL extension did not cover because it was written
     * concurrently, or the latest version derived from that one. */
    struct dot missed;
};

static struct site_ttl_extension *queued_extensions(const struct site *site, size_t *n)
{
    *n = site->ttl_extensions.len / sizeof(struct site_ttl_extension);
    return (struct site_ttl_extension *)(void *)site->ttl_extensions.at;
}

/* Returns a version in the key's CRDT state `c` that the TTL extension `x` should have
 * covered. Such a version was unexpired when the extension was written, but expires
 * before the extended time. It has a merge rule, and either was written by this replica
 * or is x->missed. If `w` is not NULL, versions that the write `w` had seen are ignored.
 * Returns NULL if there is no such version, or if the key's versions cannot be merged
 * without loss. */
static const struct value_version *find_missed_version(const struct shard *s, const struct cell *c,
                                                       const struct site_ttl_extension *x,
                                                       const struct cell_write *w)
{
    struct lifetime_write g;
    const bool covers_lifetimes = w != NULL && w->kind == WRITE_EXPIRY &&
                                  write_find_lifetime(w, &g);

    for (uint32_t i = 0; i < c->reg.n && c->counter.n == 0; i++) {
        const struct value_version *v = &c->reg.at[i];
        const bool is_own = v->dot.writer >> 32 == s->config.self.v;

        if (merge_rule_kind(v->rule) == MERGE_NONE || !(is_own || dot_equal(v->dot, x->missed)))
            continue;
        if (covers_lifetimes && v->lifetime != 0) continue;
        const int64_t until = cell_part_expires_at_ms(c, v->dot);
        if (x->written_ms <= until && until < x->until_ms &&
            (w == NULL || !write_has_seen(w, v->dot)))
            return merged_value_is_lossless(&c->reg, x->written_ms) ? v : NULL;
    }
    return NULL;
}

bool site_queue_ttl_extension(struct shard *s, const struct site_named_cell *at,
                              const struct cell_write *w)
{
    const bool is_rewrite = w->kind == WRITE_PUT;
    struct site_ttl_extension x = {
        .key = buf_new(s->config.mem),
        .written_ms = is_rewrite ? write_ttl_extended_at_ms(w) : w->time / 1000,
        .until_ms = w->expires_at_ms != 0 ? w->expires_at_ms : INT64_MAX};
    size_t n;
    struct site_ttl_extension *all = queued_extensions(s->site, &n);

    if (IS_MUTANT(s->config.mutant, site_never_extends)) return false;
    if (IS_MUTANT(s->config.mutant, site_extends_once) && is_rewrite) return false;
    /* If an extension for this key is already queued, and had not expired when the new
     * extension was written, only update the queued expiry time. */
    for (size_t i = 0; i < n; i++) {
        if (!bytes_equal(buf_bytes(&all[i].key), at->key) || all[i].until_ms < x.written_ms)
            continue;
        if (!is_rewrite || x.until_ms > all[i].until_ms) all[i].until_ms = x.until_ms;
        return true;
    }
    const struct value_version *missed = find_missed_version(s, at->cell, &x, w);
    if (n == EXTENSIONS_MAX || missed == NULL || !site_supports_merge_rules(s)) return false;
    x.missed = missed->dot;
    buf_put(&x.key, at->key.at, at->key.len);
    buf_put(&s->site->ttl_extensions, &x, sizeof x);
    return true;
}

void site_retarget_ttl_extensions(struct shard *s, struct bytes key, const struct cell_write *w)
{
    size_t n;
    struct site_ttl_extension *all = queued_extensions(s->site, &n);

    if (write_merge_rule(w).len == 0) return;
    for (size_t i = 0; i < n; i++)
        if (bytes_equal(buf_bytes(&all[i].key), key) && write_has_seen(w, all[i].missed))
            all[i].missed = w->dot;
}

static void cancel_extensions(struct site *site, struct bytes key)
{
    size_t n, n_kept = 0;
    struct site_ttl_extension *all = queued_extensions(site, &n);

    for (size_t i = 0; i < n; i++) {
        if (bytes_equal(buf_bytes(&all[i].key), key))
            buf_free(&all[i].key);
        else
            all[n_kept++] = all[i];
    }
    site->ttl_extensions.len = n_kept * sizeof *all;
}

void site_replay_ttl_extensions(struct shard *s, const struct site_named_cell *at,
                                const struct cell_write *w)
{
    if (IS_MUTANT(s->config.mutant, site_replay_drops_extensions)) return;
    /* A later write of this site is the rewrite, or may have shortened the TTL on purpose. Only a
     * PFADD or SETBIT says nothing about the TTL. */
    if (w->dot.writer >> 32 == s->config.self.v &&
        (write_merge_rule(w).len == 0 || write_ttl_extended_at_ms(w) != 0)) {
        cancel_extensions(s->site, at->key);
        return;
    }
    if (w->removes_only_seen) return;
    site_retarget_ttl_extensions(s, at->key, w);
    if (w->kind == WRITE_EXPIRY || write_ttl_extended_at_ms(w) != 0)
        (void)site_queue_ttl_extension(s, at, w);
}

static void rewrite_with_longer_ttl(struct shard *s, const struct site_ttl_extension *x,
                                    const struct visible_state *shown)
{
    struct site *site = s->site;
    const struct wall_time now = site->now;
    struct buf copy = buf_new(mem_temporary(s->config.mem));
    struct bytes value = merged_cell_value(&site->cell, shown, ITEM_STRING, x->written_ms,
                                           &site->merged_value);
    const int64_t longest = shown->expires_at_ms > x->until_ms ? shown->expires_at_ms : x->until_ms;

    site->intent.bit_ranges.len = 0;
    site_set_merge_rule(s, merge_rule_kind(shown->value->rule), &(struct bit_range){0, 0, true});
    site_read_large_value(s, buf_bytes(&x->key), &value);
    buf_put(&copy, value.at, value.len);
    site_stamp_entry(s);
    /* Evaluate the write at the time when the TTL extension was written, because the
     * versions to extend may have expired since. */
    site->now.ms = site->intent.extended_ms = x->written_ms;
    shard_emit_effect(
        s, &(struct effect){
               .kind = EFFECT_PUT,
               .type = ITEM_STRING,
               .key = buf_bytes(&x->key),
               .expires_at_ms = shown->expires_at_ms == 0 || longest == INT64_MAX ? 0 : longest,
               .value = buf_bytes(&copy)});
    site->now = now;
    site->intent.extended_ms = 0;
    buf_free(&copy);
}

static void apply_extension(struct shard *s, const struct site_ttl_extension *x)
{
    struct visible_state shown;
    struct item item;

    evaluation_begin_entry(s, s->wall);
    (void)site_load_cell(s, buf_bytes(&x->key), &item);
    if (site_visible_type(s, item) == ITEM_STRING &&
        find_missed_version(s, &s->site->cell, x, NULL) != NULL &&
        cell_visible_state(&s->site->cell, x->written_ms, &shown))
        rewrite_with_longer_ttl(s, x, &shown);
    shard_end_entry(s);
}

bool site_apply_ttl_extensions(struct shard *s)
{
    enum { PER_CALL = 64 };
    size_t n;
    struct site_ttl_extension *all = queued_extensions(s->site, &n);

    if (!s->site->has_started || !s->site->ready) return false;
    for (uint32_t i = 0; i < PER_CALL && n > 0 && site_can_append(s); i++) {
        s->site->n_follow_ups++;
        apply_extension(s, &all[--n]);
        buf_free(&all[n].key);
        s->site->ttl_extensions.len -= sizeof *all;
    }
    return n > 0 && site_can_append(s);
}

void site_ttl_extensions_free(struct shard *s)
{
    size_t n;
    struct site_ttl_extension *all = queued_extensions(s->site, &n);

    while (n > 0)
        buf_free(&all[--n].key);
}
