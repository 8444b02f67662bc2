/* SPDX-License-Identifier: Apache-2.0 */
/* Loads and verifies generations. See stored_generation.h. */
#include "backup/archive/read/stored_generation.h"

#include "backup/archive/format1/inspect.h"
#include "backup/archive/read/segment_reader.h"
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
        g->state.key_age = reader->key_age;
    }
    return result;
}

/* Returns whether the refusal should be printed. */
static bool refuse_generation(struct stored_generation *g, struct archive *a,
                              enum object_result why)
{
    const bool is_new = a->printed_refusal != why;

    g->refusal = a->printed_refusal = why;
    g->is_corrupt = true;
    g->n_segments = 0;
    span_list_free(&g->state.spans);
    return is_new;
}

/* A lifecycle rule archives a generation's first segments long before its last one. */
static enum segment_read_result read_maybe_archived(struct stored_generation *g,
                                                    struct segment_reader *reader)
{
    const struct segment_name *s = &g->objects.maybe_archived;
    struct segment_record head;

    if (s->number == 0 || s->number > chain_length(&g->objects) ||
        chain_at(&g->objects, s->number - 1)->epoch != s->epoch)
        return SEGMENT_READ_END;
    segment_reader_seek(reader, s->number - 1);
    return segment_reader_next(reader, &head);
}

static bool read_segments(struct stored_generation *g, struct archive *a, bool verifies)
{
    const size_t n = chain_length(&g->objects);
    struct segment_reader reader;

    segment_reader_init(&reader, a, &g->objects);
    reader.hides_refusal = true;
    enum segment_read_result result = read_maybe_archived(g, &reader);
    g->is_corrupt = result == SEGMENT_READ_CORRUPT && !verifies;
    for (size_t i = 0; i < n && result != SEGMENT_READ_FAILED && reader.refusal == 0 &&
                       (verifies || g->n_segments == 0);
         i++) {
        result = verifies ? read_segment(g, &reader, i, !g->is_corrupt)
                          : read_segment(g, &reader, n - 1 - i, true);
        g->is_corrupt |= result == SEGMENT_READ_CORRUPT;
    }
    segment_reader_close(&reader);
    if (reader.refusal == 0) return result != SEGMENT_READ_FAILED;
    if (refuse_generation(g, a, reader.refusal)) archive_report_error(a);
    return true;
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
        /* Format 1 has no encryption. */
        if (!object_store_accepts_unencrypted(a->store) &&
            refuse_generation(g, a, OBJECT_WRONG_KEY))
            print_problem("%s " OBJECT_NOT_ENCRYPTED_TEXT, path);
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
