/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the requests to Sentinels. See sentinel.h. */
#include "migrate/source/sentinel.h"

#include <stdio.h>

#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "migrate/source/locator.h"

enum {
    /* Sentinel reads its master's role every 10 seconds. */
    ROLE_CHANGE_TIMEOUT_MS = 30000,
    ROLE_POLL_MS = 100,
};

/* One Sentinel's knowledge of the master. */
struct sentinel_view {
    struct endpoint master;
    uint64_t epoch, quorum;
    bool is_failing_over;
    bool is_master_up; /* The master replies, and has last reported the role of a master. */
};

/* ---- one Sentinel ---- */

static bool connect_sentinel(struct import_source *s, const struct import_options *options,
                             const struct endpoint *address)
{
    const struct cli_target target = {*address, options->sentinel_credentials, NULL};

    return source_open_kind(s, &target, SOURCE_SENTINEL);
}

static bool parse_endpoint(struct bytes host, struct bytes port, struct endpoint *out)
{
    char text[CONFIG_ENDPOINT_TEXT_MAX + 32];

    snprintf(text, sizeof text, text_contains(host, ":") ? "[%.*s]:%llu" : "%.*s:%llu",
             BYTES_ARGS(host), (unsigned long long)parse_number_or_zero(port));
    return endpoint_parse(bytes_of_str(text), out);
}

/* Reads the address last, so that the address is at least as new as the epoch. During a failover,
 * SENTINEL MASTER already has the new epoch, but still the old address. */
static bool read_view(struct import_source *s, const char *name, struct sentinel_view *out)
{
    const struct resp_value *reply = SOURCE_CALL(s, "SENTINEL", "MASTER", name);

    if (reply == NULL && strstr(s->error, "No such master") != NULL)
        return source_set_error(
            s, "no master has the name given to --from-sentinel: ", bytes_of_str(name));
    if (reply == NULL && strstr(s->error, "unknown command") != NULL)
        return source_fail(s,
                           "this is not a Sentinel; with --from-sentinel, --from lists Sentinels");
    if (reply == NULL) return false;
    const struct bytes flags = row_get_text(reply, "flags");
    *out = (struct sentinel_view){
        .epoch = parse_number_or_zero(row_get_text(reply, "config-epoch")),
        .quorum = parse_number_or_zero(row_get_text(reply, "quorum")),
        .is_failing_over = text_contains(flags, "failover_in_progress"),
        .is_master_up = !text_contains(flags, "s_down") &&
                        row_text_equals(reply, "role-reported", "master")};

    reply = SOURCE_CALL(s, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name);
    if (reply == NULL) return false;
    return (reply->kind == VALUE_ARRAY && reply->n == 2 &&
            parse_endpoint(value_text(value_array_at(reply, 0)),
                           value_text(value_array_at(reply, 1)), &out->master)) ||
           source_fail(s, "the reply has no valid address of the master");
}

bool sentinel_find_master(struct import_source *s, const struct import_options *options,
                          struct endpoint *master)
{
    struct sentinel_view newest = {0}, view = {0};
    bool is_found = false, all_deny = true;

    for (uint32_t i = 0; i < options->source_addresses.n; i++) {
        const bool has_view = connect_sentinel(s, options, &options->source_addresses.at[i]) &&
                              read_view(s, options->sentinel_master, &view);
        source_close(s);
        all_deny &= s->is_denied;
        if (has_view && (!is_found || view.epoch > newest.epoch)) newest = view;
        is_found |= has_view;
    }
    s->is_denied = all_deny;
    *master = newest.master;
    return is_found;
}

/* ---- all Sentinels ---- */

static bool add_known_sentinels(struct import_source *s, const char *name, struct address_list *all)
{
    const struct resp_value *reply = SOURCE_CALL(s, "SENTINEL", "SENTINELS", name);

    if (reply == NULL) return false;
    FOR_ELEMENTS (row, reply) {
        struct endpoint address;
        if (!parse_endpoint(row_get_text(row, "ip"), row_get_text(row, "port"), &address) ||
            !source_add_address(all, &address))
            return source_fail(s, "the reply to SENTINEL SENTINELS is malformed, or has "
                                  "more than 256 Sentinels");
    }
    return true;
}

/* A callback of visit_sentinels(). Returns false after setting the error of *s. */
typedef bool sentinel_visitor(struct import_source *s, const char *name, const void *context);

/* Calls `visit` for each Sentinel of --from, and for each Sentinel that one of those knows.
 * Continues after a failure. Prints the errors, and returns whether there were none. */
