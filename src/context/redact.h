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
 * command's row says which of them may be shown (enum logged_arguments in data/command.h). The
 * values in Redis' commands are shown only to a viewer who may see values. */
#pragma once

#include "base/private_text.h"

/* The slow log stores at most this many arguments of a command, as in Redis. */
enum { STORED_ARGS_MAX = 32 };

/* Returns args[i], or REDACTED if that argument must be hidden from the viewer. */
struct bytes redact_argument(const struct bytes *args, uint32_t n_args, uint32_t i,
                             struct viewer viewer);
/* Decodes a command from the slow log, which has one blob per argument, and hides the arguments
 * that the viewer may not see. Returns the number of arguments. */
uint32_t redact_stored_command(struct private_values command, struct viewer viewer,
                               struct bytes out[STORED_ARGS_MAX]);
