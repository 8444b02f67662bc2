/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rules of cut.h. */
#include "data/archive/cut.h"

#define NO_END UINT64_MAX

struct cut_shard {
    uint64_t end, limit, last;
};

struct restore_cut restore_cut_new(struct mem *mem, int64_t time_ms)
{
    return (struct restore_cut){.time_ms = time_ms,
                                .shards = hmap_new(mem),
                                .parts = buf_new(mem),
                                .sources = buf_new(mem),
                                .excluded = hmap_new(mem)};
}

void restore_cut_free(struct restore_cut *c)
{
    uint64_t at = 0, number;
    void *shard;

    while (hmap_next(&c->shards, &at, &number, &shard))
        mem_free(c->shards.mem, shard, sizeof(struct cut_shard));
    hmap_free(&c->shards);
    hmap_free(&c->excluded);
    buf_free(&c->parts);
    buf_free(&c->sources);
}

static struct cut_shard *find_or_add_shard(struct restore_cut *c, uint32_t number)
{
    struct cut_shard *s = hmap_find(&c->shards, number);

    if (s != NULL) return s;
    s = mem_alloc(c->shards.mem, sizeof *s);
    *s = (struct cut_shard){.end = NO_END};
    hmap_put(&c->shards, number, s);
    return s;
}

/* Excludes the shard's entries from `index` on from the restore. Returns false if they were already
 * excluded. */
static bool lower_shard_end(struct cut_shard *s, uint64_t index)
{
    if (s->end <= index) return false;
    s->end = index;
    return true;
}

void restore_cut_add_entry(struct restore_cut *c, const struct cut_entry *e)
{
    struct cut_shard *s = find_or_add_shard(c, e->shard);

    s->last = e->index;
    if (e->time_ms >= c->time_ms) (void)lower_shard_end(s, e->index);
    c->has_late_entry |= e->time_ms >= c->time_ms || e->prepared_ms >= c->time_ms;
    if (e->txn != 0) buf_put(&c->parts, e, sizeof *e);
}

void restore_cut_add_successor(struct restore_cut *c, uint32_t source, uint32_t successor)
{
    buf_put_u32(&c->sources, source);
    buf_put_u32(&c->sources, successor);
}

void restore_cut_set_shard_limit(struct restore_cut *c, uint32_t shard, uint64_t limit)
{
    find_or_add_shard(c, shard)->limit = limit;
}

/* Forgets recorded transaction parts. If `shard` is NULL, forgets each part that is at or before
 * its shard's limit (a log index). Otherwise forgets all parts of `*shard`. */
static void discard_txn_parts(struct restore_cut *c, const uint32_t *shard)
{
    struct cut_entry *parts = (void *)c->parts.at;
    size_t n_retained = 0;

    for (size_t i = 0; i < c->parts.len / sizeof *parts; i++) {
        const struct cut_entry *p = &parts[i];
        if (shard != NULL ? p->shard != *shard : p->index > find_or_add_shard(c, p->shard)->limit)
            parts[n_retained++] = *p;
    }
    c->parts.len = n_retained * sizeof *parts;
}

/* If no entry so far is too late for the restore, the transaction parts up to this horizon's limits
 * can be forgotten. Any transaction that is excluded later was committed after those limits were
 * reported. */
void restore_cut_pass_horizon(struct restore_cut *c)
{
    if (!c->has_late_entry) discard_txn_parts(c, NULL);
}

void restore_cut_remove_shard(struct restore_cut *c, uint32_t shard)
{
    discard_txn_parts(c, &shard);
    *find_or_add_shard(c, shard) = (struct cut_shard){.end = NO_END};
}

/* Makes one pass over the transaction parts. Excludes each transaction that was prepared too late,
 * and ends its shards at its parts (C3 and C4 in cut.h). Returns whether anything has changed. */
static bool exclude_transactions(struct restore_cut *c)
{
    const struct cut_entry *parts = (const void *)c->parts.at;
    bool changed = false;

    for (size_t i = 0; i < c->parts.len / sizeof *parts; i++) {
        const struct cut_entry *p = &parts[i];
        struct cut_shard *s = find_or_add_shard(c, p->shard);
        const int64_t time_ms = c->mutants.uses_resolve_time ? p->time_ms : p->prepared_ms;
        /* A transaction part after the shard's limit was not prepared before the restore time, and
         * other parts of its transaction may be missing (H1 and H2 in horizon.h). */
        if (time_ms >= c->time_ms || p->prepared_index >= s->end || p->index > s->limit)
            changed |= hmap_put(&c->excluded, p->txn, c) == NULL;
        if (hmap_find(&c->excluded, p->txn) != NULL && !c->mutants.keeps_dependents)
            changed |= lower_shard_end(s, p->index);
    }
    return changed;
}

/* If the restore cuts off the source shard of a resharding, excludes the shards that received its
 * keys (C5 in cut.h). Returns whether anything has changed. */
static bool exclude_successors(struct restore_cut *c)
{
    struct cursor in = cursor_of(buf_bytes(&c->sources));
    uint32_t source, successor;
    bool changed = false;

    while (get_u32(&in, &source) && get_u32(&in, &successor))
        if (find_or_add_shard(c, source)->end != NO_END)
            changed |= lower_shard_end(find_or_add_shard(c, successor), 0);
    return changed;
}

void restore_cut_finish(struct restore_cut *c)
{
    uint64_t at = 0, number;
    void *shard;

    while (hmap_next(&c->shards, &at, &number, &shard)) {
        struct cut_shard *s = shard;
        if (s->last > s->limit) (void)lower_shard_end(s, s->limit + 1);
    }
    while (exclude_transactions(c) || exclude_successors(c)) {
    }
}

bool restore_cut_includes(const struct restore_cut *c, const struct cut_entry *e)
{
    const struct cut_shard *s = hmap_find(&c->shards, e->shard);

    return e->txn != 0 ? hmap_find(&c->excluded, e->txn) == NULL : e->index < s->end;
}
