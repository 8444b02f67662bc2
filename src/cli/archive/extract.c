/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the two passes that extract.h describes. */
#include "cli/archive/extract.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/hash.h"
#include "cli/archive/directory.h"
#include "cli/archive/replay.h"
#include "cli/archive/timestamp.h"
#include "cli/progress.h"

static bool span_has(struct archive_span span, int64_t time_ms)
{
    return span.from_ms <= time_ms && time_ms <= span.to_ms;
}

/* ---- choosing the generation ---- */

/* Returns whether the loaded generation can be restored to x->time_ms. Otherwise moves the
 * ends of `gap` to the nearest restorable times before and after it. */
static bool has_time(const struct extract *x, struct archive_span *gap)
{
    const struct catalog *c = &x->generation.catalog;

    for (size_t i = 0; i < catalog_n_spans(c); i++) {
        const struct archive_span span = catalog_span(c, i);
        if (span_has(span, x->time_ms)) return true;
        if (span.to_ms < x->time_ms && span.to_ms > gap->from_ms) gap->from_ms = span.to_ms;
        if (span.from_ms > x->time_ms && span.from_ms < gap->to_ms) gap->to_ms = span.from_ms;
    }
    return false;
}

static void print_gap(const struct extract *x, const char *path, struct archive_span gap)
{
    char time[TIMESTAMP_TEXT_MAX], before[TIMESTAMP_TEXT_MAX], after[TIMESTAMP_TEXT_MAX];
    const bool has_before = gap.from_ms != 0, has_after = gap.to_ms != INT64_MAX;

    if (!has_before && !has_after) return;
    problem("%s cannot be restored to %s: the nearest restorable time%s %s%s%s; `sennit "
            "backup "
            "--list` shows all times",
            path, timestamp_text(x->time_ms, time), has_before && has_after ? "s are" : " is",
            has_before ? timestamp_text(gap.from_ms, before) : "",
            has_before && has_after ? " and " : "",
            has_after ? timestamp_text(gap.to_ms, after) : "");
}

/* Opens the newest generation that has x->time_ms. A generation that cannot be read is
 * skipped, unless the latest time is wanted. */
static bool open_generation(struct extract *x, struct mem *mem, const struct archive_dir *dir)
{
    struct archive_span gap = {0, INT64_MAX};
    struct generation *g = &x->generation;
    char path[PATH_MAX];

    for (size_t i = archive_dir_count(dir); i-- > 0;) {
        generation_close(g);
        archive_dir_path(dir, archive_dir_number(dir, i), false, path);
        const bool is_read = generation_open(g, mem, path) && generation_load(g, true);
        if (!is_read && x->time_ms == 0) return false;
        if (x->time_ms == 0) x->time_ms = catalog_last_span(&g->catalog).to_ms;
        if (is_read && has_time(x, &gap)) return true;
    }
    print_gap(x, dir->path, gap);
    return false;
}

/* ---- the first pass ---- */

/* Returns whether the cut decides about a record. Entries without changes must not end a
 * shard, because a former source still logs such entries after its successors have begun. */
static bool is_change(const struct archive_record *r)
{
    return r->kind == ARCHIVE_ENTRY && (r->position.flags & ARCHIVE_SNAPSHOT) == 0 &&
           (r->effects.len > 0 || r->entry.txn != 0);
}

/* Reports a record to the cut, before the record is applied to the catalog. */
static void note_record(struct extract *x, const struct archive_record *r)
{
    const struct catalog *c = &x->generation.catalog;
    const struct catalog_stream *s;
    uint32_t shard;
    uint64_t limit;

    if (is_change(r)) restore_cut_add_entry(&x->cut, &r->entry);
    if (r->kind == ARCHIVE_DROP)
        for (uint64_t at = 0; (s = catalog_next(&c->streams, &at)) != NULL;)
            if (s->keyspace == catalog_keyspace(c, r->name))
                restore_cut_remove_shard(&x->cut, s->shard);
    if (r->kind != ARCHIVE_HORIZON) return;
    for (struct cursor in = cursor_of(r->limits); get_u32(&in, &shard) && get_u64(&in, &limit);)
        restore_cut_set_shard_limit(&x->cut, shard, limit);
    if (!span_has(r->span, x->time_ms)) restore_cut_pass_horizon(&x->cut);
}

