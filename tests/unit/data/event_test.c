/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the table of keyspace notification events, and the printing and parsing of the
 * notification flags (data/event.h). */
#include "data/event.h"

#include "unit.h"

static void every_write_command_has_event_row(void **state)
{
    static const bool has_row[COMMAND_END] = {
#define EVENT(id, ...) [COMMAND_##id] = true,
#include "data/event.def"
#undef EVENT
        [COMMAND_XACK] = true, /* Redis sends no notification for XACK. */
        /* An event names a command, which a mirror does not know. */
        [COMMAND_MIRROR_APPLY] = true,
        [COMMAND_MIRROR_WRITE] = true,
        [COMMAND_MIRROR_STORE] = true,
        [COMMAND_MIRROR_FENCE] = true,
    };

    (void)state;
    for (enum command_id id = 1; id < COMMAND_END; id++) {
        const struct command *c = command_by_id(id);
        const bool writes = (c->flags & (CF_WRITE | CF_SHARD | CF_LOCK)) == (CF_WRITE | CF_SHARD);
        if (writes && !command_is_script(c) && !has_row[id]) fail_msg("%s", c->name);
    }
}

static void event_flags_round_trip(void **state)
{
    (void)state;
    for (uint64_t flags = 0; flags < 2 * (uint64_t)EVENT_MISS; flags++) {
        char text[sizeof EVENT_LETTERS];
        uint64_t again = 0;
        event_flags_format(flags, text);
        assert_true(event_flags_parse(bytes_of_str(text), &again));
        assert_int_equal(again, flags);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_write_command_has_event_row),
        cmocka_unit_test(event_flags_round_trip),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
