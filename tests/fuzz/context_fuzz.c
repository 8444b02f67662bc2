/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the parser of VSET's causal context. The input is parsed unchanged, and also as
 * the body of a context with a valid checksum. An accepted context must encode to the
 * same bytes, and must be refused for any other key. */
#include <stdint.h>

#include "base/hash.h"
#include "base/hex.h"
#include "mem_test_alloc.h"
#include "shard/multi/site.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_context_text(const struct shard *s, struct bytes text)
{
    struct buf again = buf_new(s->config.mem);
    struct site_context context;

    if (site_context_parse(s, BYTES_OF("key"), text, &context) && text.len > 0) {
        check(context.n <= SITE_CONTEXT_MAX);
        site_context_format(s, BYTES_OF("key"), &context, &again);
        check(bytes_equal(buf_bytes(&again), text));
        check(!site_context_parse(s, BYTES_OF("yek"), text, &context));
    }
    buf_free(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    const struct shard s = {.config = {.mem = &mem, .group = {7}}};
    struct buf body = buf_new(&mem), text = buf_new(&mem);

    check_context_text(&s, (struct bytes){data, size});
    buf_put(&body, data, size);
    buf_put_u64(&body, hash64_seed(buf_bytes(&body), hash64_seed(BYTES_OF("key"), 7)));
    hex_encode(&text, buf_bytes(&body));
    check_context_text(&s, buf_bytes(&text));
    buf_free(&text);
    buf_free(&body);
    check(mem.used == 0);
    return 0;
}
