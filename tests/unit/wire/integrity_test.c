/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of the INTEGRITY message. */
#include "wire/integrity.h"

#include "unit.h"

#define COMPARE "\3\7\0\0\0\0\0\0\0"

static void message_decodes_only_with_exact_length(void **state)
{
    const struct bytes complete = BYTES_OF(COMPARE "\5\1\11");
    struct integrity_message m;

    (void)state;
    assert_true(integrity_decode(complete, &m));
    assert_true(m.kind == INTEGRITY_COMPARE && m.id == 7 && m.compare.index == 5 &&
                m.compare.outcome == OUTCOME_MAJORITY && m.compare.hash == 9);
    for (size_t len = 0; len < complete.len; len++)
        assert_false(integrity_decode((struct bytes){complete.at, len}, &m));
    assert_false(integrity_decode(BYTES_OF(COMPARE "\5\1\11\0"), &m));
}

static void invalid_fields_are_rejected(void **state)
{
    struct integrity_message m;

    (void)state;
    assert_false(integrity_decode(BYTES_OF(COMPARE "\0\1\11"), &m));
    assert_false(integrity_decode(BYTES_OF(COMPARE "\5\4\11"), &m));
    assert_false(integrity_decode(BYTES_OF("\1\0\0\0\0\0\0\0\0\7\0\0\0"), &m));
    assert_false(integrity_decode(BYTES_OF("\5\0\0\0\0\0\0\0\0\0"), &m));
    assert_true(integrity_decode(BYTES_OF("\6\0\0\0\0\0\0\0\0\5\2\2\1\1c"), &m));
    assert_false(integrity_decode(BYTES_OF("\6\0\0\0\0\0\0\0\0\5\2\2\2\1c"), &m));
    assert_false(integrity_decode(BYTES_OF("\6\0\0\0\0\0\0\0\0\5\2\2\1\2c"), &m));
    assert_false(integrity_decode(BYTES_OF("\11\0\0\0\0\0\0\0\0"), &m));
    assert_true(integrity_decode(BYTES_OF("\7\0\0\0\0\0\0\0\0\5\2"), &m));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(message_decodes_only_with_exact_length),
        cmocka_unit_test(invalid_fields_are_rejected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
