/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which concurrent writes have lost data, and records them for CONFLICTS. A site
 * is one server's replica of a MODE multi shard, and a cell is the CRDT state of one key
 * or element.
 *
 * The cell shows most losses by itself (struct write_conflict). The cell cannot show a delete that
 * loses to a write that arrives later, because a delete usually leaves nothing behind. So
 * a site remembers its recent deletes in a small table in memory. The site of the winning
 * write receives the delete second, and needs no table. The table also has the site's recent
 * updates, such as JSON.NUMINCRBY, because two equal values do not show that one update is lost.
 *
 * The records do not affect the data, so sites of different versions may record different
 * conflicts. */
#include <inttypes.h>

#include "base/hash.h"
#include "base/mutation.h"
#include "crdt/renewal.h"
#include "data/multi/merged.h"
#include "data/number.h"
#include "shard/multi/site_json.h"

enum { RECENT_DELETES_MAX = 1024 };

struct site_delete {
    /* Hash of the deleted key, its data type and, in a collection, the element's name. */
    uint64_t hash;
    struct dot dot;
    /* Id of one of the versions that the delete removed, or of a popped row's last increment. A
     * write from another replica that replaces the same one is concurrent with the delete. */
    struct dot removed;
    /* The latest wall-clock time at which some replica is known not to have received this
     * delete. */
    int64_t unreplicated_at_us;
    bool popped;       /* A client of this replica received the removed element. */
    bool moved;        /* A JSON.SET has written the element again at another position. */
    bool is_counter;   /* `removed` is an increment. */
    uint32_t previous; /* The number of the previous delete in the same bucket. */
};

/* The last RECENT_DELETES_MAX deletes, which are numbered from 1 and may wrap around. Each hash
 * bucket is a list from the newest delete to the oldest. Nothing is removed from a list, so a list
 * ends at the first number that has left the ring. */
struct site_recent_deletes {
    uint32_t last;
    uint32_t buckets[RECENT_DELETES_MAX];
    struct site_delete ring[RECENT_DELETES_MAX];
};

void site_recent_deletes_free(struct shard *s)
{
    if (s->site->recent_deletes != NULL)
        mem_free(s->config.mem, s->site->recent_deletes, sizeof *s->site->recent_deletes);
}

/* ---- recent deletes ---- */

static uint64_t hash_cell_name(const struct site_named_cell *at)
{
    return hash64_seed(at->key, hash64_seed(at->name.field, at->name.type));
}

/* Returns whether `name` is a string value or an element, as opposed to a collection's
 * TTL record (head) or the tombstone of a DEL. Of a stream, only the entries count, because
 * concurrent writes to its groups and counters lose nothing. */
static bool is_value_cell(struct cell_name name)
{
    if (name.type == ITEM_JSON) return name.field.len > 0 && !json_key_is_header(name.field);
    if (name.type == ITEM_STREAM) return name.field.len > 0 && name.field.at[0] == PART_ENTRIES;
    return name.type == ITEM_STRING || (name.field.len > 0 && name.type != ITEM_CHUNKED_STRING);
}

static void remember(struct shard *s, uint64_t hash, const struct cell_write *w, bool popped)
{
    struct site *site = s->site;

    if (site->recent_deletes == NULL)
        site->recent_deletes = mem_alloc_zeroed(s->config.mem, sizeof *site->recent_deletes);
    struct site_recent_deletes *all = site->recent_deletes;
    uint32_t *bucket = &all->buckets[hash % RECENT_DELETES_MAX];
    struct dot removed = write_first_seen_version(w);
    const bool is_counter = removed.n == 0 && popped;
    if (is_counter) removed = write_reset_increment(w, 0);
    all->ring[++all->last % RECENT_DELETES_MAX] = (struct site_delete){
        hash, w->dot, removed, w->time, popped, site->intent.moves_element, is_counter, *bucket};
    *bucket = all->last;
}

static struct site_delete *find_recent(const struct shard *s, uint64_t hash)
{
    struct site_recent_deletes *all = s->site->recent_deletes;

