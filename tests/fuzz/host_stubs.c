/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the functions of the tools and src/host that print, wait or manage the process's
 * memory. Messages are formatted, so that the sanitizers check their arguments, and are then
 * discarded. The functions that no target may reach abort. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "host/os/log.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "mem_test_alloc.h"
#include "mirror/feed/reader.h"

int print_problem(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    check(vsnprintf(NULL, 0, format, args) > 0);
    va_end(args);
    return 1;
}

bool print_failure(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    check(vsnprintf(NULL, 0, format, args) > 0);
    va_end(args);
    return false;
}

void log_linef(const struct log *log, enum server_log_level level, const char *format, ...)
{
    va_list args;

    (void)log;
    (void)level;
    va_start(args, format);
    check(vsnprintf(NULL, 0, format, args) > 0);
    va_end(args);
}

int usage_error(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    check(vsnprintf(NULL, 0, format, args) > 0);
    va_end(args);
    return 2;
}

bool secret_load(const char *path, struct secret *out, struct config_error *why)
{
    (void)path, (void)out, (void)why;
    abort();
}

const struct resp_value *feed_reader_query(struct feed_reader *r, int n, const char *const *args)
{
    (void)r, (void)n, (void)args;
    abort();
}

void sleep_ms(unsigned ms)
{
    (void)ms;
}

struct mem memory_new_allocator(size_t limit)
{
    (void)limit;
    return mem_for_test();
}

struct mem memory_malloc_allocator(void)
{
    return mem_for_test();
}
