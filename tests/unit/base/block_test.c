/* SPDX-License-Identifier: Apache-2.0 */
/* Tests reference-counted memory blocks (base/block.h). */
#include "unit.h"

#include "base/block.h"
#include "mem_test_alloc.h"

static struct block *block_of(struct mem *mem, const char *text)
{
    struct buf bytes = buf_new(mem);

    buf_put(&bytes, text, strlen(text));
    struct block *b = block_from_buf(&bytes);
    assert_null(bytes.at);
    return b;
}

static void last_unref_frees_block(void **state)
{
    struct mem mem = mem_for_test();
    struct block *b = block_of(&mem, "value");

    (void)state;
    assert_ptr_equal(block_ref(b), b);
    block_unref(b);
    assert_true(bytes_equal(buf_bytes(&b->bytes), BYTES_OF("value")));
    block_unref(b);
    assert_int_equal(mem.used, 0);
    assert_null(block_ref(NULL));
    block_unref(NULL);
}

static void only_unshared_block_converts_to_buf(void **state)
{
    struct mem mem = mem_for_test();
    struct block *b = block_of(&mem, "value");
    struct buf bytes = buf_new(&mem);

    (void)state;
    block_ref(b);
    assert_false(block_try_into_buf(b, &bytes));
    block_unref(b);
    assert_true(block_try_into_buf(b, &bytes));
    assert_true(bytes_equal(buf_bytes(&bytes), BYTES_OF("value")));
    buf_free(&bytes);
    assert_int_equal(mem.used, 0);
}

static void shrink_to_fit_frees_unused_capacity(void **state)
{
    struct mem mem = mem_for_test();
    struct block *b = block_of(&mem, "value");

    (void)state;
    block_shrink_to_fit(b);
    assert_int_equal(b->bytes.cap, 5);
    assert_int_equal(mem.used, sizeof *b + 5);
    block_unref(b);
    assert_int_equal(mem.used, 0);
}

/* A block may still be filling up while its first bytes are being sent. */
static void external_section_counts_only_present_bytes(void **state)
{
    struct mem mem = mem_for_test();
    struct block *b = block_of(&mem, "abcdef");
    struct external_section section = {.block = b, .block_offset = 2, .len = 6};

    (void)state;
    assert_int_equal(external_section_present_bytes(&section), 4);
    buf_put(&b->bytes, "ghij", 4);
    assert_int_equal(external_section_present_bytes(&section), 6);
    external_section_release(&section);
    assert_null(section.block);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(last_unref_frees_block),
        cmocka_unit_test(only_unshared_block_converts_to_buf),
        cmocka_unit_test(shrink_to_fit_frees_unused_capacity),
        cmocka_unit_test(external_section_counts_only_present_bytes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
