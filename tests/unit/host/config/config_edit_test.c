/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the edits that CONFIG REWRITE makes to the text of a config file
 * (host/config/config_edit.h). */
#include "host/config/config_edit.h"

#include <string.h>

#include "host/config/config_parse.h"
#include "mem_test_alloc.h"
#include "unit.h"

/* Checks the edit of the file `current_text`, for a server that read `startup_text`. */
static void assert_edit(const char *startup_text, const char *current_text, enum setting_id id,
                        const char *value, const char *expected)
{
    static struct config c;
    static struct config_problems problems;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);

    config_init_defaults(&c);
    config_parse_text(&c, bytes_of_str(startup_text), &problems);
    const bool replaced = config_edit_setting(
        bytes_of_str(current_text), &(struct config_change){id, value, c.file_hashes[id]}, &out);
    buf_put_u8(&out, 0);
    assert_string_equal((const char *)out.at, expected);
    assert_int_equal(replaced, strstr(expected, "replaced by") != NULL);
    buf_free(&out);
}

static void rewrite_changes_only_the_value(void **state)
{
    static const char *const cases[][2] = {
        {"", "memory = 2gb\n"},
        {"zone = a", "zone = a\nmemory = 2gb\n"},
        {"zone = a\r\n", "zone = a\r\nmemory = 2gb\r\n"},
        {"zone = a\r", "zone = a\rmemory = 2gb\r"},
        {"memory = 1gb", "memory = 2gb"},
        {"\tMaxMemory='1gb'   # why\r\nzone = a", "\tMaxMemory=2gb   # why\r\nzone = a"},
        {"memory = 3gb\nmemory = 1gb\n", "memory = 3gb\nmemory = 2gb\n"},
        {"memory = \"2gb\"\n", "memory = \"2gb\"\n"},
        {"#memory =\n\n#zone =\n", "#memory =\nmemory = 2gb\n\n#zone =\n"},
        {"memory = 1gb\n# memory = 5gb\n", "memory = 2gb\n# memory = 5gb\n"},
        {"# memory is scarce\n", "# memory is scarce\nmemory = 2gb\n"},
        {"no such = line\n", "no such = line\nmemory = 2gb\n"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        assert_edit(cases[i][0], cases[i][0], SETTING_MEMORY, "2gb", cases[i][1]);
}

static void empty_values_are_read_and_written(void **state)
{
    const char *empty = "notify-keyspace-events =# none\n";
    const char *full = "notify-keyspace-events = AKE # all\n";

    (void)state;
    assert_edit(empty, empty, SETTING_NOTIFY, "AKE", "notify-keyspace-events = AKE # none\n");
    assert_edit(full, full, SETTING_NOTIFY, "", "notify-keyspace-events = \"\" # all\n");
}

static void manual_edit_of_same_setting_becomes_comment(void **state)
{
    (void)state;
    assert_edit("memory = 1gb\n", "memory = 5gb # new\nzone = a\n", SETTING_MEMORY, "2gb",
                "# replaced by CONFIG REWRITE: memory = 5gb # new\nmemory = 2gb\n"
                "zone = a\n");
    assert_edit("", "memory = '5 # gb", SETTING_MEMORY, "2gb",
                "# replaced by CONFIG REWRITE: memory = '5 # gb\nmemory = 2gb");
    assert_edit("memory = 1gb\n", "memory = 1gb # new\n", SETTING_MEMORY, "2gb",
                "memory = 2gb # new\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(rewrite_changes_only_the_value),
        cmocka_unit_test(empty_values_are_read_and_written),
        cmocka_unit_test(manual_edit_of_same_setting_becomes_comment),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
