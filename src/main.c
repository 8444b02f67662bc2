/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point of the sennit executable. The commands are in src/cli. */
#include <fcntl.h>
#include <stdio.h>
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

int main(int argc, char **argv)
{
    if (!ensure_standard_fds_open()) return 1;
    return cli_main(argc, (const char *const *)argv);
}
