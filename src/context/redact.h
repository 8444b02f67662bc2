/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which arguments of a command may be passwords. Every text that quotes arguments
 * uses this: SLOWLOG (and so the dashboard), MONITOR, the audit log and error replies.
 *
 * The decision depends only on the arguments, so that it also covers unknown and malformed
 * commands. A mistyped command can have its password anywhere, so a command that takes
 * passwords shows only the arguments that are recognized as something else. */
#pragma once

#include "base/bytes.h"

#define REDACTED "(redacted)"

/* Returns args[i], or REDACTED if that argument may be or contain a password. */
struct bytes redact_argument(const struct bytes *args, uint32_t n_args, uint32_t i);
