/* SPDX-License-Identifier: Apache-2.0 */
/* Makes the commands that sennit suggests reach the same cluster, with the same login.
 *
 * A server that suggests a command knows only its own files, and advice in a sentence
 * names a command without any options. The options of the running command are known to
 * work from this machine, so the suggestions get those options. */
#pragma once

#include <stdio.h>

#include "base/buf.h"
#include "libclient/credentials.h"

/* How the running command connects. The strings must stay valid until the process exits. */
struct hint_options {
    const char *server, *profile;    /* The values of --server and --profile, or NULL. */
    struct credential_options login; /* The other options that a sennit command needs. */
    /* The options that redis-cli needs, which include those of the profile. */
    struct credential_options completed;
    /* The login works only at this command's address, which is in a profile or an admin socket. */
    bool is_address_fixed;
};

void hints_set_options(const struct hint_options *options);
/* Adds a line to print once, with the first error or question. A note says which profile applies.
 */
PRINTF_LIKE(1, 2) void hints_add_note(const char *format, ...);
/* Prints the notes, unless they have been printed already. */
void hints_print_notes(FILE *out);
/* Appends `options` as shell words, each after a space. */
void hints_append_options(struct buf *out, const struct credential_options *options,
                          bool for_redis_cli);
/* Returns a shell command from a server, with the server's credentials replaced by those
 * of the running command. The result is valid until the next call. */
struct bytes hints_adapt_command(struct bytes command);
/* Prints the lines that should follow the error or advice `text`: how to grant a missing
 * permission, and the options that a command mentioned in `text` needs. */
void hints_print(FILE *out, const char *text);
