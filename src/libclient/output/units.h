/* SPDX-License-Identifier: Apache-2.0 */
/* Formats numbers with units for display. Each function writes to `text` and returns
 * `text`. */
#pragma once

#include "base/text.h"

/* Formats a duration, such as "250 ms" or "3 h". */
const char *format_human_duration(uint64_t ms, char text[UNIT_TEXT_MAX]);
/* Formats a count in powers of 1000, such as "12.3 k". */
const char *format_human_count(uint64_t n, char text[UNIT_TEXT_MAX]);
/* Formats a rate per second, such as "1.2 k/s". */
const char *format_human_rate(double per_s, char text[UNIT_TEXT_MAX]);
