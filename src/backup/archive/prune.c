/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes old generations. See prune.h. */
#include "backup/archive/prune.h"

#include <stdio.h>

#include "backup/archive/stored_generation.h"
#include "base/minmax.h"

static int64_t last_time_of_any_keyspace(const struct span_list *spans)
{
    int64_t last_ms = 0;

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
        const int64_t last_ms = last_time_of_any_keyspace(&g.state.spans);
        const bool is_deleted = g.objects.is_deleted, is_corrupt = g.is_corrupt;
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
            printf("full backup %u: deleted\n", archive_generation_at(a, first));
            if (!archive_delete_generation(a, archive_generation_at(a, first))) return false;
        }
    }
    return true;
}
