/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the records of segments, and distinguishes a growing segment from a truncated one. See
 * segment_reader.h. */
#include "backup/archive/read/segment_reader.h"

#include "libclient/report.h"

void segment_reader_init(struct segment_reader *r, struct archive *a,
                         const struct generation_objects *objects)
{
    *r = (struct segment_reader){.archive = a, .objects = objects, .buffer = buf_new(a->mem)};
}

void segment_reader_close(struct segment_reader *r)
{
    object_reader_close(r->object);
    r->object = NULL;
    buf_free(&r->buffer);
}

void segment_reader_seek(struct segment_reader *r, size_t index)
{
    segment_reader_close(r);
    r->continues &= index == r->index + 1;
    r->index = index;
    r->offset = 0;
    r->has_head = false;
}

void segment_reader_prefetch(const struct segment_reader *r, size_t index)
{
    char name[OBJECT_NAME_MAX];

    if (index < chain_length(r->objects))
        object_store_prefetch(r->archive->store,
                              segment_object_name(chain_at(r->objects, index), name));
}

static const char *current_name(const struct segment_reader *r, char name[OBJECT_NAME_MAX])
{
    return segment_object_name(chain_at(r->objects, r->index), name);
}

enum segment_read_result segment_reader_report_corrupt(struct segment_reader *r, const char *why)
{
    char name[OBJECT_NAME_MAX];

    if (!r->is_quiet)
        print_problem("%s/%s is corrupt: %s", r->archive->location, current_name(r, name), why);
    return SEGMENT_READ_CORRUPT;
}

static enum segment_read_result report_store_result(struct segment_reader *r,
                                                    enum object_result result)
{
    const bool has_failed = result == OBJECT_FAILED || result == OBJECT_WRONG_KEY;
    const bool is_refusal = result == OBJECT_WRONG_KEY || result == OBJECT_ARCHIVED;

    if (is_refusal) r->refusal = result;
    if ((has_failed || !r->is_quiet) && !(is_refusal && r->hides_refusal))
        archive_report_error(r->archive);
    return has_failed ? SEGMENT_READ_FAILED : SEGMENT_READ_CORRUPT;
}

/* Appends the next frame to the buffer. Returns SEGMENT_READ_RECORD if there was one. */
static enum segment_read_result read_frame(struct segment_reader *r)
{
    enum object_result result = OBJECT_OK;
    char name[OBJECT_NAME_MAX];

    if (r->object == NULL)
        result = object_reader_open(r->archive->store, current_name(r, name), OBJECT_FRAMED,
                                    &r->object);
    if (r->object != NULL) r->key_age = object_reader_key_age(r->object);
    if (r->offset > 0) buf_remove_prefix(&r->buffer, r->offset);
    r->offset = 0;
    if (result == OBJECT_OK) result = object_read(r->object, &r->buffer);
    if (result == OBJECT_OK) return SEGMENT_READ_RECORD;
    if (result == OBJECT_TRUNCATED && r->has_head && r->may_lack_end) return SEGMENT_READ_END;
    if (result != OBJECT_END) return report_store_result(r, result);
    return r->has_head && r->buffer.len == 0
               ? SEGMENT_READ_END
               : segment_reader_report_corrupt(r, "incomplete record");
}

static enum segment_read_result decode_next_record(struct segment_reader *r,
                                                   struct segment_record *out)
{
    for (;;) {
        struct cursor in = cursor_of(
            r->buffer.len > 0 ? (struct bytes){r->buffer.at + r->offset, r->buffer.len - r->offset}
                              : BYTES_OF(""));
        switch (segment_record_decode(&in, out)) {
        case SEGMENT_DECODED:
            r->offset = r->buffer.len - cursor_remaining(&in);
            return out->kind < STATE_STREAM && (out->kind == SEGMENT_HEAD) != r->has_head
                       ? SEGMENT_READ_RECORD
                       : segment_reader_report_corrupt(r, "unexpected record");
        case SEGMENT_MALFORMED: return segment_reader_report_corrupt(r, "invalid record");
        case SEGMENT_NEWER_FORMAT:
            print_problem("%s has a newer format than this version supports; use the sennit "
                          "version that made the backup, or a newer one",
                          r->archive->location);
            return SEGMENT_READ_FAILED;
        case SEGMENT_INCOMPLETE: break;
        }
        const enum segment_read_result result = read_frame(r);
        if (result != SEGMENT_READ_RECORD) return result;
    }
}

/* Finds out where the current segment ends. Returns false if the store fails. */
static bool find_segment_end(struct segment_reader *r, const struct segment_record *head)
{
    const bool is_last = r->index + 1 == chain_length(r->objects);
    struct segment_reader next;
    struct segment_record next_head;

    r->n_cuts_max = UINT64_MAX;
    r->may_lack_end = is_last && (head->flags & HEAD_IS_LAST) == 0;
    if (is_last ||
        chain_at(r->objects, r->index + 1)->epoch == chain_at(r->objects, r->index)->epoch)
        return true;
    segment_reader_init(&next, r->archive, r->objects);
    next.is_quiet = true;
    segment_reader_seek(&next, r->index + 1);
    const enum segment_read_result result = decode_next_record(&next, &next_head);
    if (result == SEGMENT_READ_RECORD) r->n_cuts_max = next_head.n_cuts;
    r->may_lack_end = result != SEGMENT_READ_RECORD;
    segment_reader_close(&next);
    return result != SEGMENT_READ_FAILED;
}

static enum segment_read_result accept_head(struct segment_reader *r,
                                            const struct segment_record *head)
{
    if ((r->identity.random != 0 && head->identity.random != r->identity.random) ||
        (r->continues && head->n_cuts != r->n_cuts))
        return segment_reader_report_corrupt(r, "the segment does not continue the previous one");
    r->identity = head->identity;
    r->n_cuts = head->n_cuts;
    r->has_head = true;
    return find_segment_end(r, head) ? SEGMENT_READ_RECORD : SEGMENT_READ_FAILED;
}

enum segment_read_result segment_reader_next(struct segment_reader *r, struct segment_record *out)
{
    enum segment_read_result result = r->has_head && r->n_cuts == r->n_cuts_max
                                          ? SEGMENT_READ_END
                                          : decode_next_record(r, out);

    if (result == SEGMENT_READ_RECORD && out->kind == SEGMENT_HEAD)
        result = accept_head(r, out);
    else if (result == SEGMENT_READ_RECORD && out->kind == SEGMENT_CUT &&
             out->n_cuts != ++r->n_cuts)
        result = segment_reader_report_corrupt(r, "unexpected record");
    r->continues = result == SEGMENT_READ_END;
    return result;
}
