/* SPDX-License-Identifier: Apache-2.0 */
/* Orders keyspaces by health and summarizes them. See health_summary.h. */
#include "admin/health/health_summary.h"

#include <stdio.h>
#include <string.h>

enum { NAMES_SHOWN = 6, MINUTE_MS = 60000, DAY_MINUTES = 24 * 60 };

/* The worse health level comes first, then the row that tolerates fewer server failures.
 * A keyspace that is being created or dropped comes last within its health level. In a
 * tie, a problem comes before a limit that follows from the configuration, and keyspaces
 * come before the meta shard. */
int health_row_compare(const void *a, const void *b)
{
    const struct health_row *x = a, *y = b;

    if (x->level != y->level) return x->level > y->level ? -1 : 1;
    if (x->failures_left != y->failures_left)
        return (uint32_t)x->failures_left < (uint32_t)y->failures_left ? -1 : 1;
    if (health_is_limited_by_config(x) != health_is_limited_by_config(y))
        return health_is_limited_by_config(x) ? 1 : -1;
    if ((x->keyspace == 0) != (y->keyspace == 0)) return x->keyspace != 0 ? -1 : 1;
    if (x->readable != y->readable) return x->readable ? 1 : -1;
    return (x->keyspace > y->keyspace) - (x->keyspace < y->keyspace);
}

bool health_is_limited_by_config(const struct health_row *row)
{
    return row->writable && row->failures_max == 0 &&
           strcmp(row->cause, HEALTH_CAUSE_UNREPAIRABLE) != 0;
}

bool health_is_same(const struct health_row *a, const struct health_row *b)
{
    return a->cause_hash == b->cause_hash && a->readable == b->readable &&
           a->failures_left == b->failures_left && a->writable == b->writable;
}

void health_describe_problem(const struct health_row *rows, uint32_t n, struct bytes sentence,
                             char out[HEALTH_SUMMARY_MAX])
{
    size_t len = (size_t)snprintf(out, HEALTH_SUMMARY_MAX, "%.*s", BYTES_ARGS(sentence));
    uint32_t others = 0;

    for (uint32_t i = 1; i < n; i++) {
        if (!health_is_same(&rows[i], &rows[0])) continue;
        if (others++ >= NAMES_SHOWN || len >= HEALTH_SUMMARY_MAX) continue;
        len += (size_t)snprintf(out + len, HEALTH_SUMMARY_MAX - len, "%s%s",
                                others == 1 ? "; this also applies to " : ", ",
                                strcmp(rows[i].name, HEALTH_META_NAME) == 0
                                    ? "changes to servers and keyspaces"
                                    : rows[i].name);
    }
    if (others > NAMES_SHOWN && len < HEALTH_SUMMARY_MAX)
        snprintf(out + len, HEALTH_SUMMARY_MAX - len, " and %u more", others - NAMES_SHOWN);
}

const char *health_describe_writability(const struct health_row *rows, uint32_t n)
{
    bool has_mirror = false, has_other = false;

    for (uint32_t i = 0; i < n; i++) {
        has_mirror |= rows[i].is_mirror;
        has_other |= !rows[i].is_mirror && strcmp(rows[i].name, HEALTH_META_NAME) != 0;
    }
    return !has_mirror ? "every keyspace is writable"
           : has_other ? "all keyspaces except the mirrors are writable"
                       : "every keyspace is a read-only mirror";
}

void health_summarize_cluster(const struct health_row *rows, uint32_t n, struct bytes sentence,
                              char out[HEALTH_SUMMARY_MAX])
{
    if (rows[0].level != HEALTH_OK)
        health_describe_problem(rows, n, sentence, out);
    else
        snprintf(out, HEALTH_SUMMARY_MAX, "%s, and the cluster tolerates %d more server failure%s",
                 health_describe_writability(rows, n), rows[0].failures_left,
                 rows[0].failures_left == 1 ? "" : "s");
}

size_t health_find_advice_command(const char *advice)
{
    const size_t len = strlen(advice);

    for (size_t at = 0; at < len; at++) {
        const struct bytes rest = {(const uint8_t *)advice + at, len - at};
        if ((bytes_start_with(rest, ": sennit cluster ") ||
             bytes_start_with(rest, ": sennit keyspace ")) &&
            strpbrk(advice + at, ";,)`") == NULL && strcmp(advice + len - 6, "--help") != 0)
            return at + 2;
    }
    return len;
}

static int days_in_month(int year, int month)
{
    static const int days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    const bool leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);

    return days[month] + (month == 1 && leap);
}

const char *timestamp_format_time(struct wall_time time, struct wall_time now,
                                  char out[UTC_TEXT_MAX])
{
    enum { DAYS_IN_400_YEARS = 146097 };
    const int64_t minutes = time.ms > 0 ? time.ms / MINUTE_MS : 0;
    const int hour = (int)(minutes % DAY_MINUTES / 60), minute = (int)(minutes % 60);
    int year = 1970 + 400 * (int)(minutes / DAY_MINUTES / DAYS_IN_400_YEARS), month = 0;
    int day = (int)(minutes / DAY_MINUTES % DAYS_IN_400_YEARS);

    if (now.ms / MINUTE_MS - minutes <= DAY_MINUTES / 2) {
        snprintf(out, UTC_TEXT_MAX, "%02d:%02d UTC", hour, minute);
        return out;
    }
    while (day >= days_in_month(year, month)) {
        day -= days_in_month(year, month);
        month = (month + 1) % 12;
        year += month == 0;
    }
    snprintf(out, UTC_TEXT_MAX, "%d-%02d-%02d %02d:%02d UTC", year, month + 1, day + 1, hour,
             minute);
    return out;
}
