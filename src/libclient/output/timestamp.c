/* SPDX-License-Identifier: Apache-2.0 */
/* Converts between RFC 3339 texts and Unix times. */
#include "libclient/output/timestamp.h"

#include <ctype.h>
#include <stdio.h>
#include <time.h>

#include "base/text.h"

/* Reads exactly `n` digits, and then one of the characters in `ends` unless that is empty. */
static bool read_digits(const char **at, int n, const char *ends, int *out)
{
    for (*out = 0; n > 0; n--, ++*at) {
        if (!isdigit((unsigned char)**at)) return false;
        *out = *out * 10 + (**at - '0');
    }
    return ends[0] == 0 || (**at != 0 && strchr(ends, *(*at)++) != NULL);
}

/* Reads an optional fraction of a second, and returns its whole milliseconds. */
static int read_fraction_ms(const char **at)
{
    int ms = 0;

    if (**at != '.' || !isdigit((unsigned char)(*at)[1])) return 0;
    ++*at;
    for (int unit = 100; isdigit((unsigned char)**at); unit /= 10)
        ms += unit * (*(*at)++ - '0');
    return ms;
}

static bool parse_time_zone(const char *at, int *offset_s)
{
    const char sign = *at++;
    int hours, minutes = 0;

    *offset_s = 0;
    if (sign == 'Z' || sign == 'z') return *at == 0;
    if ((sign != '+' && sign != '-') || !read_digits(&at, 2, "", &hours)) return false;
    if (*at != 0) {
        at += *at == ':';
        if (!read_digits(&at, 2, "", &minutes)) return false;
    }
    *offset_s = (sign == '-' ? -60 : 60) * (hours * 60 + minutes);
    return *at == 0 && hours < 24 && minutes < 60;
}

const char *timestamp_parse(const char *text, int64_t *time_ms)
{
    static const char malformed[] = "expected a time such as 2026-01-02T03:04:05Z or '10m ago'";
    struct tm t = {0};
    int offset_s;

    if (!read_digits(&text, 4, "-", &t.tm_year) || !read_digits(&text, 2, "-", &t.tm_mon) ||
        !read_digits(&text, 2, "Tt ", &t.tm_mday) || !read_digits(&text, 2, ":", &t.tm_hour) ||
        !read_digits(&text, 2, ":", &t.tm_min) || !read_digits(&text, 2, "", &t.tm_sec))
        return malformed;
    const int ms = read_fraction_ms(&text);
    if (*text == 0) return "the time has no zone; append Z for UTC, or an offset such as +01:00";
    if (!parse_time_zone(text, &offset_s)) return malformed;
    t.tm_year -= 1900;
    t.tm_mon--;

    struct tm normalized = t;
    const time_t seconds = timegm(&normalized);
    if (normalized.tm_mon != t.tm_mon || normalized.tm_mday != t.tm_mday ||
        normalized.tm_hour != t.tm_hour || normalized.tm_min != t.tm_min)
        return "there is no such date or time of day";
    *time_ms = ((int64_t)seconds - offset_s) * 1000 + ms;
    return *time_ms > 0 ? NULL : "the time must be after 1970";
}

bool timestamp_parse_relative(const char *text, int64_t *ago_ms)
{
    const size_t len = strcspn(text, " ");
    const bool has_sign = text[0] == '-';
    uint64_t ns;

    if (strcmp(text + len, has_sign ? "" : " ago") != 0 ||
        !parse_duration((struct bytes){(const uint8_t *)text + has_sign, len - has_sign}, &ns))
        return false;
    *ago_ms = (int64_t)(ns / 1000000);
    return true;
}

const char *timestamp_format(int64_t time_ms, char text[TIMESTAMP_TEXT_MAX])
{
    const time_t seconds = (time_t)(time_ms / 1000);
    struct tm t = {0};

    gmtime_r(&seconds, &t);
    const size_t len = strftime(text, TIMESTAMP_TEXT_MAX, "%Y-%m-%dT%H:%M:%S", &t);
    snprintf(text + len, TIMESTAMP_TEXT_MAX - len, ".%03dZ", (int)(time_ms % 1000));
    return text;
}
