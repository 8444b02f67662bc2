/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the decoder of the replication stream. */
#include "cli/migrate/stream.h"

#include "base/text.h"

static enum stream_event broken(struct bytes *data, const char *cause)
{
    *data = bytes_of_str(cause);
    return STREAM_BROKEN;
}

/* Removes `prefix` from the start of *text. Returns false if the prefix is absent. */
static bool skip_prefix(struct bytes *text, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (text->len < len || memcmp(text->at, prefix, len) != 0) return false;
    *text = (struct bytes){text->at + len, text->len - len};
    return true;
}

/* Moves the replication id at the start of *text into the decoder. */
static bool read_id(struct stream_decoder *d, struct bytes *text)
{
    if (text->len < STREAM_ID_BYTES) return false;
    for (size_t i = 0; i < STREAM_ID_BYTES; i++) {
        const uint8_t c = text->at[i];
        if ((c < '0' || c > '9') && (c < 'a' || c > 'f')) return false;
        d->id[i] = (char)c;
    }
    *text = (struct bytes){text->at + STREAM_ID_BYTES, text->len - STREAM_ID_BYTES};
    return true;
}

static bool read_count(struct bytes text, uint64_t *out)
{
    int64_t number;

    if (!parse_i64(text, &number) || number < 0) return false;
    *out = (uint64_t)number;
    return true;
}

static enum stream_event decode_reply(struct stream_decoder *d, struct bytes *line)
{
    if (skip_prefix(line, "-")) return STREAM_REFUSED;
    if (skip_prefix(line, "+FULLRESYNC ")) {
        if (!read_id(d, line) || !skip_prefix(line, " ") || !read_count(*line, &d->offset))
            return broken(line, "FULLRESYNC lacks a valid replication id and offset");
        d->state = STREAM_AT_SNAPSHOT_HEADER;
        return STREAM_FULL;
    }
    if (!skip_prefix(line, "+CONTINUE"))
        return broken(line, "the reply to PSYNC is neither FULLRESYNC nor CONTINUE");
    if (line->len > 0 && (!skip_prefix(line, " ") || !read_id(d, line) || line->len > 0))
        return broken(line, "CONTINUE has an invalid replication id");
    d->state = STREAM_IN_COMMANDS;
    return STREAM_CONTINUE;
}

static enum stream_event decode_snapshot_header(struct stream_decoder *d, struct bytes *line)
{
    if (skip_prefix(line, "-")) return STREAM_REFUSED;
    if (skip_prefix(line, "$EOF:")) {
        if (line->len != STREAM_MARKER_BYTES)
            return broken(line, "the snapshot's end marker does not have 40 bytes");
        memcpy(d->marker, line->at, STREAM_MARKER_BYTES);
        d->state = STREAM_IN_MARKED_SNAPSHOT;
    } else {
        if (!skip_prefix(line, "$") || !read_count(*line, &d->snapshot_left))
            return broken(line, "the snapshot does not start with a valid length");
        d->state = STREAM_IN_SIZED_SNAPSHOT;
    }
    line->len = 0;
    return STREAM_SNAPSHOT_DATA;
}

static struct bytes take(struct cursor *in, size_t len)
{
    in->at += len;
    return (struct bytes){in->at - len, len};
}

/* Skips heartbeats and decodes the line that follows them. */
static enum stream_event decode_line(struct stream_decoder *d, struct cursor *in,
                                     struct bytes *data)
{
    while (cursor_remaining(in) > 0 && *in->at == '\n')
        in->at++;
    const size_t left = cursor_remaining(in);
    if (left == 0) return STREAM_MORE;

    const uint8_t *end = memchr(in->at, '\n', left < STREAM_LINE_MAX ? left : STREAM_LINE_MAX);
    if (end == NULL)
        return left < STREAM_LINE_MAX ? STREAM_MORE
                                      : broken(data, "a line has more than 1024 bytes");
    if (end[-1] != '\r') return broken(data, "a line does not end with CR LF");
    *data = take(in, (size_t)(end - in->at) + 1);
    data->len -= 2;
    return d->state == STREAM_AT_REPLY ? decode_reply(d, data) : decode_snapshot_header(d, data);
}

static enum stream_event decode_sized(struct stream_decoder *d, struct cursor *in,
                                      struct bytes *data)
{
    const size_t left = cursor_remaining(in);

    if (d->snapshot_left == 0) {
        d->state = STREAM_IN_COMMANDS;
        return STREAM_SNAPSHOT_END;
    }
    if (left == 0) return STREAM_MORE;
    *data = take(in, left < d->snapshot_left ? left : (size_t)d->snapshot_left);
    d->snapshot_left -= data->len;
    return STREAM_SNAPSHOT_DATA;
}

static enum stream_event decode_marked(struct stream_decoder *d, struct cursor *in,
                                       struct bytes *data)
{
    const size_t left = cursor_remaining(in);
    if (left < STREAM_MARKER_BYTES) return STREAM_MORE;

    const uint8_t *end = memmem(in->at, left, d->marker, STREAM_MARKER_BYTES);
    if (end == in->at) {
        in->at += STREAM_MARKER_BYTES;
        d->state = STREAM_IN_COMMANDS;
        return STREAM_SNAPSHOT_END;
    }
    /* Without a match, the last 39 bytes may still be the start of the marker. */
    *data = take(in, end != NULL ? (size_t)(end - in->at) : left - (STREAM_MARKER_BYTES - 1));
    return STREAM_SNAPSHOT_DATA;
}

enum stream_event stream_decode(struct stream_decoder *d, struct cursor *in, struct bytes *data)
{
    if (d->state == STREAM_IN_SIZED_SNAPSHOT) return decode_sized(d, in, data);
    if (d->state == STREAM_IN_MARKED_SNAPSHOT) return decode_marked(d, in, data);
    if (d->state != STREAM_IN_COMMANDS) return decode_line(d, in, data);
    if (cursor_remaining(in) == 0) return STREAM_MORE;
    *data = take(in, cursor_remaining(in));
    return STREAM_COMMAND_DATA;
}

enum resp_result stream_parse_command(struct resp_parser *p, struct bytes in,
                                      struct resp_parsed *out)
{
    /* An argument may be as large as a value in sennit. Redis does not limit the number
     * of arguments. */
    static const struct resp_limits limits = {
        .bulk_max = 512 << 20, .args_max = INT32_MAX, .inline_max = STREAM_LINE_MAX};

    if (in.len == 0 || in.at[0] == '*') {
        const enum resp_result result = resp_parse(p, &limits, in, out);
        if (result != RESP_EMPTY) return result;
    }
    out->error = "a command is not an array of strings";
    return RESP_PROTOCOL_ERROR;
}
