/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the two passes that extract.h describes. */
#include "backup/archive/extract.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "backup/archive/directory.h"
#include "backup/archive/replay.h"
#include "backup/archive/timestamp.h"
#include "base/hash.h"
#include "libclient/output/progress.h"
#include "libclient/report.h"

static bool span_contains(struct archive_span span, int64_t time_ms)
{
    return span.from_ms <= time_ms && time_ms <= span.to_ms;
}

/* ---- choosing the generation ---- */

/* Returns whether the loaded generation can be restored to x->time_ms. If not, narrows `gap` to the
 * nearest restorable times before and after x->time_ms. */
static bool is_time_restorable(const struct archive_extraction *x, struct archive_span *gap)
{
    const struct archive_catalog *c = &x->generation.catalog;

    for (size_t i = 0; i < catalog_n_spans(c); i++) {
        const struct archive_span span = catalog_span_at(c, i);
        if (span_contains(span, x->time_ms)) return true;
        if (span.to_ms < x->time_ms && span.to_ms > gap->from_ms) gap->from_ms = span.to_ms;
        if (span.from_ms > x->time_ms && span.from_ms < gap->to_ms) gap->to_ms = span.from_ms;
    }
    return false;
}

static void print_nearest_restorable_times(const struct archive_extraction *x, const char *path,
                                           struct archive_span gap)
{
    char time[TIMESTAMP_TEXT_MAX], before[TIMESTAMP_TEXT_MAX], after[TIMESTAMP_TEXT_MAX];
    const bool has_before = gap.from_ms != 0, has_after = gap.to_ms != INT64_MAX;

    if (!has_before && !has_after) return;
    print_problem("%s cannot be restored to %s: the nearest restorable time%s %s%s%s; `sennit "
                  "backup "
                  "--list` shows all times",
                  path, timestamp_format(x->time_ms, time),
                  has_before && has_after ? "s are" : " is",
                  has_before ? timestamp_format(gap.from_ms, before) : "",
                  has_before && has_after ? " and " : "",
                  has_after ? timestamp_format(gap.to_ms, after) : "");
}

/* Opens the newest generation that has x->time_ms. A generation that cannot be read is
 * skipped, unless the latest time is wanted. */
static bool open_generation_for_time(struct archive_extraction *x, struct mem *mem,
                                     const struct archive_dir *dir)
{
    struct archive_span gap = {0, INT64_MAX};
    struct archive_generation *g = &x->generation;
    char path[PATH_MAX];

    for (size_t i = archive_dir_n_generations(dir); i-- > 0;) {
        generation_close(g);
        archive_dir_generation_path(dir, archive_dir_generation_at(dir, i), false, path);
        const bool is_read = generation_open(g, mem, path) && generation_load_catalog(g, true);
        if (!is_read && x->time_ms == 0) return false;
        if (x->time_ms == 0) x->time_ms = catalog_last_span(&g->catalog).to_ms;
        if (is_read && is_time_restorable(x, &gap)) return true;
    }
    print_nearest_restorable_times(x, dir->path, gap);
    return false;
}

/* ---- the first pass ---- */

/* Returns whether a record is a change that the restore must include or exclude
 * (data/archive/cut.h). Entries without changes must not decide where a shard's restore stops,
 * because the source shard of a resharding still logs such entries after the new shards have
 * begun. */
static bool is_change_entry(const struct archive_record *r)
{
    return r->kind == ARCHIVE_ENTRY && (r->position.flags & ARCHIVE_SNAPSHOT) == 0 &&
           (r->effects.len > 0 || r->entry.txn != 0);
}

/* Passes a record to the code that chooses the entries to restore (data/archive/cut.h). Call this
 * before the record is applied to the catalog. */
static void add_record_to_cut(struct archive_extraction *x, const struct archive_record *r)
{
    const struct archive_catalog *c = &x->generation.catalog;
    const struct catalog_stream *s;
    uint32_t shard;
    uint64_t limit;

    if (is_change_entry(r)) restore_cut_add_entry(&x->cut, &r->entry);
    if (r->kind == ARCHIVE_DROP)
        for (uint64_t at = 0; (s = catalog_next_value(&c->streams, &at)) != NULL;)
            if (s->keyspace == catalog_find_keyspace(c, r->name))
                restore_cut_remove_shard(&x->cut, s->shard);
    if (r->kind != ARCHIVE_HORIZON) return;
    for (struct cursor in = cursor_of(r->limits); get_u32(&in, &shard) && get_u64(&in, &limit);)
        restore_cut_set_shard_limit(&x->cut, shard, limit);
    if (!span_contains(r->span, x->time_ms)) restore_cut_pass_horizon(&x->cut);
}

