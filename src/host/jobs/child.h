/* SPDX-License-Identifier: Apache-2.0 */
/* Runs `sennit job ...` (cli/commands/job_command.c) as a child process, without blocking.
 *
 * The child executes the server's own image, even if an upgrade has replaced the file. It has its
 * own process group, no SENNIT_* variables, and no descriptors but its standard ones. It dies with
 * the thread that has started it. */
#pragma once

#include <sys/types.h>

#include "host/os/log.h"

enum { CHILD_ARGS_MAX = 32, CHILD_LINE_MAX = 1024, CHILD_RESULT_FD = 3 };

struct child_output {
    int fd;
    size_t len;
    char line[CHILD_LINE_MAX];
};

struct child {
    pid_t pid;             /* 0 if there is no process. */
    const struct log *log; /* Receives the output, unless it is NULL. */
    const char *label;     /* Starts each log line. */
    struct child_output outputs[2];
    bool has_written;           /* Any output sets this field, and the caller may clear it. */
    char error[CHILD_LINE_MAX]; /* The last error message, or why the process has ended. */
};

/* Starts the process with the arguments in `args`, which ends with NULL. Passes `result_fd` to the
 * process as CHILD_RESULT_FD, unless it is -1. Returns false and sets `error` on failure. */
MUST_USE bool child_start(struct child *c, const char *const *args, int result_fd);
/* Logs a limited amount of output. If the process has ended, returns true and sets *exit_code,
 * which is -1 after a signal. */
bool child_poll(struct child *c, int *exit_code);
/* Sends a signal to the process and to its own children, if there is a process. */
void child_signal(const struct child *c, int number);
