/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes status records, using one table of their layouts. */
#include "wire/status_record.h"

#include <stddef.h>
#include <string.h>

/* Each struct is a series of uint64_t followed by a series of struct bytes, which may be
 * wrapped as private texts. */
static const struct record_layout {
    size_t texts_offset, size;
    uint8_t n_times;        /* How many of the record's leading numbers are timestamps. */
    bool is_last_unlimited; /* The last number may use all 64 bits. */
} layouts[STATUS_RECORD_END] = {
#define LAYOUT(type, first_text) offsetof(struct type, first_text), sizeof(struct type)
    [STATUS_RECORD_SERVER] = {LAYOUT(status_server, version), 0, false},
    [STATUS_RECORD_KEYSPACE] = {sizeof(struct status_keyspace), sizeof(struct status_keyspace), 0,
                                false},
    [STATUS_RECORD_SLOW_COMMAND] = {LAYOUT(status_slow_command, args), 1, false},
    [STATUS_RECORD_CONFLICT] = {LAYOUT(status_conflict, key), 1, false},
    [STATUS_RECORD_PROFILE] = {LAYOUT(status_profile, http), 0, false},
    [STATUS_RECORD_EVENT] = {LAYOUT(status_event, server), 2, true},
    [STATUS_RECORD_SPACE] = {LAYOUT(status_space, prefix), 0, true},
    [STATUS_RECORD_ACTIVITY] = {LAYOUT(status_activity, prefix), 0, false},
    [STATUS_RECORD_DATA_CHECK] = {LAYOUT(status_data_check, prefix), 0, true},
    [STATUS_RECORD_OBSTACLE] = {LAYOUT(status_obstacle, example), 0, false},
    [STATUS_RECORD_OBSERVER] = {sizeof(struct status_observer), sizeof(struct status_observer), 0,
                                false},
    [STATUS_RECORD_USAGE] = {LAYOUT(status_usage, command), 0, false},
    [STATUS_RECORD_ROUND_TRIP] = {sizeof(struct status_round_trip),
                                  sizeof(struct status_round_trip), 0, false},
#undef LAYOUT
};

/* Returns the highest value of the number at offset `at`. */
static uint64_t number_max(const struct record_layout *l, size_t at)
{
    if (at < l->n_times * sizeof(uint64_t)) return STATUS_TIME_END - 1;
    return l->is_last_unlimited && at + sizeof(uint64_t) == l->texts_offset ? UINT64_MAX
                                                                            : INT64_MAX;
}

void status_record_put(struct buf *out, const struct status_record *record)
{
    check(record->kind > 0 && record->kind < STATUS_RECORD_END);
    const struct record_layout *l = &layouts[record->kind];
    const uint8_t *fields = (const uint8_t *)&record->as;
    struct bytes text;
    uint64_t v;

    buf_put_u8(out, (uint8_t)record->kind);
    for (size_t at = 0; at < l->texts_offset; at += sizeof v) {
        memcpy(&v, fields + at, sizeof v);
        buf_put_varint(out, v < number_max(l, at) ? v : number_max(l, at));
    }
    for (size_t at = l->texts_offset; at < l->size; at += sizeof text) {
        memcpy(&text, fields + at, sizeof text);
        if (text.len > STATUS_TEXT_MAX) text.len = STATUS_TEXT_MAX;
        buf_put_blob(out, text);
    }
}

bool status_record_next(struct cursor *in, struct status_record *out)
{
    struct status_record record = {0};
    uint8_t *fields = (uint8_t *)&record.as;
    struct cursor c = *in;
    struct bytes text;
    uint8_t kind;
    uint64_t v;

    if (!get_u8(&c, &kind) || kind == 0 || kind >= STATUS_RECORD_END) return false;
    const struct record_layout *l = &layouts[kind];
    record.kind = (enum status_record_kind)kind;
    for (size_t at = 0; at < l->texts_offset; at += sizeof v) {
        if (!get_varint(&c, &v) || v > number_max(l, at)) return false;
        memcpy(fields + at, &v, sizeof v);
    }
    for (size_t at = l->texts_offset; at < l->size; at += sizeof text) {
        if (!get_blob(&c, &text) || text.len > STATUS_TEXT_MAX) return false;
        memcpy(fields + at, &text, sizeof text);
    }
    *in = c;
    *out = record;
    return true;
}

bool status_record_find(struct cursor *in, enum status_record_kind kind, struct status_record *out)
{
    while (status_record_next(in, out))
        if (out->kind == kind) return true;
    return false;
}

bool status_records_are_valid(struct bytes in)
{
    struct status_record record;

    if (in.len == 0) return true;
    struct cursor c = cursor_of(in);
    for (uint32_t n = 0; n < STATUS_RECORDS_MAX && status_record_next(&c, &record); n++)
        continue;
    return cursor_remaining(&c) == 0;
}
