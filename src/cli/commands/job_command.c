/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit job`, which only a server runs (host/jobs/child.h):
 *
 *    sennit job SERVER_PID [--credentials-file FILE] backup ...
 *    sennit job SERVER_PID mirror ...
 *    sennit job SERVER_PID rdb save|send|send-functions LAST_SAVE [export options] FILE
 *    sennit job SERVER_PID rdb-clean FILE...
 *    sennit job SERVER_PID check-directory EPOCH DIR */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "backup/archive/archive.h"
#include "base/text.h"
#include "cli/cli.h"
#include "libclient/job_mode.h"
#include "migrate/export/export_job.h"

int command_job(int n, const char *const *args)
{
    int64_t number;
    /* An export removes its temporary files on SIGTERM. */
    const int on_server_exit = n > 1 && strcmp(args[1], "rdb") == 0 ? SIGTERM : SIGKILL;

    /* The server may have died before the first call. */
    if (prctl(PR_SET_PDEATHSIG, on_server_exit) != 0 || n < 2 ||
        !parse_i64(bytes_of_str(args[0]), &number) || number != getppid())
        return usage_error("job: only a server runs this command; see the setting backup-to");
    (void)prctl(PR_SET_NAME, "sennit-job");
    /* An export is not in job mode, because it needs tunnels to the other servers. */
    if (strcmp(args[1], "rdb") == 0) return command_export_job(n - 2, args + 2);
    job_mode_enable();
    if (n > 3 && strcmp(args[1], "--credentials-file") == 0) {
        if (setenv("AWS_SHARED_CREDENTIALS_FILE", args[2], 1) != 0)
            return print_problem("job: out of memory");
        args += 2;
        n -= 2;
    }
    if (strcmp(args[1], "backup") == 0) return command_backup(n - 2, args + 2);
    if (strcmp(args[1], "mirror") == 0) return command_mirror(n - 2, args + 2);
    if (strcmp(args[1], "rdb-clean") == 0) {
        for (int i = 2; i < n; i++)
            export_job_clean(args[i]);
        return 0;
    }
    if (strcmp(args[1], "check-directory") != 0 || n != 4 ||
        !parse_i64(bytes_of_str(args[2]), &number))
        return usage_error("job: invalid arguments");
    return archive_check_claimed(args[3], (uint64_t)number);
}
