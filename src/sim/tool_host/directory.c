/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the temporary directory of a run, and a process that deletes it. See directory.h. */
#include "sim/tool_host/directory.h"

#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/check.h"

static int remove_entry(const char *path, const struct stat *status, int kind, struct FTW *position)
{
    (void)status, (void)kind, (void)position;
    return remove(path);
}

const char *tool_directory(void)
{
    static char path[PATH_MAX];
    const char *parent = getenv("TMPDIR");
    int ends[2];
    char byte;

    if (path[0] != 0) return path;
    snprintf(path, sizeof path, "%s/sennit-sim-XXXXXX", parent != NULL ? parent : "/tmp");
    const bool is_created = mkdtemp(path) != NULL && pipe(ends) == 0;
    check(is_created);
    const pid_t pid = fork();
    check(pid >= 0);
    if (pid > 0) return path;
    /* The read returns when no other process has the pipe open. */
    close(ends[1]);
    _exit(read(ends[0], &byte, 1) != 0 || nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS) != 0);
}
