/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the last segment or all files of a generation of format 1. See inspect.h. */
#include "backup/archive/format1/inspect.h"

#include <stdio.h>

#include "backup/archive/format1/generation.h"
#include "backup/backup_dir.h"
#include "libclient/report.h"

static bool verify_base_backup(struct mem *mem, const char *generation)
{
    static struct backup_dir dir;
    char path[PATH_MAX + 8];
    struct manifest m;

    snprintf(path, sizeof path, "%s/base", generation);
    bool ok = backup_dir_open(&dir, mem, path, &m);
    for (uint32_t i = 0; ok && i < m.n_shards; i++)
        ok = shard_file_verify(&dir, &m.shards[i], &(struct progress_line){0});
    if (!ok) print_problem("%s", dir.error);
    manifest_free(&m);
    backup_dir_close(&dir);
    return ok;
}

bool format1_inspect(const char *path, bool verifies, uint64_t *cluster, struct span_list *spans)
{
    struct mem *mem = spans->items.mem;
    struct archive_generation g;
    const bool ok = generation_open(&g, mem, path) && generation_load_catalog(&g, !verifies) &&
                    (!verifies || verify_base_backup(mem, path));

    *cluster = g.catalog.cluster;
    for (size_t i = 0; ok && i < catalog_n_spans(&g.catalog); i++) {
        const struct archive_span span = catalog_span_at(&g.catalog, i);
        if (span.from_ms > 0 && span.from_ms <= span.to_ms && span.to_ms < INT64_MAX)
            (void)span_list_add(spans, span, BYTES_OF(""));
    }
    generation_close(&g);
    return ok;
}