    if (all == NULL) return NULL;
    for (uint32_t n = all->buckets[hash % RECENT_DELETES_MAX], age_min = 0;;) {
        struct site_delete *d = &all->ring[n % RECENT_DELETES_MAX];
        const uint32_t age = all->last - n;
        if (age < age_min || age >= RECENT_DELETES_MAX) return NULL;
        if (d->hash == hash) return d;
        age_min = age + 1;
        n = d->previous;
    }
}

static struct site_delete *find_delete(const struct shard *s, const struct site_named_cell *at)
{
    struct site_delete *d = s->site->recent_deletes != NULL ? find_recent(s, hash_cell_name(at))
                                                            : NULL;

    return d != NULL && d->removed.n != 0 ? d : NULL;
}

/* A write that resets the same row further does not count, because it may follow the delete. */
static bool resets_up_to(const struct cell_write *w, struct dot increment)
{
    struct dot last;

    for (uint32_t i = 0; (last = write_reset_increment(w, i)).n != 0; i++)
        if (dot_equal(last, increment)) return true;
    return false;
}

/* Returns whether `w` replaces or removes the value that `d` has removed. A renewal gives a JSON
 * value a new dot, so two deletes may name different versions. The removal mark of `d` then shows
 * that `w` is concurrent.
 *
 * All writes of a transaction have the same dot. If `d` has removed a value of its own transaction,
 * a write that has seen that value has also seen `d`. */
static bool affects_deleted_value(const struct site_named_cell *at, const struct cell_write *w,
                                  const struct site_delete *d)
{
    if (w->dot.writer == d->dot.writer) return false;
    const bool was_visible = !dot_equal(d->removed, d->dot);
    if (d->is_counter) return was_visible && resets_up_to(w, d->removed);
    return (was_visible && write_has_seen(w, d->removed)) ||
           (at->name.type == ITEM_JSON && w->kind == WRITE_REMOVE &&
            reg_find_version(&at->cell->reg, d->dot) != NULL);
}

void site_remember_delete(struct shard *s, const struct site_named_cell *at,
                          const struct cell_write *w, bool popped)
{
    if (w->kind != WRITE_REMOVE || w->removes_only_seen || !is_value_cell(at->name)) return;
    const struct site_delete *own = w->dot.writer >> 32 != s->config.self.v ? find_delete(s, at)
                                                                            : NULL;

    /* Another replica's delete of the same version must not hide a pop or a move from a third. */
    if (own == NULL || !(own->popped || own->moved) || !affects_deleted_value(at, w, own))
        remember(s, hash_cell_name(at), w, popped);
}

/* An update has the inverted hash, so that it does not hide a delete of the same cell. */
void site_remember_update(struct shard *s, const struct site_named_cell *at,
                          const struct cell_write *w)
{
    if (w->kind == WRITE_PUT && is_value_cell(at->name) &&
        (at->name.type != ITEM_JSON || write_first_seen_version(w).n != 0))
        remember(s, ~hash_cell_name(at), w, false);
}

void site_mark_unreplicated_deletes(struct shard *s)
{
    const struct site *site = s->site;

    for (uint32_t i = 0; site->recent_deletes != NULL && i < RECENT_DELETES_MAX; i++) {
        struct site_delete *d = &site->recent_deletes->ring[i];

        if (d->removed.n != 0 && causal_count_acks(site->causal, d->dot) + 1 < site->n_ids)
            d->unreplicated_at_us = s->wall.ms * 1000;
    }
}

bool site_has_recent_update(const struct shard *s, const struct site_named_cell *at,
                            struct dot lost)
{
    const struct site_delete *d = find_recent(s, ~hash_cell_name(at));

    return d != NULL &&
           (dot_equal(d->dot, lost) || reg_find_version(&at->cell->reg, d->dot) != NULL);
}

/* ---- recording ---- */

static void record_conflict(struct shard *s, const struct site_named_cell *at,
                            struct value_version lost)
{
    if (lost.is_tombstone && IS_MUTANT(s->config.mutant, site_hides_deletes)) return;
    if (at->name.type == ITEM_JSON)
        site_json_record_received_conflict(s, at, &lost);
    else
        site_record_conflict(s, at->key, at->name, &at->cell->reg, &lost);
}

