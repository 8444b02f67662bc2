/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the parser of backup manifests. An accepted manifest must print to the same
 * text. The input is parsed unchanged, and again with a valid checksum in the last
 * line. */
#include <stdint.h>

#include "base/hash.h"
#include "libclient/manifest.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_manifest(struct mem *mem, struct bytes text)
{
    struct manifest m;

    if (manifest_parse(mem, text, &m) == MANIFEST_OK) {
        struct buf again = buf_new(mem);
        manifest_encode(&m, &again);
        check(bytes_equal(buf_bytes(&again), text));
        buf_free(&again);
    }
    manifest_free(&m);
    check(mem->used == 0 || text.len == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test(), text_mem = mem_for_test();
    struct buf text = buf_new(&text_mem);

    check_manifest(&mem, (struct bytes){data, size});
    buf_put(&text, data, size);
    buf_putf(&text, "end xxh3 %016llx\n", (unsigned long long)hash64((struct bytes){data, size}));
    check_manifest(&mem, buf_bytes(&text));
    buf_free(&text);
    check(text_mem.used == 0);
    return 0;
}
