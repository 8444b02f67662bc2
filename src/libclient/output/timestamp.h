/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats times such as 2026-01-02T03:04:05.678Z (RFC 3339). */
#pragma once

#include "base/bytes.h"

enum { TIMESTAMP_TEXT_MAX = 40 };

/* Sets *time_ms to a Unix time in milliseconds. The zone is required. Returns NULL, or the
 * reason why the text is invalid. */
MUST_USE const char *timestamp_parse(const char *text, int64_t *time_ms);
/* Returns whether `text` has the form "10m ago" or "-10m", and sets *ago_ms to that duration. */
MUST_USE bool timestamp_parse_relative(const char *text, int64_t *ago_ms);
/* Writes a time in UTC, with milliseconds, and returns `text`. */
const char *timestamp_format(int64_t time_ms, char text[TIMESTAMP_TEXT_MAX]);
