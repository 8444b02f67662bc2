/* SPDX-License-Identifier: Apache-2.0 */
/* Tests admin/presentation.c, which infers from a connection's commands whether the
 * client expects a standalone Redis server, a Redis Cluster or a Sentinel, and replies
 * accordingly. tests/system/test_present.py tests real client libraries. */
#include "server/lifecycle.h"
#include "unit.h"

struct presentation_case {
    enum server_present present;
    const char *commands[4];
    /* One character per command: 'x' if the command must be refused, or else '.'. */
    const char *refused;
    const char *redis_mode; /* Expected redis_mode in INFO after the commands. */
    bool cluster_enabled;   /* Expected cluster_enabled in INFO. */
};

static const struct presentation_case cases[] = {
    {PRESENT_AUTO, {"GET a"}, ".", "standalone", true},
    {PRESENT_AUTO, {"INFO", "CLUSTER SLOTS"}, "..", "cluster", true},
    {PRESENT_AUTO, {"SENTINEL MASTERS", "INFO", "CLUSTER NODES"}, "...", "cluster", true},
    {PRESENT_AUTO, {"GET a", "SENTINEL MASTERS"}, "..", "standalone", true},
    {PRESENT_AUTO,
     {"INFO", "SENTINEL MASTERS", "CLUSTER INFO", "SENTINEL MYID"},
     ".xxx",
     "standalone",
     false},
    {PRESENT_AUTO, {"CONFIG GET", "SENTINEL MASTERS", "CLUSTER NODES"}, ".xx", "standalone", false},
    {PRESENT_AUTO, {"INFO", "SENTINEL MYID", "CLUSTER INFO"}, "...", "cluster", true},
    {PRESENT_AUTO, {"INFO", "CLUSTER INFO", "SENTINEL MASTERS"}, "...", "cluster", true},
    {PRESENT_SINGLE, {"CLUSTER SLOTS", "SENTINEL MASTERS"}, "xx", "standalone", false},
    {PRESENT_CLUSTER, {"CLUSTER SLOTS", "SENTINEL MASTERS"}, ".x", "cluster", true},
    {PRESENT_CLUSTER, {"INFO", "SENTINEL MASTERS", "CLUSTER INFO"}, ".x.", "cluster", true},
    {PRESENT_SENTINEL, {"SENTINEL MASTERS", "CLUSTER SLOTS"}, ".x", "standalone", false},
    {PRESENT_SENTINEL, {"SENTINEL MASTERS", "INFO"}, "..", "sentinel", false},
    {PRESENT_SENTINEL, {"INFO", "SENTINEL MASTERS"}, ".x", "standalone", false},
};

/* Looks up a command by name. `text` is one word, or a command and a subcommand such as
 * "SENTINEL MASTERS", without further arguments. */
static const struct command *command_of(const char *text)
{
    const struct command *container;
    struct bytes words[2] = {bytes_of_str(text), {NULL, 0}};
    const char *space = strchr(text, ' ');

    if (space != NULL) {
        words[0].len = (size_t)(space - text);
        words[1] = bytes_of_str(space + 1);
    }
    const struct command *command = command_find(words, space == NULL ? 1 : 2, &container);
    assert_non_null(command);
    return command;
}

static void presented_role_follows_client_commands(void **state)
{
    static struct server s; /* A server without keyspaces. */

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const struct presentation_case *t = &cases[i];
        struct client_ctx c = {0};
        s.config.present = t->present;
        for (size_t j = 0; t->refused[j] != 0; j++) {
            const char *why = presentation_check_command(&s, &c, command_of(t->commands[j]));
            if ((why != NULL) != (t->refused[j] == 'x'))
                fail_msg("talk %zu, %s: %s", i, t->commands[j], why == NULL ? "ok" : why);
        }
        const struct presented_role p = presentation_role_for_client(&s, &c);
        assert_string_equal(p.redis_mode, t->redis_mode);
        assert_int_equal(p.cluster_enabled, t->cluster_enabled);
    }
}

static void own_tools_may_use_cluster_under_every_setting(void **state)
{
    static struct server s;
    struct client_ctx c = {.lib_name = "sennit"};

    (void)state;
    for (int p = PRESENT_AUTO; p <= PRESENT_SENTINEL; p++) {
        s.config.present = (enum server_present)p;
        assert_null(presentation_check_command(&s, &c, command_of("CLUSTER NODES")));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(presented_role_follows_client_commands),
        cmocka_unit_test(own_tools_may_use_cluster_under_every_setting),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
