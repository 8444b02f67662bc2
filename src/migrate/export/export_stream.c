/* SPDX-License-Identifier: Apache-2.0 */
/* Joins the parts of a stream. See export_stream.h. */
#include "migrate/export/export_stream.h"

#include "data/rdb/stream_dump.h"

enum {
    TIME_BYTES = 8,
    /* The count of numbers in a stream's counters: two each for the last ID, the first ID and the
     * greatest deleted ID, and one for entries-added. */
    N_COUNTER_NUMBERS = 2 + 2 + 2 + 1,
    /* The count of numbers in a consumer group's header: two for the last ID, and one for
     * entries-read. */
    N_GROUP_NUMBERS = 2 + 1,
};

static void copy_encoded_numbers(struct export_input *in, unsigned n, struct buf *out)
{
    while (n-- > 0) {
        const uint64_t v = export_input_read_length(in);
        if (out != NULL) dump_put_length(out, v);
    }
}

/* Reads the name of a group or consumer. Returns false if the name continues the open one, meaning
 * that `is_open` is set and the name equals `*current`. Otherwise stores the name in `*current` and
 * returns true. */
static bool read_new_name(struct export_stream *s, struct export_input *in, struct buf *current,
                          bool is_open)
{
    const struct bytes name = export_input_read_string(in, &s->name);

    if (in->failed || (is_open && bytes_equal(name, buf_bytes(current)))) return false;
    buf_set(current, name);
    return true;
}

static void write_name(struct export_file *out, const struct buf *name)
{
    dump_put_length(&out->buffer, name->len);
    export_file_append(out, buf_bytes(name));
}

static void end_stream_entries(struct export_stream *s)
{
    if (s->entries_ended) return;
    export_file_patch_count(s->out, &s->node_count);
    dump_put_length(&s->out->buffer, s->n_entries);
    export_file_append(s->out, buf_bytes(&s->counters));
    s->group_count = export_file_reserve_count(s->out);
    s->entries_ended = true;
}

static void end_consumer(struct export_stream *s)
{
    if (s->in_consumer) export_file_patch_count(s->consumer_file, &s->consumer_pending_count);
    s->in_consumer = false;
}

static void end_consumer_group(struct export_stream *s)
{
    if (!s->in_group) return;
    end_consumer(s);
    export_file_patch_count(s->out, &s->group_pending_count);
    dump_put_length(&s->out->buffer, s->n_consumers);
    export_file_move_contents(s->consumer_file, s->out);
    s->in_group = false;
}

static void add_consumer(struct export_stream *s, struct export_input *in)
{
    struct export_file *out = s->consumer_file;
    const bool is_new = read_new_name(s, in, &s->consumer, s->in_consumer);

    if (is_new) {
        end_consumer(s);
        write_name(out, &s->consumer);
    }
    export_input_copy(in, TIME_BYTES, is_new ? out : NULL);
    if (s->reads_active_time)
        export_input_copy(in, TIME_BYTES, is_new && s->writes_active_time ? out : NULL);
    if (is_new) {
        s->consumer_pending_count = export_file_reserve_count(out);
        s->n_consumers++;
        s->in_consumer = true;
    }
    for (uint64_t n = export_input_read_length(in); n > 0 && !in->failed;
         n--, s->consumer_pending_count.n++)
        export_input_copy(in, STREAM_RAW_ID_BYTES, out);
}

static void add_consumer_group(struct export_stream *s, struct export_input *in)
{
    const bool is_new = read_new_name(s, in, &s->group, s->in_group);

    end_stream_entries(s);
    if (is_new) {
        end_consumer_group(s);
        write_name(s->out, &s->group);
    }
    copy_encoded_numbers(in, N_GROUP_NUMBERS, is_new ? &s->out->buffer : NULL);
    if (is_new) {
        s->group_pending_count = export_file_reserve_count(s->out);
        s->group_count.n++;
        s->n_consumers = 0;
        s->in_group = true;
    }
    for (uint64_t n = export_input_read_length(in); n > 0 && !in->failed;
         n--, s->group_pending_count.n++) {
        export_input_copy(in, STREAM_RAW_ID_BYTES + TIME_BYTES, s->out);
        copy_encoded_numbers(in, 1, &s->out->buffer);
    }
    for (uint64_t n = export_input_read_length(in); n > 0 && !in->failed; n--)
        add_consumer(s, in);
}

void export_stream_begin(struct export_stream *s)
{
    s->counters = s->group = s->consumer = s->name = buf_new(s->out->buffer.mem);
    s->node_count = export_file_reserve_count(s->out);
}

void export_stream_add_part(struct export_stream *s, struct export_input *in)
{
    uint64_t n = export_input_read_length(in);

    if (n > 0 && s->entries_ended) export_input_fail_invalid(in);
    for (; n > 0 && !in->failed; n--, s->node_count.n++) {
        export_input_copy_string(in, s->out);
        export_input_copy_string(in, s->out);
    }
    s->n_entries += export_input_read_length(in);
    s->counters.len = 0;
    copy_encoded_numbers(in, N_COUNTER_NUMBERS, &s->counters);
    for (n = export_input_read_length(in); n > 0 && !in->failed; n--)
        add_consumer_group(s, in);
}

void export_stream_end(struct export_stream *s)
{
    end_stream_entries(s);
    end_consumer_group(s);
    export_file_patch_count(s->out, &s->group_count);
    buf_free(&s->counters);
    buf_free(&s->group);
    buf_free(&s->consumer);
    buf_free(&s->name);
}
