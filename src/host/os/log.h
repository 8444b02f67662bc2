/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the server log, in lines of this form:
 *
 *      2026-01-02T03:04:05.678Z info  text
 *
 * Each line is one write(2), so that the lines of processes that share a descriptor do
 * not interleave. Control characters and invalid UTF-8 are written as \xNN, because the
 * text may come from clients or peers. Another thread than the event loop's needs its
 * own copy of struct log. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"
#include "host/os/log_writer.h"
#include "server/server.h"

enum { LOG_LINE_MAX = 2048 }; /* Longer lines are truncated. */
enum { LOG_TIME_MAX = 48 };

struct log {
    int fd;
    enum server_log_level level;
    struct log_writer *writer; /* If NULL, the caller's thread writes each line. */
};

/* Returns the name of a level: "debug", "info", "warn" or "error". */
const char *log_level_name(enum server_log_level level);
/* Writes one line, unless `level` is below the log's level. */
void log_line(const struct log *log, enum server_log_level level, const char *text);
/* Formats a line like printf(), and writes it like log_line(). */
void log_linef(const struct log *log, enum server_log_level level, const char *format, ...)
    PRINTF_LIKE(3, 4);
/* Writes a time such as "2026-01-02T03:04:05.678Z", and returns its length. */
size_t log_format_time(char text[LOG_TIME_MAX], struct wall_time at);
