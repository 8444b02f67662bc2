/* SPDX-License-Identifier: Apache-2.0 */
/* Runs `sennit mirror --all` for the setting mirror-from. The source is usually unreachable after a
 * promotion, so the job asks the target first. */
#include "controller/retention/cluster_job.h"
#include "libclient/report.h"
#include "mirror/standby/handback.h"

enum { SOURCE_TIMEOUT_MS = 2000, HANDBACK_POLL_MS = 250 };

/* Makes one attempt to send a command to the source. Returns whether that has succeeded. */
static bool call_source(const struct mirror_options *options, int n, const char *const *args)
{
    struct cluster_link l;
    const bool ok = link_open_at_least_one(&l, &options->from, SOURCE_TIMEOUT_MS) &&
                    link_call_checked(&l, n, args) != NULL;

    link_close(&l);
    return ok;
}

/* Lets the source drop the log that it retains for this standby. */
static int unregister_from_source(const struct mirror_options *options, const char *name)
{
    if (!call_source(options, COMMAND_WORDS("BACKUP", "UNREGISTER", name)))
        mirror_print("source",
                     "cannot unregister; if the source returns, send it BACKUP UNREGISTER \"%s\"",
                     name);
    return JOB_EXIT_FINAL;
}

#define READ_ONLY_TEXT                                                                             \
    "this cluster has been promoted, but is read-only; finish the promotion or the switchover, "   \
    "or overwrite its data with `sennit mirror --replace`"

static bool is_promoted(const struct target_keyspace *home)
{
    return home->record.state == RECORD_PROMOTED
               ? !handback_is_recorded(home)
               : home->record.state != RECORD_NONE && !home->is_mirror;
}

/* Returns whether the operator has promoted `default`, but not all other keyspaces. */
static bool is_partly_promoted(const struct target *t, const struct target_keyspace *home)
{
    const struct target_keyspace *k;

    for (uint64_t at = 0; !home->is_mirror && (k = target_next(t, &at)) != NULL;)
        if (k->is_mirror && k->record.state != RECORD_NONE && k->record.state != RECORD_PROMOTED)
            return true;
    return false;
}

/* The source expects the standby for as long as the standby has the setting. */
static void report_promotion(const struct mirror_options *options, const char *name)
{
    (void)call_source(
        options, COMMAND_WORDS("BACKUP", "REPORT", name, "standby", "0", STANDBY_PROMOTED_TEXT));
}

/* Waits while `default` is promoted but read-only, as it is during a switch back. Exiting instead
 * would add the server's growing restart delay to the time without a standby. */
static enum mirror_result await_handback(const struct mirror_options *options, const char *name,
                                         struct target *t, struct target_keyspace *home)
{
    const char *const problem = READ_ONLY_TEXT;
    const char *const report[] = {"BACKUP",  "REPORT", REGISTRATION_MIRROR_FROM,
                                  "standby", "0",      problem};
    enum mirror_result result = MIRROR_OK;
    uint64_t report_due_ms = 0;

    while (result == MIRROR_OK && home->is_mirror && is_promoted(home)) {
        if (clock_ms() >= report_due_ms) {
            if (report_due_ms == 0) print_problem(READ_ONLY_TEXT);
            (void)link_call(&t->link, 6, report);
            report_promotion(options, name);
            report_due_ms = clock_ms() + HEARTBEAT_MS;
        }
        sleep_ms(HANDBACK_POLL_MS);
        result = target_refresh(t, home);
        if (result == MIRROR_OK) result = target_reload_record(t, home);
    }
    return result;
}

/* Returns 0 if the job may run, or else the exit code. */
static int check_target(const struct mirror_options *options)
{
    char name[MIRROR_RECORD_NAME_MAX];
    struct target t;
    struct target_keyspace *home = NULL;
    enum mirror_result result = target_open(&t, &options->to);
    int code = 0;

    if (result == MIRROR_OK) result = target_identify(&t);
    if (result == MIRROR_OK) result = target_get(&t, BYTES_OF("default"), &home);
    standby_registration_name(&(struct standby){.options = options}, t.cluster, name);
    if (result == MIRROR_OK && !options->only_unregisters) {
        result = await_handback(options, name, &t, home);
        if (result == MIRROR_OK && is_promoted(home)) result = target_get_all(&t);
    }
    if (result != MIRROR_OK) {
        code = print_problem("%s", t.error);
    } else if (options->only_unregisters) {
        code = unregister_from_source(options, name);
    } else if (is_promoted(home) && !is_partly_promoted(&t, home)) {
        report_promotion(options, name);
        print_problem("this cluster has been promoted; switch back, or remove the setting "
                      "mirror-from from all servers");
        code = JOB_EXIT_FINAL;
    }
    target_close(&t);
    return code;
}

int mirror_run_job(const struct mirror_options *options)
{
    const int refusal = check_target(options);

    if (refusal != 0) return refusal;
    (void)mirror_run(options);
    const int code = check_target(options);
    return code != 0 ? code : 1;
}
