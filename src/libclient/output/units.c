/* SPDX-License-Identifier: Apache-2.0 */
/* Formats durations, counts and rates for display. */
#include "libclient/output/units.h"

#include <stdio.h>

const char *format_human_duration(uint64_t ms, char text[UNIT_TEXT_MAX])
{
    static const struct {
        uint64_t ms;
        const char *name;
    } units[] = {{24 * 3600000, "d"}, {3600000, "h"}, {60000, "min"}, {1000, "s"}, {1, "ms"}};
    size_t i = 0;

    while (i < 4 && ms < 2 * units[i].ms)
        i++;
    snprintf(text, UNIT_TEXT_MAX, "%llu %s", (unsigned long long)(ms / units[i].ms), units[i].name);
    return text;
}

static void format_with_si_prefix(double v, const char *unit, char text[UNIT_TEXT_MAX])
{
    static const char *const powers[] = {"", "k", "M", "G", "T"};
    size_t i = 0;

    for (; v >= 1000 && i < 4; i++)
        v /= 1000;
    snprintf(text, UNIT_TEXT_MAX, i == 0 ? "%.0f%s%s%s" : "%.1f%s%s%s", v, i > 0 ? " " : "",
             powers[i], unit);
}

const char *format_human_count(uint64_t n, char text[UNIT_TEXT_MAX])
{
    format_with_si_prefix((double)n, "", text);
    return text;
}

const char *format_human_rate(double per_s, char text[UNIT_TEXT_MAX])
{
    format_with_si_prefix(per_s, "/s", text);
    return text;
}
