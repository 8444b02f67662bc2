/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the JSON parser and writer. The written form of a valid text must parse to an equal value,
 * and must not change when it is written again. */
#include "data/json/compare.h"
#include "data/json/text/value.h"
#include "data/json/text/writer.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(struct json_value *value, struct mem *mem)
{
    struct buf indented = buf_new(mem), first = buf_new(mem), second = buf_new(mem);
    struct json_writer writer = {.out = &indented,
                                 .format = {BYTES_OF("\t"), BYTES_OF("\n"), BYTES_OF(" ")}};
    struct json_comparison comparison = {JSON_SAME_KIND, mem, 0};
    struct json_value copy;
    struct json_error error;

    json_write_node(&writer, &value->source, &value->root);
    check(json_parse(&copy, buf_bytes(&indented), mem, &error));
    check(json_equal(&comparison, &value->source, &value->root, &copy.source, &copy.root));
    json_put_node(&first, &value->source, &value->root);
    json_put_node(&second, &copy.source, &copy.root);
    check(bytes_equal(buf_bytes(&first), buf_bytes(&second)));
    json_value_free(&copy);
    buf_free(&indented);
    buf_free(&first);
    buf_free(&second);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct json_value value;
    struct json_error error;

    if (json_parse(&value, (struct bytes){data, size}, &mem, &error)) {
        check_round_trip(&value, &mem);
        json_value_free(&value);
    }
    check(mem.used == 0);
    return 0;
}
