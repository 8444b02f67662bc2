/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a server as a process. The host is the code that connects the server core, which
 * does no I/O, to the operating system. */
#pragma once

#include "host/config/config_files.h"
#include "host/tls/credentials.h"

/* Opens the data directory, the storage engine and the event loop, and runs the server
 * until it exits. Returns the exit code of the process, and logs errors to stderr. If the
 * running server exits with an error, the function ends the process and does not
 * return. `tls` is NULL without TLS. `warnings` are those of loading the configuration, and are
 * logged. */
int host_run(const struct config *config, const struct config_secrets *secrets,
             struct tls_credentials *tls, const struct config_problems *warnings);
