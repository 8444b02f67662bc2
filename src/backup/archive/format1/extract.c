/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the two passes that extract.h describes. */
#include "backup/archive/format1/extract.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "libclient/output/progress.h"
#include "libclient/report.h"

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
static void add_record_to_cut(struct format1_extraction *x, const struct archive_record *r)
{
    const struct archive_catalog *c = &x->generation.catalog;
    const struct catalog_stream *s;
    uint32_t shard;
    uint64_t limit;

    if (is_change_entry(r)) restore_cut_add_entry(&x->cut, &r->entry);
    if (r->kind == ARCHIVE_DROP)
        for (uint64_t at = 0; (s = hmap_next_value(&c->streams, &at)) != NULL;)
            if (s->keyspace == catalog_find_keyspace(c, r->name))
                restore_cut_remove_shard(&x->cut, s->shard);
    if (r->kind != ARCHIVE_HORIZON) return;
    for (struct cursor in = cursor_of(r->limits); get_u32(&in, &shard) && get_u64(&in, &limit);)
        restore_cut_set_shard_limit(&x->cut, shard, limit);
    if (!span_contains(r->span, x->time_ms)) restore_cut_pass_horizon(&x->cut);
}

static bool compute_restore_cut(struct format1_extraction *x)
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
    for (uint64_t at = 0; (s = hmap_next_value(&g->catalog.streams, &at)) != NULL;)
        for (struct cursor in = cursor_of(buf_bytes(&s->sources)); get_u32(&in, &source);)
            restore_cut_add_successor(&x->cut, source, s->shard);
    restore_cut_finish(&x->cut);
    return true;
}

static void add_feed_keyspaces(struct format1_extraction *x, const struct arg_list *wanted,
                               struct manifest *m)
{
    const struct catalog_stream *s;

    for (uint64_t at = 0; (s = hmap_next_value(&x->generation.catalog.streams, &at)) != NULL;) {
        const struct catalog_keyspace *k = s->keyspace;
        if (!arg_list_selects(wanted, bytes_of_str(k->name)) ||
            manifest_find_keyspace(m, bytes_of_str(k->name)) < m->n_keyspaces)
            continue;
        manifest_add_keyspace(m, bytes_of_str(k->name), buf_bytes(&k->policy));
        buf_put_u64(&x->added_at_records, k->added_at_record);
    }
    x->first_base_keyspace = m->n_keyspaces;
}

/* Adds the keyspaces, shards, functions and users of the generation's base backup to the
 * manifest. */
static bool add_base_to_manifest(struct format1_extraction *x, const struct arg_list *wanted,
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
        if (!arg_list_selects(wanted, bytes_of_str(k->name)) || at < x->first_base_keyspace)
            continue;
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

bool format1_plan_restore(struct format1_extraction *x, const char *path, int64_t time_ms,
                          const struct arg_list *wanted, struct manifest *manifest)
{
    *x = (struct format1_extraction){.time_ms = time_ms,
                                     .cut = restore_cut_new(manifest->mem, time_ms),
                                     .added_at_records = buf_new(manifest->mem)};
    if (!generation_open(&x->generation, manifest->mem, path) || !compute_restore_cut(x))
        return false;
    add_feed_keyspaces(x, wanted, manifest);
    return add_base_to_manifest(x, wanted, manifest);
}

/* ---- the second pass ---- */

/* Returns the index of the store for a keyspace, or x->first_base_keyspace if it has none. */
static uint32_t keyspace_store_index(const struct format1_extraction *x,
                                     const struct catalog_keyspace *k)
{
    uint32_t i = 0;

    while (i < x->first_base_keyspace &&
           load_u64le(x->added_at_records.at + i * sizeof k->added_at_record) != k->added_at_record)
        i++;
    return i;
}

bool format1_replay(struct format1_extraction *x, struct archive_replay *replay)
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
            ok = replay_apply_entry(replay, i,
                                    &(struct replay_entry){r.effects, s->slot_first, s->slot_last,
                                                           bytes_of_str(s->keyspace->name),
                                                           r.entry.time_ms, false});
        progress_add(&progress, 0, r.effects.len);
    }
    progress_hide();
    return ok;
}

bool format1_link_base_files(const struct format1_extraction *x, const struct manifest *m,
                             const struct backup_dir *dir)
{
    char real[PATH_MAX], name[32], file[PATH_MAX + 64];
    bool ok = realpath(x->generation.path, real) != NULL;

    for (uint32_t i = 0; ok && i < m->n_shards; i++) {
        snprintf(name, sizeof name, "shard-%u.copy", m->shards[i].shard);
        snprintf(file, sizeof file, "%s/base/%s", real, name);
        ok = symlinkat(file, dir->fd, name) == 0;
    }
    if (!ok) print_problem("cannot write to %s: %s", dir->path, strerror(errno));
    return ok;
}

void format1_extraction_free(struct format1_extraction *x)
{
    generation_close(&x->generation);
    restore_cut_free(&x->cut);
    buf_free(&x->added_at_records);
}
