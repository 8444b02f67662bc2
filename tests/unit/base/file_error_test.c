/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the descriptions of file errors, and which errors count as transient
 * (base/file_error.h). */
#include "base/file_error.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>

#include "unit.h"

enum { ERRNO_MAX = 200 };

/* The description and the remedy must fit into a sentence such as "wal-00000001 could not
 * be written: %s; %s", and must contain no digits. */
static void every_errno_has_plain_text_and_remedy(void **state)
{
    (void)state;
    for (int error = 0; error <= ERRNO_MAX; error++) {
        const char *const texts[] = {file_error_text(error), file_error_remedy(error)};
        for (size_t i = 0; i < 2; i++) {
            assert_true(strlen(texts[i]) >= 4);
            assert_true(islower((unsigned char)texts[i][0]));
            assert_true(texts[i][strlen(texts[i]) - 1] != '.');
            assert_null(strpbrk(texts[i], "0123456789%"));
        }
    }
}

static void space_errors_are_transient_and_io_errors_are_not(void **state)
{
    (void)state;
    assert_false(file_error_is_transient(0));
    assert_true(file_error_is_transient(ENOSPC));
    assert_true(file_error_is_transient(EDQUOT));
    assert_true(file_error_is_transient(EFBIG));
    assert_false(file_error_is_transient(EIO));
    assert_false(file_error_is_transient(EROFS));
    assert_string_equal(file_error_text(ENOSPC), "no space is left on the disk");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_errno_has_plain_text_and_remedy),
        cmocka_unit_test(space_errors_are_transient_and_io_errors_are_not),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
