/* SPDX-License-Identifier: Apache-2.0 */
/* Tests entropy_boot_id_from_file(), which derives a number that identifies the current boot of the
 * machine from the kernel's boot_id file. */
#include "host/os/entropy.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "unit.h"

static uint64_t boot_id_of_text(const char *text)
{
    char path[] = "/tmp/sennit-boot-XXXXXX";
    const int fd = mkstemp(path);

    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, strlen(text)), strlen(text));
    close(fd);
    const uint64_t boot = entropy_boot_id_from_file(path);
    unlink(path);
    return boot;
}

static void boot_number_is_stable_and_differs_between_boots(void **state)
{
    const uint64_t first = boot_id_of_text("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c1\n");

    (void)state;
    assert_int_not_equal(first, 0);
    assert_int_equal(first, boot_id_of_text("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c1"));
    assert_int_not_equal(first, boot_id_of_text("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c2\n"));
}

/* The boot is unknown (0) if /proc is missing, a container has masked the file, or a
 * sandbox supplies a dummy id. */
static void missing_or_dummy_boot_id_is_zero(void **state)
{
    static const char *const texts[] = {"", "\n", "not available\n",
                                        "00000000-0000-0000-0000-000000000000\n"};
    (void)state;
    assert_int_equal(entropy_boot_id_from_file("/nonexistent/boot_id"), 0);
    assert_int_equal(entropy_boot_id_from_file("/tmp"), 0);
    assert_int_equal(entropy_boot_id_from_file("/dev/null"), 0);
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++)
        assert_int_equal(boot_id_of_text(texts[i]), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(boot_number_is_stable_and_differs_between_boots),
        cmocka_unit_test(missing_or_dummy_boot_id_is_zero),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
