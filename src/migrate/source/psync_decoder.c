/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the decoder of the replication stream. */
#include "migrate/source/psync_decoder.h"

#include "base/text.h"

static enum psync_event protocol_error(struct bytes *data, const char *cause)
{
    *data = bytes_of_str(cause);
    return PSYNC_PROTOCOL_ERROR;
}

/* Moves the replication id at the start of *text into the decoder. */
static bool read_replication_id(struct psync_decoder *d, struct bytes *text)
{
    if (text->len < PSYNC_ID_BYTES) return false;
    for (size_t i = 0; i < PSYNC_ID_BYTES; i++) {
        const uint8_t c = text->at[i];
        if ((c < '0' || c > '9') && (c < 'a' || c > 'f')) return false;
        d->id[i] = (char)c;
    }
    *text = (struct bytes){text->at + PSYNC_ID_BYTES, text->len - PSYNC_ID_BYTES};
    return true;
}

static enum psync_event decode_psync_reply(struct psync_decoder *d, struct bytes *line)
{
    if (bytes_skip_prefix(line, "-")) return PSYNC_REFUSED;
    if (bytes_skip_prefix(line, "+FULLRESYNC ")) {
        if (!read_replication_id(d, line) || !bytes_skip_prefix(line, " ") ||
            !parse_nonnegative_i64(*line, &d->offset))
            return protocol_error(line, "FULLRESYNC lacks a valid replication id and offset");
        d->state = PSYNC_AT_SNAPSHOT_HEADER;
        return PSYNC_FULL_RESYNC;
    }
    if (!bytes_skip_prefix(line, "+CONTINUE"))
        return protocol_error(line, "the reply to PSYNC is neither FULLRESYNC nor CONTINUE");
    if (line->len > 0 &&
        (!bytes_skip_prefix(line, " ") || !read_replication_id(d, line) || line->len > 0))
        return protocol_error(line, "CONTINUE has an invalid replication id");
    d->state = PSYNC_IN_COMMANDS;
    return PSYNC_CONTINUE;
}

static enum psync_event decode_snapshot_header(struct psync_decoder *d, struct bytes *line)
{
    if (bytes_skip_prefix(line, "-")) return PSYNC_REFUSED;
    if (bytes_skip_prefix(line, "$EOF:")) {
        if (line->len != PSYNC_MARKER_BYTES)
            return protocol_error(line, "the snapshot's end marker does not have 40 bytes");
        memcpy(d->eof_marker, line->at, PSYNC_MARKER_BYTES);
        d->state = PSYNC_IN_MARKED_SNAPSHOT;
    } else {
        if (!bytes_skip_prefix(line, "$") ||
            !parse_nonnegative_i64(*line, &d->snapshot_remaining_bytes))
            return protocol_error(line, "the snapshot does not start with a valid length");
        d->state = PSYNC_IN_SIZED_SNAPSHOT;
    }
    line->len = 0;
    return PSYNC_SNAPSHOT_DATA;
}

static struct bytes consume_bytes(struct cursor *in, size_t len)
{
    in->at += len;
    return (struct bytes){in->at - len, len};
}

/* Skips heartbeats and decodes the line that follows them. */
static enum psync_event decode_line(struct psync_decoder *d, struct cursor *in, struct bytes *data)
{
    while (cursor_remaining(in) > 0 && *in->at == '\n')
        in->at++;
    const size_t left = cursor_remaining(in);
    if (left == 0) return PSYNC_NEED_INPUT;

    const uint8_t *end = memchr(in->at, '\n', left < PSYNC_LINE_MAX ? left : PSYNC_LINE_MAX);
    if (end == NULL)
        return left < PSYNC_LINE_MAX ? PSYNC_NEED_INPUT
                                     : protocol_error(data, "a line has more than 1024 bytes");
    if (end[-1] != '\r') return protocol_error(data, "a line does not end with CR LF");
    *data = consume_bytes(in, (size_t)(end - in->at) + 1);
    data->len -= 2;
    return d->state == PSYNC_AT_REPLY ? decode_psync_reply(d, data)
                                      : decode_snapshot_header(d, data);
}

static enum psync_event decode_sized_snapshot(struct psync_decoder *d, struct cursor *in,
                                              struct bytes *data)
{
    const size_t left = cursor_remaining(in);

    if (d->snapshot_remaining_bytes == 0) {
        d->state = PSYNC_IN_COMMANDS;
        return PSYNC_SNAPSHOT_END;
    }
    if (left == 0) return PSYNC_NEED_INPUT;
    *data = consume_bytes(
        in, left < d->snapshot_remaining_bytes ? left : (size_t)d->snapshot_remaining_bytes);
    d->snapshot_remaining_bytes -= data->len;
    return PSYNC_SNAPSHOT_DATA;
}

static enum psync_event decode_eof_marked_snapshot(struct psync_decoder *d, struct cursor *in,
                                                   struct bytes *data)
{
    const size_t left = cursor_remaining(in);
    if (left < PSYNC_MARKER_BYTES) return PSYNC_NEED_INPUT;

    const uint8_t *end = memmem(in->at, left, d->eof_marker, PSYNC_MARKER_BYTES);
    if (end == in->at) {
        in->at += PSYNC_MARKER_BYTES;
        d->state = PSYNC_IN_COMMANDS;
        return PSYNC_SNAPSHOT_END;
    }
    /* Without a match, the last 39 bytes may still be the start of the marker. */
    *data = consume_bytes(in,
                          end != NULL ? (size_t)(end - in->at) : left - (PSYNC_MARKER_BYTES - 1));
    return PSYNC_SNAPSHOT_DATA;
}

enum psync_event psync_decode(struct psync_decoder *d, struct cursor *in, struct bytes *data)
{
    if (d->state == PSYNC_IN_SIZED_SNAPSHOT) return decode_sized_snapshot(d, in, data);
    if (d->state == PSYNC_IN_MARKED_SNAPSHOT) return decode_eof_marked_snapshot(d, in, data);
    if (d->state != PSYNC_IN_COMMANDS) return decode_line(d, in, data);
    if (cursor_remaining(in) == 0) return PSYNC_NEED_INPUT;
    *data = consume_bytes(in, cursor_remaining(in));
    return PSYNC_COMMAND_DATA;
}

enum resp_result psync_parse_command(struct resp_parser *p, struct bytes in,
                                     struct resp_parsed *out)
{
    /* An argument may be as large as a value in sennit. Redis does not limit the number
     * of arguments. */
    static const struct resp_limits limits = {
        .bulk_max = 512 << 20, .args_max = INT32_MAX, .inline_max = PSYNC_LINE_MAX};

    if (in.len == 0 || in.at[0] == '*') {
        const enum resp_result result = resp_parse(p, &limits, in, out);
        if (result != RESP_EMPTY) return result;
    }
    out->error = "a command is not an array of strings";
    return RESP_PROTOCOL_ERROR;
}