static void record_lost_delete(struct shard *s, const struct site_named_cell *at,
                               struct site_delete *d)
{
    record_conflict(s, at, (struct value_version){.dot = d->dot, .is_tombstone = true});
    d->removed.n = 0;
}

static int64_t visibility_time_ms(const struct shard *s, const struct site_named_cell *at)
{
    return at->name.type == ITEM_STRING ? s->wall.ms : CRDT_COLLECTION_NOW_MS;
}

static bool all_values_are_equal(const struct reg *r, struct value_version lost)
{
    const struct bytes value = lost.dot.n != 0 ? lost.value : r->at[0].value;

    for (uint32_t i = 0; i < r->n; i++)
        if (r->at[i].is_tombstone || !bytes_equal(r->at[i].value, value)) return false;
    return !lost.is_tombstone;
}

/* Records a conflict between concurrent versions, unless the versions that are alive at
 * `at_ms` can be combined without loss. Returns whether a conflict was recorded. */
static bool record_conflict_if_lossy(struct shard *s, const struct site_named_cell *at,
                                     struct value_version lost, int64_t at_ms)
{
    const struct reg *r = &at->cell->reg;

    /* Adding a member twice, or with the same score, loses nothing. Neither do equal lists. */
    if ((at->name.type == ITEM_SET || at->name.type == ITEM_ZSET || at->name.type == ITEM_LIST) &&
        all_values_are_equal(r, lost) && !site_has_recent_update(s, at, lost.dot))
        return false;
    if (lost.dot.n == 0 && merged_value_is_lossless(r, at_ms)) return false;
    record_conflict(s, at, lost);
    return true;
}

/* Records a conflict if concurrent increments are invisible to clients because the value
 * that they would be added to is not a number. */
static void check_hidden_increments(struct shard *s, const struct site_named_cell *at)
{
    const struct cell *c = at->cell;
    struct buf text = buf_new(s->config.mem);
    struct visible_state shown;

    if (c->counter.n == 0 || c->reg.n == 0 || at->name.type == ITEM_ZSET) return;
    if (at->name.type == ITEM_JSON) {
        site_json_check_hidden_increments(s, at);
        return;
    }
    if (!cell_visible_state(c, visibility_time_ms(s, at), &shown) || !shown.has_increments ||
        shown.value == NULL)
        return;
    const struct bytes base = shown.value->value;
    const bool is_number = base.len == 0 ||
                           (base.at != NULL &&
                            number_format_counter(&text, base, (struct amount){0}));
    buf_free(&text);
    if (is_number) return;
    record_conflict(s, at, (struct value_version){0});

    struct site_conflicts *all = &s->site->conflicts;
    for (const struct counter_row *row = c->counter.at; row < c->counter.at + c->counter.n; row++) {
        if (counter_row_is_fully_reset(row) ||
            cell_row_expires_at_ms(c, row) < visibility_time_ms(s, at))
            continue;
        buf_putf(&text, "INCRBY ");
        check(number_format_counter(&text, (struct bytes){NULL, 0}, counter_row_sum(row)));
        site_conflict_add_value(&all->ring[(all->n - 1) % SITE_CONFLICTS_MAX].encoded,
                                &(struct value_version){.dot = counter_row_dot(row)},
                                buf_bytes(&text));
        text.len = 0;
    }
    buf_free(&text);
}

/* Records a conflict if the TTL extension `w` was meant for a string value that a
 * concurrent write has replaced. */
static void check_lost_ttl_extension(struct shard *s, const struct site_named_cell *at,
                                     const struct cell_write *w)
{
    struct buf text = buf_new(s->config.mem);
    struct visible_state shown;

    if (!cell_visible_state(at->cell, w->time / 1000, &shown) || shown.value == NULL) return;
    /* If another replica wrote the value and it has a merge rule, as a HyperLogLog or
     * bitmap does, that replica applies the TTL extension to the value itself
     * (site_ttl_extension.c). So nothing is lost. */
    if (merge_rule_kind(shown.value->rule) != MERGE_NONE &&
        shown.value->dot.writer >> 32 != s->config.self.v)
        return;
    /* Record no conflict if the visible value expires no earlier than the extended TTL.
     * The exception is a value without a TTL that was written after the extension: a
     * client may have written that value only because it found the old value expired. */
    if (shown.expires_at_ms == 0 ? shown.value->time < w->time
                                 : w->expires_at_ms != 0 && w->expires_at_ms <= shown.expires_at_ms)
        return;
    if (w->expires_at_ms == 0)
        buf_putf(&text, "PERSIST");
    else
        buf_putf(&text, "PEXPIREAT %" PRId64, w->expires_at_ms);
    record_conflict(s, at, (struct value_version){.dot = w->dot, .value = buf_bytes(&text)});
    buf_free(&text);
}

