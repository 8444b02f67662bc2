/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads the password files and the cluster secret files (config/reload.h), and passes
 * their content to the server core.
 *
 * A file that is not a regular file, such as a pipe, can be read only at startup. A reload
 * keeps that file's secret. */
#pragma once

#include "host/config/config_files.h"
#include "host/config/reload.h"

struct secret_files;

/* Registers the reloaders for a server that has started with `secrets`. */
struct secret_files *secret_files_new(struct reload *reload, struct server *server,
                                      const struct config_secrets *secrets, const struct log *log);
/* Erases and frees the secrets. The server and `reload` must have been freed. */
void secret_files_free(struct secret_files *files);
