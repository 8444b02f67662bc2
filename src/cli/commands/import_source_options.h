/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the options of `sennit import` that name the source and log in to it. */
#pragma once

#include "libclient/credentials.h"
#include "migrate/options.h"

/* The options as they were typed. */
struct raw_source_options {
    const char *from;
    struct credential_options login;
    const char *sentinel_user, *sentinel_password_file;
};

/* Overwrites the logins of all addresses in `args`, which must point into the process's argv.
 * Neither an error message nor the process list can then show a password. Returns the original
 * value of --from, or NULL. The value stays valid until the process exits. */
const char *import_hide_logins(int n, const char *const *args);
/* Fills in the addresses and credentials of the source. Needs out->sentinel_master and
 * out->all_masters. Returns 0, or an exit code after printing an error. */
int import_parse_source_options(const struct raw_source_options *raw, struct import_options *out);
