/* SPDX-License-Identifier: Apache-2.0 */
/* Prints errors, warnings and questions to stderr. See report.h. */
#include "libclient/report.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "libclient/hints.h"
#include "libclient/retry.h"

enum { WARNING_LIFETIME_MS = 3600 * 1000 };

static struct {
    pthread_mutex_t lock;
    uint64_t expiry_ms;
    char text[WARNING_TEXT_MAX];
} last_warning = {.lock = PTHREAD_MUTEX_INITIALIZER};

static atomic_bool is_progress_visible;

void progress_set_visible(void)
{
    is_progress_visible = true;
}

void progress_hide(void)
{
    if (atomic_exchange(&is_progress_visible, false)) fputs("\r\033[K", stderr);
}

PRINTF_LIKE(2, 0) static void print_line(bool with_hints, const char *format, va_list args)
{
    char *text;

    check(vasprintf(&text, format, args) >= 0);
    progress_hide();
    fprintf(stderr, "sennit: %s\n", text);
    if (with_hints) hints_print(stderr, text);
    if (with_hints) hints_print_notes(stderr);
    free(text);
}

int usage_error(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    print_line(false, format, args);
    va_end(args);
    return 2;
}

void print_note(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    print_line(false, format, args);
    va_end(args);
}

int print_problem(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    print_line(true, format, args);
    va_end(args);
    return 1;
}

bool print_failure(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    print_line(true, format, args);
    va_end(args);
    return false;
}

void print_warning(const char *format, ...)
{
    va_list args;
    char *text;

    va_start(args, format);
    const int len = vasprintf(&text, format, args);
    va_end(args);
    check(len >= 0);
    print_problem("warning: %s", text);
    pthread_mutex_lock(&last_warning.lock);
    last_warning.expiry_ms = clock_ms() + WARNING_LIFETIME_MS;
    snprintf(last_warning.text, sizeof last_warning.text, "%s", text);
    pthread_mutex_unlock(&last_warning.lock);
    free(text);
}

const char *recent_warning(char out[WARNING_TEXT_MAX])
{
    pthread_mutex_lock(&last_warning.lock);
    snprintf(out, WARNING_TEXT_MAX, "%s",
             clock_ms() < last_warning.expiry_ms ? last_warning.text : "");
    pthread_mutex_unlock(&last_warning.lock);
    return out;
}

bool confirm_action(bool yes, const char *format, ...)
{
    char input[16] = "";
    va_list args;

    if (yes || isatty(STDIN_FILENO) == 0 || isatty(STDERR_FILENO) == 0) return true;
    hints_print_notes(stderr);
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputs(" Continue? [y/N] ", stderr);
    if (fgets(input, sizeof input, stdin) == NULL) fputc('\n', stderr);
    input[strcspn(input, "\r\n")] = 0;
    if (bytes_equal_nocase(bytes_of_str(input), "y") ||
        bytes_equal_nocase(bytes_of_str(input), "yes"))
        return true;
    return print_failure("nothing was changed");
}
