/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup --list`, and `--verify` for a continuous backup. */
#include <stdio.h>

#include "backup/archive/archive.h"
#include "backup/archive/directory.h"
#include "backup/archive/generation.h"
#include "backup/archive/timestamp.h"
#include "backup/backup_dir.h"
#include "host/os/memory.h"
#include "libclient/output/json_print.h"
#include "libclient/report.h"

static bool verify_shard(struct backup_dir *dir, const struct manifest_shard *shard)
{
    struct shard_reader reader;
    struct backup_record record;
    bool end = false, ok = shard_reader_open(&reader, dir, shard);

    while (ok && !end)
        ok = shard_reader_next(&reader, &record, &end);
    shard_reader_close(&reader);
    return ok;
}

static bool verify_base_backup(struct mem *mem, const char *generation)
{
    static struct backup_dir dir;
    char path[PATH_MAX + 8];
    struct manifest m;

    snprintf(path, sizeof path, "%s/base", generation);
    bool ok = backup_dir_open(&dir, mem, path, &m);
    for (uint32_t i = 0; ok && i < m.n_shards; i++)
        ok = verify_shard(&dir, &m.shards[i]);
    if (!ok) print_problem("%s", dir.error);
    manifest_free(&m);
    backup_dir_close(&dir);
    return ok;
}

/* Appends the spans of a generation to `spans`, and joins spans that overlap. */
static void merge_spans(struct buf *spans, const struct archive_catalog *c)
{
    for (size_t i = 0; i < catalog_n_spans(c); i++) {
        const struct archive_span span = catalog_span_at(c, i);
        struct archive_span *last = spans->len == 0
                                        ? NULL
                                        : (void *)(spans->at + spans->len - sizeof span);
        if (last == NULL || span.from_ms > last->to_ms + 1 || span.from_ms < last->from_ms)
            buf_put(spans, &span, sizeof span);
        else if (span.to_ms > last->to_ms)
            last->to_ms = span.to_ms;
    }
}

static void print_restorable_spans(const struct buf *spans, size_t n_generations, bool json)
{
    const struct archive_span *all = (const void *)spans->at;
    char from[TIMESTAMP_TEXT_MAX], to[TIMESTAMP_TEXT_MAX];
    struct buf doc = json_begin();

    json_open(&doc, NULL, '{');
    json_add_uint(&doc, "full_backups", n_generations);
    json_open(&doc, "spans", '[');
    for (size_t i = 0; i < spans->len / sizeof *all; i++) {
        timestamp_format(all[i].from_ms, from);
        timestamp_format(all[i].to_ms, to);
        if (!json) printf("restorable: %s to %s\n", from, to);
        json_open(&doc, NULL, '{');
        json_add_str(&doc, "from", from);
        json_add_str(&doc, "to", to);
        json_add_int(&doc, "from_ms", all[i].from_ms);
        json_add_int(&doc, "to_ms", all[i].to_ms);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_close(&doc, '}');
    if (json)
        json_print_line(stdout, &doc);
    else
        buf_free(&doc);
}

int archive_list_or_verify(const char *path, bool verifies, bool json)
{
    struct mem mem = memory_new_allocator(0);
    struct buf spans = buf_new(&mem);
    struct archive_dir dir;
    size_t n_bad = 0;
    const bool is_open = archive_dir_open(&dir, &mem, path);
    const size_t n = is_open ? archive_dir_n_generations(&dir) : 0;

    for (size_t i = 0; i < n; i++) {
        struct archive_generation g;
        char name[PATH_MAX];
        archive_dir_generation_path(&dir, archive_dir_generation_at(&dir, i), false, name);
        if (generation_open(&g, &mem, name) && generation_load_catalog(&g, !verifies) &&
            (!verifies || verify_base_backup(&mem, name)))
            merge_spans(&spans, &g.catalog);
        else
            n_bad++;
        generation_close(&g);
    }
    if (is_open && verifies && n_bad == 0 && !json)
        printf("verified: %zu full backup%s with changes\n", n, n == 1 ? "" : "s");
    if (is_open) print_restorable_spans(&spans, n - n_bad, json);
    buf_free(&spans);
    archive_dir_close(&dir);
    if (n_bad > 0) print_problem("%zu of %zu full backups in %s cannot be read", n_bad, n, path);
    return !is_open || n_bad > 0;
}
