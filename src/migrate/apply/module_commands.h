/* SPDX-License-Identifier: Apache-2.0 */
/* Handles the effects of Redis modules on the replication stream.
 *
 * A module's command stops the import, unless --skip-module-keys is set. sennit then lacks the
 * keys of modules, so ordinary commands that move such keys need another translation.
 *
 * Only the source knows which commands belong to modules. A module can also write ordinary keys,
 * which the import then copies (stale_keys.h). The source is asked for the types of a command's
 * keys until the command has been seen with an existing key, or without keys. */
#pragma once

#include "migrate/apply/translate.h"

struct module_commands;

/* Returns whether a reply of TYPE names a type that a module defines. */
bool is_module_type_name(struct bytes type);

/* Connects to the source only when it is needed. */
struct module_commands *module_commands_new(const struct import_options *options, struct mem *mem);
void module_commands_free(struct module_commands *m);
/* Works like translate_command(), for a command that sennit does not have and that the source has
 * executed in `database`. */
const char *translate_module_command(struct module_commands *m, struct translation *t,
                                     uint32_t database, const struct bytes *args, uint32_t n_args);
/* For --skip-module-keys: translates an ordinary command whose source key may have been skipped.
 * Returns false if translate_command() must still translate the command. */
bool translate_for_skipped_keys(struct translation *t, const struct command *c,
                                const struct bytes *args, uint32_t n_args);