/* Records a conflict for an element that two replicas removed concurrently, after this
 * replica returned the element to a client. */
static void record_double_pop(struct shard *s, const struct site_named_cell *at, struct dot second,
                              struct site_delete *d)
{
    struct value_version first = {.dot = d->dot, .is_tombstone = true};
    const struct reg winner = {.n = 1, .at = &first};

    if (at->name.type == ITEM_JSON)
        site_json_record_double_pop(s, at, d->dot, second);
    else
        site_record_conflict(s, at->key, at->name, &winner,
                             &(struct value_version){.dot = second, .is_tombstone = true});
    d->popped = false;
}

/* Records a conflict if `d` and the concurrent delete `second` of the same value do not agree. */
static void check_second_delete(struct shard *s, const struct site_named_cell *at,
                                struct dot second, struct site_delete *d)
{
    if (d->popped)
        record_double_pop(s, at, second, d);
    else if (d->moved)
        site_json_record_moved_element(s, at, d->dot, second);
}

static bool may_have_merge_rule(const struct reg *r)
{
    return r->n > 1 || (r->n == 1 && r->at[0].rule.len > 0);
}

/* Returns whether the entry of `w` has removed the root, whose record then stands for all nodes. */
static bool deletes_document(const struct shard *s, const struct site_named_cell *at,
                             const struct cell_write *w)
{
    const struct site_delete *d = find_delete(
        s, &(struct site_named_cell){.key = at->key, .name = {ITEM_JSON, JSON_ROOT_KEY}});

    return d != NULL && dot_equal(d->dot, w->dot);
}

void site_check_write_conflict(struct shard *s, const struct site_named_cell *at,
                               const struct cell_write *w, const struct write_conflict *clash)
{
    if (!is_value_cell(at->name) || w->removes_only_seen) return;
    if (at->name.type == ITEM_JSON && w->kind == WRITE_PUT && rule_is_renewal(write_merge_rule(w)))
        return;
    if (w->kind == WRITE_EXPIRY) {
        if (at->name.type != ITEM_STRING) return;
        const bool is_own = w->dot.writer >> 32 == s->config.self.v;
        if ((is_own || !site_queue_ttl_extension(s, at, w)) && clash->has_conflict)
            check_lost_ttl_extension(s, at, w);
        return;
    }
    if (UNLIKELY(s->site->ttl_extensions.len > 0)) site_retarget_ttl_extensions(s, at->key, w);
    if (UNLIKELY(may_have_merge_rule(&at->cell->reg)) && w->dot.writer >> 32 != s->config.self.v &&
        write_ttl_extended_at_ms(w) != 0)
        (void)site_queue_ttl_extension(s, at, w);
    check_hidden_increments(s, at);
    if (w->kind == WRITE_ADD) return;
    /* Decide which versions are unexpired as of the time when the write was made, because
     * versions may have expired while the write was in transit. */
    const int64_t at_ms = at->name.type == ITEM_STRING ? w->time / 1000 : CRDT_COLLECTION_NOW_MS;
    if (UNLIKELY(clash->has_conflict) && record_conflict_if_lossy(s, at, clash->loser, at_ms))
        return;
    if (LIKELY(w->dot.writer >> 32 == s->config.self.v)) return;

    if (at->name.type == ITEM_JSON && w->kind == WRITE_REMOVE && !deletes_document(s, at, w))
        site_json_check_stale_delete(s, at, w->dot);
    struct site_delete *d = find_delete(s, at);
    if (d == NULL || !affects_deleted_value(at, w, d)) return;
    if (w->kind == WRITE_PUT)
        record_lost_delete(s, at, d);
    else
        check_second_delete(s, at, w->dot, d);
}

