/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the options with which a command authenticates itself and the servers: --user,
 * --password-file and the TLS options. Each option also has a SENNIT_* variable. */
#pragma once

#include "libclient/resp_client.h"

/* The unparsed options. An option that is absent is NULL or false. */
struct credential_options {
    const char *user, *password_file, *cacert, *cert, *key, *sni;
    bool tls;
};

/* The rows of a command's option table (cli.h) that fill in *o. */
/* clang-format off */
#define CREDENTIAL_OPTIONS(o) \
    {"--user", .value = &(o)->user, .value_hint = "a name"}, \
    {"--password-file", .value = &(o)->password_file, .value_hint = "a file"}, \
    {"--tls", .flag = &(o)->tls}, \
    {"--cacert", .value = &(o)->cacert, .value_hint = "a file"}, \
    {"--cert", .value = &(o)->cert, .value_hint = "a file"}, \
    {"--key", .value = &(o)->key, .value_hint = "a file"}, \
    {"--sni", .value = &(o)->sni, .value_hint = "a host name"}
/* clang-format on */

/* Returns whether the options include --tls or any other TLS option. */
bool credentials_imply_tls(const struct credential_options *o);
/* Returns whether `name` may be given to --sni. */
bool credentials_is_valid_sni(const char *name);
/* Removes the variables of all options from the environment. */
void credentials_unset_env(void);
/* Returns the value of an environment variable without surrounding white space, or NULL
 * if the variable is unset or empty. */
const char *getenv_trimmed(const char *name);

/* Completes *options from the environment and reads the files. Reads no user and no password unless
 * `with_login` is set. Returns the credentials, which stay valid until the process exits, or NULL
 * after printing a usage error. Call this function only once. */
const struct cli_credentials *credentials_load(struct credential_options *options, bool with_login);
/* These two functions are the steps of credentials_load(), for a command that may have a profile.
 * The options of `profile`, which may be NULL, apply where there is no flag and no variable. *out
 * must start as all zeros. Both functions return false after printing a usage error. */
MUST_USE bool credentials_complete(struct credential_options *options,
                                   const struct credential_options *profile,
                                   struct cli_credentials *out);
MUST_USE bool credentials_read_files(const struct credential_options *options,
                                     struct cli_credentials *out);

#define HELP_TLS                                                                                   \
    "  --tls                    connect with TLS; the next four options imply --tls\n"             \
    "  --cacert FILE            authorities to trust (default: those of the system)\n"             \
    "  --cert FILE              client certificate, if the server requires one\n"                  \
    "  --key FILE               its private key, unless the key is in the same file\n"             \
    "  --sni NAME               name to verify, instead of the host in the address\n"
#define HELP_CREDENTIALS                                                                           \
    "  --user NAME              user to log in as\n"                                               \
    "  --password-file FILE     file that contains the password for AUTH\n" HELP_TLS