static bool compute_restore_cut(struct archive_extraction *x)
{
    struct archive_generation *g = &x->generation;
    const struct catalog_stream *s;
    struct archive_record r;
    uint32_t source;

    if (!generation_rewind(g, false)) return false;
    do {
        if (!generation_read_record(g, &r)) return false;
        add_record_to_cut(x, &r);
        if (!generation_apply_record(g, &r)) return false;
    } while (r.kind != ARCHIVE_HORIZON || !span_contains(r.span, x->time_ms));
    x->n_records = g->catalog.n_records;
    for (uint64_t at = 0; (s = catalog_next_value(&g->catalog.streams, &at)) != NULL;)
        for (struct cursor in = cursor_of(buf_bytes(&s->sources)); get_u32(&in, &source);)
            restore_cut_add_successor(&x->cut, source, s->shard);
    restore_cut_finish(&x->cut);
    return true;
}

static bool is_keyspace_selected(const struct arg_list *wanted, const char *name)
{
    return wanted->n == 0 || arg_list_contains(wanted, name);
}

static void add_feed_keyspaces(struct archive_extraction *x, const struct arg_list *wanted,
                               struct manifest *m)
{
    const struct catalog_stream *s;

    for (uint64_t at = 0; (s = catalog_next_value(&x->generation.catalog.streams, &at)) != NULL;) {
        const struct catalog_keyspace *k = s->keyspace;
        const struct manifest_shard shard = {
            .shard = s->shard, .keyspace = m->n_keyspaces, .slot_last = SLOTS - 1};
        if (!is_keyspace_selected(wanted, k->name) ||
            manifest_find_keyspace(m, bytes_of_str(k->name)) < m->n_keyspaces)
            continue;
        manifest_add_keyspace(m, bytes_of_str(k->name), buf_bytes(&k->policy));
        buf_put_u64(&x->added_at_records, k->added_at_record);
        buf_put(&x->shards, &shard, sizeof shard);
    }
    x->first_base_keyspace = m->n_keyspaces;
}

/* Adds the keyspaces, shards, functions and users of the generation's base backup to the
 * manifest. */
static bool add_base_to_manifest(struct archive_extraction *x, const struct arg_list *wanted,
                                 struct manifest *m)
{
    static struct backup_dir dir;
    char path[PATH_MAX + 8];
    struct manifest base;

