/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which errors of sennit, Redis and Valkey the tools retry (libclient/retry.h). */
#include "libclient/retry.h"

#include <netdb.h>
#include <stdio.h>

#include "data/error_code.h"
#include "unit.h"

static void expect_class(enum error_class class, const char *const *texts)
{
    for (; *texts != NULL; texts++)
        if (classify_error(bytes_of_str(*texts)) != class) fail_msg("wrong class: %s", *texts);
}
#define EXPECT_CLASS(class, ...) expect_class(class, (const char *const[]){__VA_ARGS__, NULL})
#define TEXT(name) error_by_code(ERROR_##name)->text

static void errors_of_redis_are_classified(void **state)
{
    (void)state;
    EXPECT_CLASS(ERROR_CLASS_TEMPORARY, "LOADING Redis is loading the dataset in memory",
                 "BUSY Redis is busy running a script.", "NOMASTERLINK Can't SYNC",
                 "MASTERDOWN Link with MASTER is down", "CLUSTERDOWN The cluster is down",
                 "TRYAGAIN Multiple keys request during rehashing of slot",
                 "NOREPLICAS Not enough good replicas to write.",
                 "ERR max number of clients reached",
                 "ERR max number of clients + cluster connections reached",
                 "ERR BGSAVE failed, replication can't continue");
    EXPECT_CLASS(ERROR_CLASS_NO_SPACE, "MISCONF Errors writing to the AOF file");
    EXPECT_CLASS(ERROR_CLASS_PERMANENT, "ERR unknown command 'PSYNC'", "NOPERM no permissions",
                 "NOAUTH Authentication required.", "WRONGPASS invalid username-password pair",
                 "DENIED Redis is running in protected mode", "BUSYKEY Target key name",
                 "BUSYGROUP Consumer Group name", "MOVED 1 127.0.0.1:7000", "LOADING", "");
}

static void errors_of_sennit_are_classified(void **state)
{
    (void)state;
    EXPECT_CLASS(ERROR_CLASS_TEMPORARY, TEXT(NOLEADER), TEXT(NOQUORUM), TEXT(UNCERTAIN),
                 TEXT(CLOSED), TEXT(CLAIMED), TEXT(RESHARDING), TEXT(TXNABORT), TEXT(STALE));
    EXPECT_CLASS(ERROR_CLASS_NO_SPACE, TEXT(OOM), TEXT(FULL_MEMORY), TEXT(FULL_DISK),
                 TEXT(FULL_REPLICAS), TEXT(FULL_FILES));
    EXPECT_CLASS(ERROR_CLASS_PERMANENT, TEXT(DB_FULL), TEXT(MIRROR), TEXT(CLOCKSKEW));
    for (enum error_code code = ERROR_NONE + 1; code < ERROR_END; code++)
        if (error_by_code(code)->retry == ERROR_not_retryable ||
            error_by_code(code)->retry == ERROR_over_limit)
            EXPECT_CLASS(ERROR_CLASS_PERMANENT, error_by_code(code)->text);
}

static void only_temporary_connection_errors_are_retried(void **state)
{
    char text[256];

    (void)state;
    snprintf(text, sizeof text, "cannot reach redis:6379: %s", gai_strerror(EAI_AGAIN));
    assert_true(is_transient_connect_error(text));
    snprintf(text, sizeof text, "cannot reach redis:6379: %s", gai_strerror(EAI_NONAME));
    assert_false(is_transient_connect_error(text));
    assert_true(is_transient_connect_error("AUTH: ERR max number of clients reached"));
    assert_false(is_transient_connect_error("AUTH: ERR unknown command 'AUTH'"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(errors_of_redis_are_classified),
        cmocka_unit_test(errors_of_sennit_are_classified),
        cmocka_unit_test(only_temporary_connection_errors_are_retried),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
