/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes merge functions (CONFLICT merge). The input is a Lua program that merges two
 * values. The program must terminate and must give the same result in two sandboxes,
 * although they have different memory addresses and one of them has run the program
 * before. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "script/merge.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run_merge(struct merge_function *m, struct buf *output)
{
    const struct bytes values[] = {BYTES_OF("b=2,a=1"), BYTES_OF("10")};
    struct buf error = buf_new(output->mem);

    output->len = 0;
    if (!merge_function_run(m, BYTES_OF("key"), values, 2, output, &error)) {
        check(output->len == 0 && error.len > 0);
        buf_put(output, error.at, error.len);
    }
    buf_free(&error);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf output_a = buf_new(&mem), output_b = buf_new(&mem);
    struct merge_function *a = merge_function_new(&mem, (struct bytes){data, size}, false,
                                                  &output_a);
    struct merge_function *b = merge_function_new(&mem, (struct bytes){data, size}, false,
                                                  &output_b);

    check(bytes_equal(buf_bytes(&output_a), buf_bytes(&output_b)));
    check((a == NULL) == (output_a.len > 0));
    if (a != NULL) {
        run_merge(a, &output_a);
        run_merge(a, &output_a);
        run_merge(b, &output_b);
        check(bytes_equal(buf_bytes(&output_a), buf_bytes(&output_b)));
    }
    merge_function_free(a);
    merge_function_free(b);
    buf_free(&output_a);
    buf_free(&output_b);
    check(mem.used == 0);
    return 0;
}
