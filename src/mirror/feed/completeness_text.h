/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the completeness of a copy (data/archive/completeness.h) for an operator. */
#pragma once

#include "data/archive/completeness.h"
#include "libclient/output/timestamp.h"

enum { EXCEPTION_TEXT_SIZE = COMPLETENESS_SERVERS_SIZE + TIMESTAMP_TEXT_MAX + 48 };

/* Writes "writes at s3 after TIME", or an empty text without an exception. Returns `out`. */
const char *describe_exception(const struct completeness *c, char out[EXCEPTION_TEXT_SIZE]);
/* Prints a warning if a one-time backup has an exception. */
void warn_about_backup_exception(const struct completeness *c);
/* Works like describe_exception(), but writes " (except for writes at s3 after TIME)". */
const char *describe_exception_suffix(const struct completeness *c, char out[EXCEPTION_TEXT_SIZE]);
