/* SPDX-License-Identifier: Apache-2.0 */
/* Runs `sennit mirror --all` for the setting mirror-from. The source is usually unreachable after a
 * promotion, so the job asks the target first. */
#include "controller/retention/cluster_job.h"
#include "libclient/report.h"
#include "mirror/standby/session.h"

enum { UNREGISTER_TIMEOUT_MS = 2000 };

/* Lets the source drop the log that it retains for this standby. */
static void unregister_from_source(const struct mirror_options *options, const char *cluster)
{
    char name[MIRROR_RECORD_NAME_MAX];
    const char *const args[] = {"BACKUP", "UNREGISTER", name};
    struct cluster_link l;

    standby_registration_name(&(struct standby){.options = options}, cluster, name);
    if (!link_open_at_least_one(&l, &options->from, UNREGISTER_TIMEOUT_MS) ||
        link_call_checked(&l, 3, args) == NULL)
        mirror_print("source",
                     "cannot unregister; if the source returns, send it BACKUP "
                     "UNREGISTER \"%s\"",
                     name);
    link_close(&l);
}

/* Returns 0 if the job may run, or else the exit code. */
static int check_target(const struct mirror_options *options)
{
    struct target t;
    struct target_keyspace *k = NULL;
    enum mirror_result result = target_open(&t, &options->to);

    if (result == MIRROR_OK) result = target_identify(&t);
    if (result == MIRROR_OK) result = target_get(&t, BYTES_OF("default"), &k);
    int code = result == MIRROR_OK ? 0 : print_problem("%s", t.error);
    const bool is_promoted = result == MIRROR_OK &&
                             (k->record.state == RECORD_PROMOTED ||
                              (k->record.state != RECORD_NONE && !k->is_mirror));
    if (is_promoted || (code == 0 && options->only_unregisters)) {
        unregister_from_source(options, t.cluster);
        if (!options->only_unregisters)
            print_problem("this cluster has been promoted; remove the setting mirror-from from all "
                          "servers");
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