    snprintf(path, sizeof path, "%s/base", x->generation.path);
    const bool ok = backup_dir_open(&dir, m->mem, path, &base);
    if (!ok) print_problem("%s", dir.error);
    for (uint32_t i = 0; i < base.n_shards; i++) {
        const struct manifest_keyspace_entry *k = &base.keyspaces[base.shards[i].keyspace];
        const uint32_t at = manifest_find_keyspace(m, bytes_of_str(k->name));
        /* Skip a keyspace of the base backup if it was dropped and a keyspace with a change feed
         * now has its name. */
        if (!is_keyspace_selected(wanted, k->name) || at < x->first_base_keyspace) continue;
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
    return ok;
}

bool extract_plan_restore(struct archive_extraction *x, struct mem *mem, const char *path,
                          int64_t time_ms, const struct arg_list *wanted, struct manifest *manifest)
{
    struct archive_dir dir;

    *x = (struct archive_extraction){
        .time_ms = time_ms,
        .generation = {.catalog = catalog_new(mem), .dir_fd = -1, .fd = -1},
        .added_at_records = buf_new(mem),
        .shards = buf_new(mem)};
    const bool is_open = archive_dir_open(&dir, mem, path) &&
                         open_generation_for_time(x, mem, &dir);
    archive_dir_close(&dir);
    x->cut = restore_cut_new(mem, x->time_ms);
    if (!is_open || !compute_restore_cut(x)) return false;
    add_feed_keyspaces(x, wanted, manifest);
    return add_base_to_manifest(x, wanted, manifest);
}

/* ---- the second pass ---- */

/* Returns the index of the store for a keyspace, or x->first_base_keyspace if it has none. */
static uint32_t keyspace_store_index(const struct archive_extraction *x,
                                     const struct catalog_keyspace *k)
{
    uint32_t i = 0;

    while (i < x->first_base_keyspace &&
           load_u64le(x->added_at_records.at + i * sizeof k->added_at_record) != k->added_at_record)
        i++;
    return i;
}

static bool replay_entry(struct archive_replay *replay, uint32_t store,
                         const struct catalog_stream *s, const struct archive_record *r)
{
    const uint64_t n_conflicts = replay->n_conflicts;
    const enum replay_result result = replay_apply_effects(replay, store, r->effects, s->slot_first,
                                                           s->slot_last);
    const bool is_first_conflict = n_conflicts == 0 && replay->n_conflicts > 0;
    char text[TIMESTAMP_TEXT_MAX];

    if (result != REPLAY_INVALID && !is_first_conflict) return result == REPLAY_APPLIED;
    const char *time = r->entry.time_ms != 0 ? timestamp_format(r->entry.time_ms, text)
                                             : "the start of a full backup";
    if (result == REPLAY_INVALID)
        print_problem("the backup has a change to keyspace %s at %s that is invalid, or that needs "
                      "a newer sennit version; choose an earlier time with --to",
                      s->keyspace->name, time);
    else
        print_problem("warning: a change to keyspace %s at %s does not match the earlier data, so "
                      "a replica may have lost a key; the change was applied as far as possible",
                      s->keyspace->name, time);
    return result == REPLAY_APPLIED;
}

static bool replay_included_entries(struct archive_extraction *x, struct archive_replay *replay)
{
    struct archive_generation *g = &x->generation;
    struct progress_line progress = progress_begin("replayed", 0, 0);
    struct archive_record r;
    bool ok = generation_rewind(g, false);

    while (ok && g->catalog.n_records < x->n_records) {
        ok = generation_read_record(g, &r) && generation_apply_record(g, &r);
        if (!ok || r.effects.len == 0) continue;
        const struct catalog_stream *s = catalog_find_stream(&g->catalog, r.entry.shard);
        const uint32_t i = keyspace_store_index(x, s->keyspace);
        if (i < x->first_base_keyspace &&
            (!is_change_entry(&r) || restore_cut_includes(&x->cut, &r.entry)))
            ok = replay_entry(replay, i, s, &r);
        progress_add(&progress, 0, r.effects.len);
    }
    progress_hide(&progress);
    return ok;
}

/* Links the shard files of the base backup into the temporary directory. */
static bool symlink_base_shard_files(const struct archive_extraction *x, const struct manifest *m,
                                     int dir_fd)
{
    char real[PATH_MAX], name[32], file[PATH_MAX + 64];
    bool ok = realpath(x->generation.path, real) != NULL;

    for (uint32_t i = 0; ok && i < m->n_shards; i++) {
        snprintf(name, sizeof name, "shard-%u.copy", m->shards[i].shard);
        snprintf(file, sizeof file, "%s/base/%s", real, name);
        ok = symlinkat(file, dir_fd, name) == 0;
    }
    if (!ok) print_problem("cannot write to %s: %s", x->temp_dir.path, strerror(errno));
    return ok;
}

bool extract_write_shard_files(struct archive_extraction *x, const char *work_dir,
                               struct manifest *manifest, struct backup_dir *dir)
{
    struct manifest_shard *shards = (void *)x->shards.at;
    struct archive_replay replay;

    if (work_dir == NULL) work_dir = getenv("TMPDIR");
    snprintf(x->temp_name, sizeof x->temp_name, "%s/sennit-restore-%d",
             work_dir != NULL && work_dir[0] != 0 ? work_dir : "/var/tmp", (int)getpid());
    x->has_temp_dir = export_dir_open(&x->temp_dir, x->temp_name, false);
    if (!x->has_temp_dir) return false;
    if (!backup_dir_create(dir, manifest->mem, x->temp_dir.path)) {
        print_problem("%s", dir->error);
        return false;
    }
    const bool ok = replay_open(&replay, dir, shards, x->first_base_keyspace) &&
                    replay_included_entries(x, &replay) &&
                    replay_write_shard_files(&replay, shards) &&
                    symlink_base_shard_files(x, manifest, dir->fd);
    replay_close(&replay);
    for (uint32_t i = 0; i < x->first_base_keyspace; i++)
        *manifest_add_shard(manifest) = shards[i];
    return ok;
}

void extract_free(struct archive_extraction *x)
{
    if (x->has_temp_dir) export_dir_remove(&x->temp_dir);
    generation_close(&x->generation);
    restore_cut_free(&x->cut);
    buf_free(&x->added_at_records);
    buf_free(&x->shards);
}
