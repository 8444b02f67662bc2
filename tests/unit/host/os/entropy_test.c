/* SPDX-License-Identifier: Apache-2.0 */
/* Tests entropy_boot_id_from_file(), which derives a number that identifies the current boot of the
 * machine from the kernel's boot_id file. */
#include "host/os/entropy.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "unit.h"

static uint64_t boot_of(const char *text)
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

static void each_boot_has_its_number(void **state)
{
    const uint64_t one = boot_of("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c1\n");

    (void)state;
    assert_int_not_equal(one, 0);
    assert_int_equal(one, boot_of("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c1"));
    assert_int_not_equal(one, boot_of("2ddbc2fa-5ce4-4a25-8b6e-0f2f8a2fa0c2\n"));
}

/* The boot is unknown (0) if /proc is missing, a container has masked the file, or a
 * sandbox supplies a dummy id. */
static void what_tells_nothing_is_no_boot(void **state)
{
    static const char *const texts[] = {"", "\n", "not available\n",
                                        "00000000-0000-0000-0000-000000000000\n"};
    (void)state;
    assert_int_equal(entropy_boot_id_from_file("/nonexistent/boot_id"), 0);
    assert_int_equal(entropy_boot_id_from_file("/tmp"), 0);
    assert_int_equal(entropy_boot_id_from_file("/dev/null"), 0);
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++)
        assert_int_equal(boot_of(texts[i]), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_boot_has_its_number),
        cmocka_unit_test(what_tells_nothing_is_no_boot),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