/* ---- merging two states ---- */

/* Returns the latest unexpired version in `side` that the replica `other` has not seen,
 * or NULL. */
static const struct value_version *latest_unseen_version(const struct site_merge_side *side,
                                                         const struct site_merge_side *other,
                                                         int64_t now_ms)
{
    const struct reg *r = &side->cell->reg;
    const struct value_version *latest = NULL;

    for (uint32_t i = 0; i < r->n; i++) {
        const struct value_version *v = &r->at[i];

        if (version_vector_includes(other->seen, v->dot) || reg_expires_at_ms(r, v->dot) < now_ms ||
            rule_is_renewal(v->rule))
            continue;
        if (latest == NULL || version_is_later(v, latest)) latest = v;
    }
    return latest;
}

static bool has_unseen_counter_rows(const struct site_merge_side *side,
                                    const struct site_merge_side *other)
{
    const struct counter *c = &side->cell->counter;

    for (uint32_t i = 0; i < c->n; i++)
        if (!version_vector_includes(other->seen,
                                     (struct dot){c->at[i].total.writer, c->at[i].total.n}))
            return true;
    return false;
}

/* Checks our latest delete of a JSON node against the removal marks that we have not seen. Our mark
 * is still in the merged cell only if the other deletes are concurrent with ours. */
static void check_removal_marks(struct shard *s, const struct site_named_cell *merged,
                                const struct site_merge_side *ours,
                                const struct site_merge_side *theirs)
{
    const struct reg *r = &merged->cell->reg;
    struct site_delete *d = r->n > 1 ? find_delete(s, merged) : NULL;

    if (d == NULL || reg_find_version(r, d->dot) == NULL ||
        (theirs->has_stored_array && !d->popped))
        return;
    for (const struct value_version *v = r->at; v < r->at + r->n; v++)
        if (renewal_rank(v) == 1 && !version_vector_includes(ours->seen, v->dot))
            check_second_delete(s, merged, v->dot, d);
}

bool site_check_merge_conflict(struct shard *s, const struct site_named_cell *merged,
                               const struct site_merge_side *ours,
                               const struct site_merge_side *theirs)
{
    if (!is_value_cell(merged->name)) return false;
    const struct value_version *a = latest_unseen_version(ours, theirs,
                                                          visibility_time_ms(s, merged));
    const struct value_version *b = latest_unseen_version(theirs, ours,
                                                          visibility_time_ms(s, merged));
    const bool ours_is_new = a != NULL || has_unseen_counter_rows(ours, theirs);
    const bool theirs_is_new = b != NULL || has_unseen_counter_rows(theirs, ours);
    struct value_version lost = {.dot.n = 0};

    if (ours_is_new && theirs_is_new) check_hidden_increments(s, merged);
    if (merged->name.type == ITEM_JSON) check_removal_marks(s, merged, ours, theirs);
    if (a != NULL && b != NULL && !(a->is_tombstone && b->is_tombstone)) {
        if (merged->cell->reg.lww && (a->rule.len == 0 || b->rule.len == 0))
            lost = version_is_later(a, b) ? *b : *a;
        const uint64_t n_records = s->site->conflicts.n;
        /* Two equal JSON containers give no record, although one may have won over our delete. */
        (void)record_conflict_if_lossy(s, merged, lost, visibility_time_ms(s, merged));
        if (s->site->conflicts.n > n_records) return true;
    }
    struct site_delete *d = b != NULL && !b->is_tombstone ? find_delete(s, merged) : NULL;
    /* A write of the other replica conflicts with our delete if the write was made
     * without knowing the delete. The other replica's version vector alone does not show
     * that, because that replica may have merged our state after making the write. So
     * also count a write from a time when some replica still lacked the delete. */
    if (d != NULL && b->dot.writer != d->dot.writer &&
        version_vector_includes(ours->seen, d->dot) &&
        (!version_vector_includes(theirs->seen, d->dot) || b->time <= d->unreplicated_at_us))
        record_lost_delete(s, merged, d);
    return ours_is_new || theirs_is_new;
}