static bool visit_sentinels(const struct import_options *options, sentinel_visitor *visit,
                            const void *context)
{
    const char *name = options->sentinel_master;
    struct address_list all = options->source_addresses;
    bool ok = true;

    for (uint32_t i = 0; i < all.n; i++) {
        struct import_source s;
        if (!connect_sentinel(&s, options, &all.at[i]) || !add_known_sentinels(&s, name, &all) ||
            !visit(&s, name, context))
            ok = source_print_error(&s);
        source_close(&s);
    }
    return ok;
}

static bool set_quorum(struct import_source *s, const char *name, uint64_t quorum)
{
    char number[24];

    snprintf(number, sizeof number, "%llu", (unsigned long long)quorum);
    return SOURCE_CALL(s, "SENTINEL", "SET", name, "quorum", number) != NULL;
}

static bool raise_quorum(struct import_source *s, const char *name, const void *unused)
{
    struct sentinel_view view = {0};

    (void)unused;
    return read_view(s, name, &view) &&
           (view.quorum > SENTINEL_QUORUM_SUSPENDED ||
            set_quorum(s, name, view.quorum + SENTINEL_QUORUM_SUSPENDED));
}

static bool check_no_failover(struct import_source *s, const char *name, const void *master)
{
    struct sentinel_view view = {0};

    return read_view(s, name, &view) &&
           ((!view.is_failing_over && source_same_address(&view.master, master)) ||
            source_fail(s, "a failover is in progress, or the Sentinels report "
                           "different masters; run --switch again later"));
}

static bool restore_quorum(struct import_source *s, const char *name, const void *unused)
{
    const struct retry retry = retry_begin(ROLE_CHANGE_TIMEOUT_MS, ROLE_POLL_MS);
    struct sentinel_view view = {0};

    (void)unused;
    do {
        if (!read_view(s, name, &view)) return false;
        if (view.quorum <= SENTINEL_QUORUM_SUSPENDED) return true;
        if (view.is_master_up) return set_quorum(s, name, view.quorum - SENTINEL_QUORUM_SUSPENDED);
    } while (retry_wait(&retry));
    return source_fail(s, "the Sentinel still reports its master as down");
}

/* ---- the switch and the rollback ---- */

/* The second check finds a failover that has begun before the last quorum was raised. */
static bool suspend_failovers(const struct import_options *options, const struct endpoint *master)
{
    return visit_sentinels(options, raise_quorum, NULL) &&
           visit_sentinels(options, check_no_failover, master);
}

/* Resumes failovers, unless the master is or may be read-only. Returns whether they are resumed. */
static bool resume_failovers(const struct import_options *options, const struct cli_target *master)
{
    struct import_source s;
    struct source_info info;
    const bool is_master = source_open(&s, master) && source_read_info(&s, &info) &&
                           !info.is_replica;

    source_close(&s);
    if (is_master && visit_sentinels(options, restore_quorum, NULL)) return true;
    return print_failure(
        "Sentinel's failovers may still be suspended; --rollback resumes them; if the "
        "master is lost and sennit is read-only, subtract %d from each Sentinel's quorum "
        "with SENTINEL SET",
        SENTINEL_QUORUM_SUSPENDED);
}

static int run_switch(const struct import_options *options, const struct cli_target *master,
                      int (*action)(const struct import_options *options))
{
    /* This check changes nothing if a Sentinel is unreachable. */
    if (!visit_sentinels(options, check_no_failover, &master->server))
        return print_problem(
            "nothing was switched, because the switch must suspend the failovers of "
            "every Sentinel; if a Sentinel no longer exists, omit it from --from "
            "and run SENTINEL RESET on the others");
    const bool is_suspended = suspend_failovers(options, &master->server);
    if (!is_suspended) print_problem("nothing was switched");
    if (!is_suspended || action(options) != 0) {
        resume_failovers(options, master);
        return 1;
    }
    /* Suspend again, because an earlier switch that this switch has stopped resumes failovers. */
    if (!suspend_failovers(options, &master->server))
        return print_problem("the switch is complete, but a Sentinel may promote a replica; run "
                             "--switch again, or stop the Sentinels");
    if (!options->json) puts("Sentinel's failovers are suspended. Stop the Sentinels with Redis.");
    return 0;
}

int sentinel_run_switch(const struct import_options *options,
                        int (*action)(const struct import_options *options))
{
    struct import_source s;
    const bool is_reachable = source_connect(&s, options) || source_print_error(&s);

    source_close(&s);
    if (!is_reachable) return 1;
    if (options->action == IMPORT_SWITCH) return run_switch(options, &s.target, action);
    const int exit_code = action(options);
    return resume_failovers(options, &s.target) ? exit_code : 1;
}
