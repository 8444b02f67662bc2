/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the values of a backup piece by piece. See export_input.h. */
#include "migrate/export/export_input.h"

#include <stdio.h>

#include "data/rdb/dump.h"

bool export_input_next_record(struct export_input *in, struct backup_record *out)
{
    const uint64_t before = in->reader.position.offset;
    bool end = false;

    in->failed = in->failed || !shard_reader_next(&in->reader, out, &end);
    if (in->failed || end) return false;
    progress_add(in->progress, 0, in->reader.position.offset - before);
    if (out->kind == BACKUP_KEY) in->remaining_bytes = out->length;
    if (out->kind == BACKUP_KEY || out->kind == BACKUP_PIECE) in->piece = out->value;
    return true;
}

void export_input_fail_invalid(struct export_input *in)
{
    struct backup_dir *d = in->reader.dir;

    if (in->failed) return;
    in->failed = true;
    snprintf(d->error, sizeof d->error,
             "%s/shard-%u.copy has a value of an unknown format before byte %llu; use the "
             "sennit version that made the backup",
             d->path, in->reader.shard->shard, (unsigned long long)in->reader.position.offset);
}

/* Returns the next bytes of the value: at least one and at most `len`. Returns nothing
 * after a failure. */
static struct bytes next_value_chunk(struct export_input *in, uint64_t len)
{
    struct backup_record record;

    if (len > in->remaining_bytes || (in->piece.len == 0 && !export_input_next_record(in, &record)))
        export_input_fail_invalid(in);
    if (in->failed) return (struct bytes){NULL, 0};
    const struct bytes chunk = {in->piece.at, len < in->piece.len ? len : in->piece.len};
    in->piece = (struct bytes){chunk.at + chunk.len, in->piece.len - chunk.len};
    in->remaining_bytes -= chunk.len;
    return chunk;
}

void export_input_copy(struct export_input *in, uint64_t len, struct export_file *out)
{
    while (len > 0 && !in->failed) {
        const struct bytes chunk = next_value_chunk(in, len);
        if (out != NULL) export_file_append(out, chunk);
        len -= chunk.len;
    }
}

void export_input_read(struct export_input *in, void *into, size_t len)
{
    memset(into, 0, len);
    for (size_t done = 0; done < len && !in->failed;) {
        const struct bytes chunk = next_value_chunk(in, len - done);
        if (chunk.len > 0) memcpy((uint8_t *)into + done, chunk.at, chunk.len);
        done += chunk.len;
    }
}

uint64_t export_input_read_length(struct export_input *in)
{
    uint8_t first, more[8] = {0};

    export_input_read(in, &first, 1);
    if (first < 0x40) return first;
    if (first > 0x81) export_input_fail_invalid(in);
    const size_t len = first < 0x80 ? 1 : first == 0x80 ? 4 : 8;
    export_input_read(in, more + sizeof more - len, len);
    return load_u64be(more) | (first < 0x80 ? (uint64_t)(first & 0x3f) << 8 : 0);
}

struct bytes export_input_read_string(struct export_input *in, struct buf *out)
{
    const uint64_t len = export_input_read_length(in);

    out->len = 0;
    if (len > in->remaining_bytes)
        export_input_fail_invalid(in);
    else
        export_input_read(in, buf_extend(out, len), len);
    return buf_bytes(out);
}

void export_input_copy_string(struct export_input *in, struct export_file *out)
{
    const uint64_t len = export_input_read_length(in);

    if (out != NULL) dump_put_length(&out->buffer, len);
    export_input_copy(in, len, out);
}
