/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes old generations. See prune.h. */
#include "backup/archive/follow/prune.h"

#include <stdio.h>

#include "backup/archive/read/stored_generation.h"
#include "base/minmax.h"

/* S3 dates an object by the start of its upload, so the object may have later times. */
enum { UPLOAD_MS_MAX = 60000 };

/* Returns the last time of any keyspace. For a generation that is archived or has another key,
 * returns an upper limit, or 0 if there is none. */
static int64_t find_last_time(const struct stored_generation *g)
{
    const struct span_list *spans = &g->state.spans;
    int64_t last_ms = 0;

    if (g->refusal != 0 && g->objects.modified_ms > 0)
        return g->objects.modified_ms + UPLOAD_MS_MAX;
    for (size_t i = 0; i < span_list_count(spans); i++)
        last_ms = max_i64(last_ms, span_list_at(spans, i)->times.to_ms);
    return last_ms;
}

bool archive_prune(struct archive *a, uint32_t current, int64_t oldest_ms, int64_t *retained_ms)
{
    size_t first = 0;

    *retained_ms = INT64_MAX;
    for (size_t i = 0; i < archive_n_generations(a) && archive_generation_at(a, i) < current; i++) {
        struct stored_generation g;
        const bool is_loaded = stored_generation_load(&g, a, archive_generation_at(a, i), false);
        const int64_t last_ms = find_last_time(&g);
        const bool is_deleted = g.objects.is_deleted;
        const bool is_corrupt = g.is_corrupt && (g.refusal == 0 || last_ms == 0);
        stored_generation_free(&g);
        if (!is_loaded) return false;
        /* The last time of a corrupt generation is unknown, so it is deleted together with the next
         * intact generation. */
        if (is_corrupt) continue;
        if (!is_deleted && last_ms >= oldest_ms) {
            *retained_ms = last_ms;
            break;
        }
        if (last_ms == 0 && first < i) continue;
        for (; first <= i; first++) {
            if (!archive_delete_generation(a, archive_generation_at(a, first))) return false;
            printf("full backup %u: deleted\n", archive_generation_at(a, first));
        }
    }
    return true;
}