static bool find_cut(struct extract *x)
{
    struct generation *g = &x->generation;
    const struct catalog_stream *s;
    struct archive_record r;
    uint32_t source;

    if (!generation_rewind(g, false)) return false;
    do {
        if (!generation_read(g, &r)) return false;
        note_record(x, &r);
        if (!generation_apply(g, &r)) return false;
    } while (r.kind != ARCHIVE_HORIZON || !span_has(r.span, x->time_ms));
    x->n_records = g->catalog.n_records;
    for (uint64_t at = 0; (s = catalog_next(&g->catalog.streams, &at)) != NULL;)
        for (struct cursor in = cursor_of(buf_bytes(&s->sources)); get_u32(&in, &source);)
            restore_cut_add_successor(&x->cut, source, s->shard);
    restore_cut_finish(&x->cut);
    return true;
}

static bool is_wanted(const struct words *wanted, const char *name)
{
    return wanted->n == 0 || words_have(wanted, name);
}

static void add_feed_keyspaces(struct extract *x, const struct words *wanted, struct manifest *m)
{
    const struct catalog_stream *s;

    for (uint64_t at = 0; (s = catalog_next(&x->generation.catalog.streams, &at)) != NULL;) {
        const struct catalog_keyspace *k = s->keyspace;
        const struct manifest_shard shard = {
            .shard = s->shard, .keyspace = m->n_keyspaces, .slot_last = SLOTS - 1};
        if (!is_wanted(wanted, k->name) ||
            manifest_keyspace(m, bytes_of_str(k->name)) < m->n_keyspaces)
            continue;
        manifest_add_keyspace(m, bytes_of_str(k->name), buf_bytes(&k->policy));
        buf_put_u64(&x->since, k->since);
        buf_put(&x->shards, &shard, sizeof shard);
    }
    x->first_of_base = m->n_keyspaces;
}

/* Adds the keyspaces, shards, functions and users of the base. */
static bool add_base(struct extract *x, const struct words *wanted, struct manifest *m)
{
    static struct backup_dir dir;
    char path[PATH_MAX + 8];
    struct manifest base;

    snprintf(path, sizeof path, "%s/base", x->generation.path);
    const bool good = backup_dir_open(&dir, m->mem, path, &base);
    if (!good) problem("%s", dir.error);
    for (uint32_t i = 0; i < base.n_shards; i++) {
        const struct manifest_keyspace_entry *k = &base.keyspaces[base.shards[i].keyspace];
        const uint32_t at = manifest_keyspace(m, bytes_of_str(k->name));
        /* A keyspace with a feed may have replaced a dropped one of the base. */
        if (!is_wanted(wanted, k->name) || at < x->first_of_base) continue;
        if (at == m->n_keyspaces)
            manifest_add_keyspace(m, bytes_of_str(k->name), bytes_of_str(k->policy));
        struct manifest_shard *shard = manifest_add_shard(m);
        *shard = base.shards[i];
        shard->keyspace = at;
    }
    x->base_time_ms = base.time_ms;
    buf_put(&m->functions, base.functions.at, base.functions.len);
    buf_put(&m->users, base.users.at, base.users.len);
    manifest_free(&base);
    backup_dir_close(&dir);
    return good;
}

bool extract_plan(struct extract *x, struct mem *mem, const char *path, int64_t time_ms,
                  const struct words *wanted, struct manifest *manifest)
{
    struct archive_dir dir;

    *x = (struct extract){.time_ms = time_ms,
                          .generation = {.catalog = catalog_new(mem), .dir_fd = -1, .fd = -1},
                          .since = buf_new(mem),
                          .shards = buf_new(mem)};
    const bool is_open = archive_dir_open(&dir, mem, path) && open_generation(x, mem, &dir);
    archive_dir_close(&dir);
    x->cut = restore_cut_new(mem, x->time_ms);
    if (!is_open || !find_cut(x)) return false;
    add_feed_keyspaces(x, wanted, manifest);
    return add_base(x, wanted, manifest);
}

/* ---- the second pass ---- */

