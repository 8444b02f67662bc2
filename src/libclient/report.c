/* SPDX-License-Identifier: Apache-2.0 */
/* Prints errors, warnings and questions to stderr. See report.h. */
#include "libclient/report.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "libclient/hints.h"

int usage_error(const char *format, ...)
{
    va_list args;

    fputs("sennit: ", stderr);
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    return 2;
}

int print_problem(const char *format, ...)
{
    va_list args;
    char *text;

    va_start(args, format);
    const int len = vasprintf(&text, format, args);
    va_end(args);
    check(len >= 0);
    fprintf(stderr, "sennit: %s\n", text);
    hints_print(stderr, text);
    free(text);
    return 1;
}

bool confirm_action(bool yes, const char *format, ...)
{
    char input[16] = "";
    va_list args;

    if (yes || isatty(STDIN_FILENO) == 0 || isatty(STDERR_FILENO) == 0) return true;
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputs(" Continue? [y/N] ", stderr);
    if (fgets(input, sizeof input, stdin) == NULL) fputc('\n', stderr);
    input[strcspn(input, "\r\n")] = 0;
    if (bytes_equal_nocase(bytes_of_str(input), "y") ||
        bytes_equal_nocase(bytes_of_str(input), "yes"))
        return true;
    print_problem("nothing was changed");
    return false;
}
