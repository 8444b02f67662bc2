/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the RESP request parser. The first input byte seeds the choice of split points,
 * and the rest is the data from a client. Parsing the data in pieces must give the same
 * result as parsing it whole. */
#include <stdint.h>
#include <stdlib.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "resp/parse.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void trace_result(struct buf *trace, enum resp_result r, const struct resp_parsed *parsed)
{
    buf_put_u8(trace, (uint8_t)r);
    buf_put_u64(trace, parsed->used);
    buf_put_u32(trace, parsed->n_args);
    for (uint32_t i = 0; r == RESP_COMMAND && i < parsed->n_args; i++)
        buf_put_blob(trace, parsed->args[i]);
    if (r == RESP_PROTOCOL_ERROR) buf_put_blob(trace, bytes_of_str(parsed->error));
}

/* Parses `in`, in random pieces unless `split_prng` is NULL, and records the results in `trace`.
 * Each call of the parser gets a new allocation of the exact size, so that the sanitizer detects a
 * read past the end. */
static void parse_in_pieces(struct bytes in, struct prng *split_prng, struct buf *trace)
{
    static const struct resp_limits limits = {
        .bulk_max = 1 << 20, .args_max = 64, .inline_max = 100};
    struct resp_parser p;
    size_t from = 0, to = 0;
    enum resp_result r = RESP_INCOMPLETE;

    resp_parser_init(&p, trace->mem);
    while (to < in.len && r != RESP_PROTOCOL_ERROR) {
        to = split_prng == NULL ? in.len : (size_t)prng_range(split_prng, to + 1, in.len);
        do {
            const size_t len = to - from;
            uint8_t *copy = malloc(len > 0 ? len : 1);
            check(copy != NULL);
            memcpy(copy, in.at + from, len);

            struct resp_parsed parsed;
            r = resp_parse(&p, &limits, (struct bytes){copy, len}, &parsed);
            check(parsed.used <= len);
            check(r != RESP_INCOMPLETE || parsed.min_input_len > len);
            if (r != RESP_INCOMPLETE) trace_result(trace, r, &parsed);
            from += parsed.used;
            free(copy);
        } while (r == RESP_COMMAND || r == RESP_EMPTY);
    }
    resp_parser_free(&p);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 2) return 0;

    struct mem mem = mem_for_test();
    struct buf unsplit = buf_new(&mem), split = buf_new(&mem);
    struct prng split_prng = prng_seed(data[0]);
    const struct bytes in = {data + 1, size - 1};

    parse_in_pieces(in, NULL, &unsplit);
    parse_in_pieces(in, &split_prng, &split);
    check(bytes_equal(buf_bytes(&unsplit), buf_bytes(&split)));

    buf_free(&unsplit);
    buf_free(&split);
    check(mem.used == 0);
    return 0;
}
