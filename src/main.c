/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point of the sennit executable. The commands are in src/cli. */
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/cli.h"

/* Opens a placeholder for each of stdin, stdout and stderr that is closed, and returns
 * whether that worked. If a supervisor starts sennit with `>&-`, the next file opened
 * would otherwise get descriptor 1, and output would corrupt that file. Without
 * /dev/null, a directory is the placeholder: writes to a directory fail harmlessly. */
static bool ensure_standard_fds_open(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (fcntl(fd, F_GETFD) != -1) continue;
        if (open("/dev/null", O_RDWR) != fd && open("/", O_RDONLY | O_DIRECTORY) != fd)
            return false;
    }
    return true;
}

/* Returns whether output to a file was lost, as on a full disk. A reader that closes its pipe wants
 * no more output, so that is no loss. */
static bool has_lost_output(void)
{
    struct stat out;

    return (fflush(stdout) != 0 || ferror(stdout)) && fstat(STDOUT_FILENO, &out) == 0 &&
           (S_ISREG(out.st_mode) || S_ISCHR(out.st_mode));
}

int main(int argc, char **argv)
{
    if (!ensure_standard_fds_open()) return 1;
    const int exit_code = cli_main(argc, (const char *const *)argv);

    if (exit_code != 0 || !has_lost_output()) return exit_code;
    fputs("sennit: the command has run, but its output is incomplete; check that the standard "
          "output is writable and has free space\n",
          stderr);
    return 1;
}
