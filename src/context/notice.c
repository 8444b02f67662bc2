/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rate limit for repeated log lines. See notice.h. */
#include "context/notice.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/hash.h"
#include "context/context.h"

enum { REPEAT_INTERVAL_MS = 60000 };

uint64_t notice_subject_of_address(const char *address, const char *reason)
{
    size_t len = strlen(address);

    while (len > 0 && address[len - 1] != ':')
        len--;
    return hash64((struct bytes){(const uint8_t *)address, len}) ^ hash64(bytes_of_str(reason))
                                                                       << 1;
}

static struct notice *find_notice(struct server *s, enum notice_kind kind, uint64_t subject)
{
    for (uint32_t i = 0; i < NOTICES_MAX; i++)
        if (s->notices[i].kind == kind && s->notices[i].subject == subject) return &s->notices[i];
    return NULL;
}

static void log_notice(struct server *s, struct notice *n)
{
    if (n->is_start_logged)
        server_log(s, n->level, "%s (for %llu s now)", n->text,
                   (unsigned long long)((s->now.ns - n->since.ns) / NS_PER_SEC));
    else if (n->n_suppressed > 1)
        server_log(s, n->level, "%s (%u times since last logged)", n->text, n->n_suppressed);
    else
        server_log(s, n->level, "%s", n->text);
    n->logged_at = s->now;
    n->n_suppressed = 0;
    n->is_start_logged = n->is_active;
}

/* Makes space in the full table for a log line of severity `level`, so that a flood of
 * minor events cannot hide an error. Finds the entry of a less severe event, logs that
 * event's pending line, and returns the entry for reuse. Returns NULL if no event is less
 * severe. */
static struct notice *evict_notice(struct server *s, enum server_log_level level)
{
    for (uint32_t i = 1; i < NOTICES_MAX; i++) {
        struct notice *n = &s->notices[i];
        if (n->is_active || n->level >= level) continue;
        if (n->n_suppressed > 0) log_notice(s, n);
        n->kind = 0;
        return n;
    }
    return NULL;
}

/* Returns the table entry for the log line with this kind and subject, and creates the entry if
 * necessary. If the table is full, returns entry 0, which counts all the lines that did not fit
 * (NOTICE_OVERFLOW). */
static struct notice *find_or_add_notice(struct server *s, enum notice_kind kind, uint64_t subject,
                                         enum server_log_level level)
{
    struct notice *n = find_notice(s, kind, subject);

    if (n != NULL) return n;
    for (uint32_t i = 1; i < NOTICES_MAX && n == NULL; i++)
        if (s->notices[i].kind == 0) n = &s->notices[i];
    if (n == NULL) n = evict_notice(s, level);
    if (n == NULL) {
        n = &s->notices[0];
        kind = NOTICE_OVERFLOW;
        subject = 0;
    }
    if (n->kind == 0) *n = (struct notice){.kind = kind, .subject = subject};
    return n;
}

static bool may_log_again(const struct server *s, const struct notice *n)
{
    return n->logged_at.ns == 0 || s->now.ns >= n->logged_at.ns + REPEAT_INTERVAL_MS * NS_PER_MS;
}

static struct notice *record_occurrence(struct server *s, enum notice_kind kind, uint64_t subject,
                                        enum server_log_level level, const char *format,
                                        va_list args)
{
    struct notice *n = find_or_add_notice(s, kind, subject, level);

    if (n->kind != kind) {
        n->level = LOG_WARNING;
        (void)snprintf(n->text, sizeof n->text,
                       "log messages dropped: too many different messages in one minute");
    } else if (n->n_suppressed == 0 || level >= n->level) {
        /* Of the occurrences not logged yet, keep the text of the most severe. */
        n->level = level;
        (void)vsnprintf(n->text, sizeof n->text, format, args);
    }
    n->n_suppressed++;
    return n;
}

void notice_log_event(struct server *s, enum notice_kind kind, uint64_t subject,
                      enum server_log_level level, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    struct notice *n = record_occurrence(s, kind, subject, level, format, args);
    va_end(args);
    if (may_log_again(s, n)) log_notice(s, n);
}

void notice_log_state(struct server *s, enum notice_kind kind, uint64_t subject,
                      enum server_log_level level, const char *format, ...)
{
    struct notice *n = find_notice(s, kind, subject);
    va_list args;

    if (n != NULL && n->is_active) {
        if (n->level != LOG_ERROR || !may_log_again(s, n)) return;
        /* Format the log line again, because the reported condition may have become worse
         * since it was first logged. */
        va_start(args, format);
        (void)vsnprintf(n->text, sizeof n->text, format, args);
        va_end(args);
        log_notice(s, n);
        return;
    }
    va_start(args, format);
    n = record_occurrence(s, kind, subject, level, format, args);
    va_end(args);
    n->is_active = n->kind == kind;
    n->since = s->now;
    if (may_log_again(s, n)) log_notice(s, n);
}

void notice_log_state_end(struct server *s, enum notice_kind kind, uint64_t subject,
                          const char *format, ...)
{
    struct notice *n = find_notice(s, kind, subject);
    char text[NOTICE_TEXT_MAX];
    va_list args;

    if (n == NULL || !n->is_active) return;
    n->is_active = false;
    n->n_suppressed = 0;
    if (!n->is_start_logged) return;
    n->is_start_logged = false;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    server_log(s, LOG_INFO, "%s", text);
}

void notices_on_iteration(struct server *s)
{
    for (uint32_t i = 0; i < NOTICES_MAX; i++) {
        struct notice *n = &s->notices[i];
        if (n->kind == 0 || !may_log_again(s, n)) continue;
        if (n->n_suppressed > 0)
            log_notice(s, n);
        else if (!n->is_active)
            n->kind = 0;
    }
}
