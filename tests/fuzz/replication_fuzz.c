/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoder of a Redis master's replication stream. The events, the snapshot and
 * the commands must not depend on how the input is split into reads. */
#include "mem_test_alloc.h"
#include "migrate/source/psync_decoder.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct replica {
    struct psync_decoder decoder;
    struct resp_parser parser;
    struct buf unread, commands;
    struct buf *trace; /* Receives everything that was decoded. */
};

/* Parses the buffered commands. Returns false after a protocol error. */
static bool parse_commands(struct replica *r)
{
    for (;;) {
        struct resp_parsed parsed;
        const enum resp_result result = psync_parse_command(&r->parser, buf_bytes(&r->commands),
                                                            &parsed);
        if (result == RESP_INCOMPLETE) return true;
        buf_put_u8(r->trace, (uint8_t)result);
        if (result != RESP_COMMAND) return false;
        check(parsed.n_args > 0 && parsed.used <= r->commands.len);
        buf_put_varint(r->trace, parsed.used);
        for (uint32_t i = 0; i < parsed.n_args; i++)
            buf_put_blob(r->trace, parsed.args[i]);
        buf_remove_prefix(&r->commands, parsed.used);
    }
}

/* Decodes the unread input. Returns false if decoding cannot continue. */
static bool decode_unread(struct replica *r)
{
    struct cursor in = cursor_of(buf_bytes(&r->unread));
    enum psync_event event;
    struct bytes data;

    while ((event = psync_decode(&r->decoder, &in, &data)) != PSYNC_NEED_INPUT) {
        if (event == PSYNC_SNAPSHOT_DATA) {
            buf_put(r->trace, data.at, data.len);
        } else if (event == PSYNC_COMMAND_DATA) {
            buf_put(&r->commands, data.at, data.len);
            if (!parse_commands(r)) return false;
        } else {
            buf_putf(r->trace, "<%d %s %llu>", (int)event, r->decoder.id,
                     (unsigned long long)r->decoder.offset);
            if (event == PSYNC_REFUSED || event == PSYNC_PROTOCOL_ERROR) return false;
        }
    }
    check(cursor_remaining(&in) < PSYNC_LINE_MAX);
    buf_remove_prefix(&r->unread, r->unread.len - cursor_remaining(&in));
    return true;
}

static void decode_in_reads(struct bytes input, size_t read_bytes, struct buf *trace)
{
    struct replica r = {
        .unread = buf_new(trace->mem), .commands = buf_new(trace->mem), .trace = trace};

    resp_parser_init(&r.parser, trace->mem);
    for (size_t at = 0; at < input.len; at += read_bytes) {
        buf_put(&r.unread, input.at + at,
                input.len - at < read_bytes ? input.len - at : read_bytes);
        if (!decode_unread(&r)) break;
    }
    resp_parser_free(&r.parser);
    buf_free(&r.unread);
    buf_free(&r.commands);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf unsplit = buf_new(&mem), split = buf_new(&mem);

    decode_in_reads((struct bytes){data, size}, size, &unsplit);
    decode_in_reads((struct bytes){data, size}, 1 + size % 47, &split);
    check(bytes_equal(buf_bytes(&unsplit), buf_bytes(&split)));
    buf_free(&unsplit);
    buf_free(&split);
    check(mem.used == 0);
    return 0;
}
