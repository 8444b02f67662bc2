/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects KEYSPACE CREATE and ALTER without executing them. command.c implements these
 * functions. `args` is the whole command, with at least three arguments. */
#pragma once

#include "meta/meta.h"

/* Returns whether the command has the option `name`, which may be "adopt". */
bool keyspace_command_has_option(const struct bytes *args, uint32_t n_args, const char *name);
/* Returns the value of the option SIBLINGS, or RESHARD_SIBLINGS_END if the value is invalid. */
enum reshard_siblings keyspace_command_siblings(const struct bytes *args, uint32_t n_args);
/* Sets `out` to the options that the command would give its keyspace. Returns false if the
 * options are invalid, or if the keyspace of an ALTER does not exist. */
MUST_USE bool keyspace_command_parse_policy(const struct meta *m, const struct bytes *args,
                                            uint32_t n_args, struct policy *out);
