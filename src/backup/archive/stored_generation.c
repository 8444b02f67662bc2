/* SPDX-License-Identifier: Apache-2.0 */
/* Loads and verifies generations. See stored_generation.h. */
#include "backup/archive/stored_generation.h"

#include "backup/archive/format1/inspect.h"
#include "backup/archive/segment_reader.h"
#include "libclient/report.h"

/* Reads segment i, and applies its records to g->state if `applies` is set. */
static enum segment_read_result read_segment(struct stored_generation *g,
                                             struct segment_reader *reader, size_t i, bool applies)
{
    struct segment_record r;
    enum segment_read_result result;

    segment_reader_seek(reader, i);
    while ((result = segment_reader_next(reader, &r)) == SEGMENT_READ_RECORD) {
        if (!applies) continue;
        if (!generation_state_apply(&g->state, &r))
            return segment_reader_report_corrupt(reader, "invalid record");
        g->n_segments = i + 1;
    }
    return result;
}

static bool read_segments(struct stored_generation *g, struct archive *a, bool verifies)
{
    const size_t n = chain_length(&g->objects);
    enum segment_read_result result = SEGMENT_READ_END;
    struct segment_reader reader;

    segment_reader_init(&reader, a, &g->objects);
    for (size_t i = 0; i < n && result != SEGMENT_READ_FAILED && (verifies || g->n_segments == 0);
         i++) {
        result = verifies ? read_segment(g, &reader, i, !g->is_corrupt)
                          : read_segment(g, &reader, n - 1 - i, true);
        g->is_corrupt |= result == SEGMENT_READ_CORRUPT;
    }
    segment_reader_close(&reader);
    return result != SEGMENT_READ_FAILED;
}

bool stored_generation_load(struct stored_generation *g, struct archive *a, uint32_t number,
                            bool verifies)
{
    char path[PATH_MAX];

    *g = (struct stored_generation){.state = generation_state_new(a->mem)};
    archive_generation_path(a, number, path);
    if (!archive_list_generation(a, number, &g->objects)) return false;
    if (g->objects.is_deleted) return true;
    if (g->objects.is_format1) {
        g->is_corrupt = !format1_inspect(path, verifies, &g->state.identity.cluster,
                                         &g->state.spans);
        return true;
    }
    if (!read_segments(g, a, verifies)) return false;
    if (g->objects.missing != 0)
        print_problem("%s/segment-%08u is missing", path, g->objects.missing);
    g->is_corrupt |= g->objects.missing != 0;
    return true;
}

void stored_generation_free(struct stored_generation *g)
{
    buf_free(&g->objects.chain);
    generation_state_free(&g->state);
}
