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

static void tell(struct buf *story, enum resp_result r, const struct resp_parsed *got)
{
    buf_put_u8(story, (uint8_t)r);
    buf_put_u64(story, got->used);
    buf_put_u32(story, got->n_args);
    for (uint32_t i = 0; r == RESP_COMMAND && i < got->n_args; i++)
        buf_put_blob(story, got->args[i]);
    if (r == RESP_PROTOCOL_ERROR) buf_put_blob(story, bytes_of_str(got->error));
}

/* Parses `in`, in random pieces unless `cuts` is NULL, and records the results in
 * `story`. Each call of the parser gets a new allocation of the exact size, so that the
 * sanitizer detects a read past the end. */
static void feed(struct bytes in, struct prng *cuts, struct buf *story)
{
    static const struct resp_limits limits = {
        .bulk_max = 1 << 20, .args_max = 64, .inline_max = 100};
    struct resp_parser p;
    size_t from = 0, to = 0;
    enum resp_result r = RESP_INCOMPLETE;

    resp_parser_init(&p, story->mem);
    while (to < in.len && r != RESP_PROTOCOL_ERROR) {
        to = cuts == NULL ? in.len : (size_t)prng_range(cuts, to + 1, in.len);
        do {
            const size_t len = to - from;
            uint8_t *run = malloc(len > 0 ? len : 1);
            check(run != NULL);
            memcpy(run, in.at + from, len);

            struct resp_parsed got;
            r = resp_parse(&p, &limits, (struct bytes){run, len}, &got);
            check(got.used <= len);
            check(r != RESP_INCOMPLETE || got.min_input_len > len);
            if (r != RESP_INCOMPLETE) tell(story, r, &got);
            from += got.used;
            free(run);
        } while (r == RESP_COMMAND || r == RESP_EMPTY);
    }
    resp_parser_free(&p);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 2) return 0;

    struct mem mem = mem_for_test();
    struct buf whole = buf_new(&mem), cut = buf_new(&mem);
    struct prng cuts = prng_seed(data[0]);
    const struct bytes in = {data + 1, size - 1};

    feed(in, NULL, &whole);
    feed(in, &cuts, &cut);
    check(bytes_equal(buf_bytes(&whole), buf_bytes(&cut)));

    buf_free(&whole);
    buf_free(&cut);
    check(mem.used == 0);
    return 0;
}
