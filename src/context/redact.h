/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which arguments of a command are hidden. Every text that quotes arguments uses
 * this: SLOWLOG (and so the dashboard), MONITOR, the audit log and error replies.
 *
 * Possible passwords are always hidden. The decision depends only on the arguments, so that
 * it also covers unknown and malformed commands. A mistyped command can have its password
 * anywhere, so a command that takes passwords shows only the arguments that are recognized
 * as something else.
 *
 * Other arguments may be values, tokens or serialized users. The `logged` column of a
 * command's row says which of them may be shown (enum logged_arguments in data/command.h). */
#pragma once

#include "base/bytes.h"

#define REDACTED "(redacted)"

/* Returns args[i], or REDACTED if SLOWLOG, MONITOR and errors must hide that argument. */
struct bytes redact_argument(const struct bytes *args, uint32_t n_args, uint32_t i);
/* Works like redact_argument(), but also hides the values in Redis' commands. */
struct bytes redact_audit_argument(const struct bytes *args, uint32_t n_args, uint32_t i);
