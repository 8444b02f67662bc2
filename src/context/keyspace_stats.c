/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, sums and frees the counters of keyspaces. See keyspace_stats.h. */
#include "context/keyspace_stats.h"

#include "base/stats/counters.h"
#include "context/context.h"
#include "shard/shard.h"

const char *const error_labels[ERROR_LABELS] = {
    "BADPOLICY", "BUSYGROUP", "BUSYKEY",  "CLOCKSKEW", "CORRUPT",   "CROSSSLOT", "DONE",
    "ERR",       "EXECABORT", "FENCED",   "FULL",      "FUTURE",    "GONE",      "INVALIDOBJ",
    "KEYSEXIST", "LOST",      "MODE",     "MOVED",     "NOAUTH",    "NOGROUP",   "NOKEYSPACE",
    "NOLEADER",  "NOPERM",    "NOPROTO",  "NOQUORUM",  "NOSCRIPT",  "NOTBUSY",   "OOM",
    "READONLY",  "STALE",     "TRYAGAIN", "TXNABORT",  "UNBLOCKED", "UNCERTAIN", "WRONGPASS",
    "WRONGTYPE", "(other)",
};

const struct keyspace_stats *keyspace_stats_of(const struct server *s, uint32_t keyspace)
{
    static const struct keyspace_stats zero;

    if (keyspace == 0) return &s->keyspace_stats.meta;
    const struct keyspace_stats *k = hmap_find(&s->keyspace_stats.by_id, keyspace);
    return k != NULL ? k : &zero;
}

struct keyspace_stats *keyspace_stats_for_update(struct server *s, uint32_t keyspace)
{
    struct keyspace_stats_table *t = &s->keyspace_stats;
    struct keyspace_stats *k = hmap_find(&t->by_id, keyspace);

    if (LIKELY(k != NULL)) return k;
    if (meta_keyspace(&s->meta, keyspace) == NULL) return &t->unattributed;
    k = mem_alloc_zeroed(s->mem, sizeof *k);
    hmap_put(&t->by_id, keyspace, k);
    return k;
}

struct keyspace_stats *keyspace_stats_of_group(struct server *s, struct group_id group)
{
    if (group.v == META_GROUP) return &s->keyspace_stats.meta;
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    return keyspace_stats_for_update(s, shard != NULL ? shard->keyspace : 0);
}

static uint32_t find_error_label(struct bytes code)
{
    uint32_t at = 0;

    while (at + 1 < ERROR_LABELS && !bytes_equal(code, bytes_of_str(error_labels[at])))
        at++;
    return at;
}

void keyspace_stats_add_errors(struct keyspace_stats *k, struct bytes code, uint64_t n)
{
    k->errors[find_error_label(code)] += n;
}

bool may_see_error_code(struct viewer viewer, struct bytes code)
{
    return viewer.level == SEES_VALUES || find_error_label(code) + 1 < ERROR_LABELS ||
           bytes_equal(code, BYTES_OF("LOADING")) || bytes_equal(code, BYTES_OF("NOMASTERLINK"));
}

uint64_t keyspace_stats_total_errors(const struct keyspace_stats *k)
{
    uint64_t total = 0;

    for (uint32_t at = 0; at < ERROR_LABELS; at++)
        total += k->errors[at];
    return total;
}

uint64_t keyspace_stats_total_conflicts(const struct keyspace_stats *k)
{
    uint64_t total = 0;

    for (uint32_t policy = 0; policy < CONFLICT_END; policy++)
        total += k->shards.conflicts[policy];
    return total;
}

struct shard_counts keyspace_stats_shard_total(const struct server *s)
{
    const struct keyspace_stats_table *t = &s->keyspace_stats;
    struct shard_counts total = t->unattributed.shards;
    const struct keyspace_stats *k;

    counters_add(&total, &t->meta.shards, sizeof total, 1);
    for (uint64_t at = 0; (k = hmap_next_value(&t->by_id, &at)) != NULL;)
        counters_add(&total, &k->shards, sizeof total, 1);
    return total;
}

/* Updates which keyspaces share the metrics label "(other)". If a keyspace leaves that label, its
 * counts so far stay in the label's sum. */
static void update_other_label(struct server *s)
{
    struct keyspace_stats_table *t = &s->keyspace_stats;
    const struct meta *m = &s->meta;
    const uint32_t last = m->n_keyspaces > KEYSPACE_LABELS_MAX
                              ? m->keyspaces[KEYSPACE_LABELS_MAX - 1]->id
                              : 0;
    uint64_t at = 0, id;
    void *k;

    while (hmap_next(&t->by_id, &at, &id, &k)) {
        const bool stays = last != 0 && id > last && meta_keyspace(m, (uint32_t)id) != NULL;
        if (keyspace_has_other_label(t, (uint32_t)id) && !stays)
            counters_add(&t->former_other, k, sizeof t->former_other, 1);
    }
    t->last_labelled = last;
}

static void free_dropped_keyspaces(struct server *s)
{
    struct keyspace_stats_table *t = &s->keyspace_stats;
    uint64_t at = 0, id;
    void *value;

    while (hmap_next(&t->by_id, &at, &id, &value)) {
        struct keyspace_stats *k = value;
        if (meta_keyspace(&s->meta, (uint32_t)id) != NULL) continue;
        counters_add(&t->unattributed.shards, &k->shards, sizeof k->shards, 1);
        hmap_remove(&t->by_id, id);
        usage_table_remove(&t->usage, (uint32_t)id);
        mem_free(s->mem, k, sizeof *k);
        at = 0; /* The removal may have moved other entries. */
    }
}

void keyspace_stats_on_meta_change(struct server *s)
{
    struct keyspace_stats_table *t = &s->keyspace_stats;

    if (t->version == s->meta.version_non_shard && t->n_shards == s->meta.n_shards) return;
    t->version = s->meta.version_non_shard;
    t->n_shards = s->meta.n_shards;
    update_other_label(s);
    free_dropped_keyspaces(s);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL)
            shard_set_counts(gs->shard, &keyspace_stats_of_group(s, gs->group)->shards);
    }
}

/* Creating the keyspace's counters ensures that free_dropped_keyspaces() removes its usage. */
static uint32_t keyspace_for_usage(void *ctx, struct group_id group)
{
    struct server *s = ctx;
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL &&
                   keyspace_stats_for_update(s, shard->keyspace) != &s->keyspace_stats.unattributed
               ? shard->keyspace
               : 0;
}

void keyspace_stats_init(struct server *s)
{
    s->keyspace_stats.by_id = hmap_new(s->mem);
    s->keyspace_stats.usage = (struct usage_table){
        .entries = hmap_new(s->mem), .keyspace_of = keyspace_for_usage, .ctx = s};
}

void keyspace_stats_free(struct server *s)
{
    void *k;

    for (uint64_t at = 0; (k = hmap_next_value(&s->keyspace_stats.by_id, &at)) != NULL;)
        mem_free(s->mem, k, sizeof(struct keyspace_stats));
    hmap_free(&s->keyspace_stats.by_id);
    usage_table_remove(&s->keyspace_stats.usage, 0);
}
