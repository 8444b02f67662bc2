/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes merge functions (CONFLICT merge). The input is a Lua program that merges two
 * values. The program must terminate and must give the same result in two sandboxes,
 * although they have different memory addresses and one of them has run the program
 * before. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "script/merge.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run(struct merge_function *m, struct buf *said)
{
    const struct bytes values[] = {BYTES_OF("b=2,a=1"), BYTES_OF("10")};
    struct buf why = buf_new(said->mem);

    said->len = 0;
    if (!merge_function_run(m, BYTES_OF("key"), values, 2, said, &why)) {
        check(said->len == 0 && why.len > 0);
        buf_put(said, why.at, why.len);
    }
    buf_free(&why);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf here = buf_new(&mem), there = buf_new(&mem);
    struct merge_function *a = merge_function_new(&mem, (struct bytes){data, size}, &here);
    struct merge_function *b = merge_function_new(&mem, (struct bytes){data, size}, &there);

    check(bytes_equal(buf_bytes(&here), buf_bytes(&there)));
    check((a == NULL) == (here.len > 0));
    if (a != NULL) {
        run(a, &here);
        run(a, &here);
        run(b, &there);
        check(bytes_equal(buf_bytes(&here), buf_bytes(&there)));
    }
    merge_function_free(a);
    merge_function_free(b);
    buf_free(&here);
    buf_free(&there);
    check(mem.used == 0);
    return 0;
}
