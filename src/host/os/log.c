/* SPDX-License-Identifier: Apache-2.0 */
/* Formats and writes the lines of the server log. See log.h. */
#include "host/os/log.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "base/utf8.h"
#include "host/os/clock.h"

const char *log_level_name(enum server_log_level level)
{
    static const char *const names[] = {
        [LOG_DEBUG] = "debug", [LOG_INFO] = "info", [LOG_WARNING] = "warn", [LOG_ERROR] = "error"};

    return names[level];
}

size_t log_format_time(char text[LOG_TIME_MAX], struct wall_time at)
{
    const time_t seconds = (time_t)(at.ms / 1000);
    struct tm tm;

    check(gmtime_r(&seconds, &tm) != NULL);
    const size_t len = strftime(text, LOG_TIME_MAX, "%Y-%m-%dT%H:%M:%S", &tm);
    return len + (size_t)snprintf(text + len, LOG_TIME_MAX - len, ".%03dZ", (int)(at.ms % 1000));
}

static void write_line(const struct log *log, enum server_log_level level, const char *text)
{
    struct bytes rest = bytes_of_str(text);
    char line[LOG_LINE_MAX];

    size_t len = log_format_time(line, clock_wall());
    len += (size_t)snprintf(line + len, sizeof line - len, " %-5s ", log_level_name(level));
    len += utf8_escape(&rest, line + len, sizeof line - 1 - len);
    line[len++] = '\n';
    if (log->writer != NULL)
        log_writer_append(log->writer, (struct bytes){(const uint8_t *)line, len});
    else
        log_write_now(log->fd, (struct bytes){(const uint8_t *)line, len});
}

void log_line(const struct log *log, enum server_log_level level, const char *text)
{
    char notice[128];

    if (level < log->level) return;
    const uint64_t n_lost = log->writer != NULL ? log_writer_take_lost(log->writer) : 0;
    if (n_lost > 0) {
        snprintf(notice, sizeof notice,
                 "log lines lost: %" PRIu64 ", because standard error accepted no data", n_lost);
        write_line(log, LOG_WARNING, notice);
    }
    write_line(log, level, text);
}

void log_linef(const struct log *log, enum server_log_level level, const char *format, ...)
{
    char text[LOG_LINE_MAX];
    va_list args;

    if (level < log->level) return;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    log_line(log, level, text);
}
