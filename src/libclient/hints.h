/* SPDX-License-Identifier: Apache-2.0 */
/* Makes the commands that sennit suggests work with TLS and users.
 *
 * A server that suggests a command knows only its own files, and advice in a sentence
 * names a command without any options. The options of the running command are known to
 * work from this machine, so the suggestions get those options. Without TLS and without a
 * user, nothing is changed. */
#pragma once

#include <stdio.h>

#include "base/buf.h"
#include "libclient/credentials.h"

/* Records how the running command connects. `server` is the value of --server, or NULL.
 * The strings must stay valid until the process exits. */
void hints_set_options(const char *server, const struct credential_options *options);
/* Appends `options` as shell words, each after a space. */
void hints_append_options(struct buf *out, const struct credential_options *options,
                          bool for_redis_cli);
/* Returns a shell command from a server, with the server's credentials replaced by those
 * of the running command. The result is valid until the next call. */
struct bytes hints_adapt_command(struct bytes command);
/* Prints the lines that should follow the error or advice `text`: how to grant a missing
 * permission, and the options that a command mentioned in `text` needs. */
void hints_print(FILE *out, const char *text);