/* Returns the index of the store for a keyspace, or x->first_of_base if it has none. */
static uint32_t store_of(const struct extract *x, const struct catalog_keyspace *k)
{
    uint32_t i = 0;

    while (i < x->first_of_base && load_u64le(x->since.at + i * sizeof k->since) != k->since)
        i++;
    return i;
}

static bool apply_entry(struct replay *replay, uint32_t store, const struct catalog_stream *s,
                        const struct archive_record *r)
{
    const uint64_t n_conflicts = replay->n_conflicts;
    const enum replay_result result = replay_apply(replay, store, r->effects, s->slot_first,
                                                   s->slot_last);
    const bool is_first_conflict = n_conflicts == 0 && replay->n_conflicts > 0;
    char text[TIMESTAMP_TEXT_MAX];

    if (result != REPLAY_INVALID && !is_first_conflict) return result == REPLAY_APPLIED;
    const char *time = r->entry.time_ms != 0 ? timestamp_text(r->entry.time_ms, text)
                                             : "the start of a full backup";
    if (result == REPLAY_INVALID)
        problem("the backup has a change to keyspace %s at %s that is invalid, or that needs "
                "a newer sennit version; choose an earlier time with --to",
                s->keyspace->name, time);
    else
        problem("warning: a change to keyspace %s at %s does not match the earlier data, so "
                "a replica may have lost a key; the change was applied as far as possible",
                s->keyspace->name, time);
    return result == REPLAY_APPLIED;
}

static bool apply_entries(struct extract *x, struct replay *replay)
{
    struct generation *g = &x->generation;
    struct progress progress = progress_begin("replayed", 0, 0);
    struct archive_record r;
    bool good = generation_rewind(g, false);

    while (good && g->catalog.n_records < x->n_records) {
        good = generation_read(g, &r) && generation_apply(g, &r);
        if (!good || r.effects.len == 0) continue;
        const struct catalog_stream *s = catalog_stream(&g->catalog, r.entry.shard);
        const uint32_t i = store_of(x, s->keyspace);
        if (i < x->first_of_base && (!is_change(&r) || restore_cut_includes(&x->cut, &r.entry)))
            good = apply_entry(replay, i, s, &r);
        progress_add(&progress, 0, r.effects.len);
    }
    progress_hide(&progress);
    return good;
}

/* Links the files of the base's shards into the temporary directory. */
static bool link_base(const struct extract *x, const struct manifest *m, int dir_fd)
{
    char real[PATH_MAX], name[32], file[PATH_MAX + 64];
    bool good = realpath(x->generation.path, real) != NULL;

    for (uint32_t i = 0; good && i < m->n_shards; i++) {
        snprintf(name, sizeof name, "shard-%u.copy", m->shards[i].shard);
        snprintf(file, sizeof file, "%s/base/%s", real, name);
        good = symlinkat(file, dir_fd, name) == 0;
    }
    if (!good) problem("cannot write to %s: %s", x->work.path, strerror(errno));
    return good;
}

bool extract_run(struct extract *x, const char *work_dir, struct manifest *manifest,
                 struct backup_dir *dir)
{
    struct manifest_shard *shards = (void *)x->shards.at;
    struct replay replay;

    if (work_dir == NULL) work_dir = getenv("TMPDIR");
    snprintf(x->work_name, sizeof x->work_name, "%s/sennit-restore-%d",
             work_dir != NULL && work_dir[0] != 0 ? work_dir : "/var/tmp", (int)getpid());
    x->has_work = export_dir_open(&x->work, x->work_name, false);
    if (!x->has_work) return false;
    if (!backup_dir_create(dir, manifest->mem, x->work.path)) {
        problem("%s", dir->error);
        return false;
    }
    const bool good = replay_open(&replay, dir, shards, x->first_of_base) &&
                      apply_entries(x, &replay) && replay_export(&replay, shards) &&
                      link_base(x, manifest, dir->fd);
    replay_close(&replay);
    for (uint32_t i = 0; i < x->first_of_base; i++)
        *manifest_add_shard(manifest) = shards[i];
    return good;
}

void extract_free(struct extract *x)
{
    if (x->has_work) export_dir_remove(&x->work);
    generation_close(&x->generation);
    restore_cut_free(&x->cut);
    buf_free(&x->since);
    buf_free(&x->shards);
}
