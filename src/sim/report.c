/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the report of a run to the parent process. See report.h. */
#include "sim/report.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/check.h"

[[noreturn]] void report_write_and_exit(const struct run_report *report)
{
    fflush(stdout);
    if (write(REPORT_FD, report, sizeof *report) != (ssize_t)sizeof *report)
        fprintf(stderr, "%s\n", report->text);
    _exit(report->result == REPORT_PASSED ? 0 : 1);
}

const char *mark_description(enum mark mark)
{
    static const char *const texts[MARK_END] = {
#define MARK(name, text) text,
        MARKS
#undef MARK
    };
    check(mark < MARK_END);
    return texts[mark];
}

/* Handles a failed check() assertion in the simulator or the server by reporting the run
 * as failed. Set the environment variable SENNIT_SIM_ABORT to call abort() instead. */
[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    struct run_report report = {.result = REPORT_FAILED};

    snprintf(report.text, sizeof report.text, "check failed at %s:%d: %s", file, line, what);
    if (getenv("SENNIT_SIM_ABORT") != NULL) {
        fprintf(stderr, "%s\n", report.text);
        abort();
    }
    report_write_and_exit(&report);
}
