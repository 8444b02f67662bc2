/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the options and variables of credentials.h into a struct cli_credentials. */
#include "libclient/credentials.h"

#include <stdlib.h>
#include <string.h>

#include "host/tls/client_context.h"
#include "libclient/report.h"

const char *getenv_trimmed(const char *name)
{
    /* An environment file with CR LF leaves a CR in each value. */
    static const char space[] = " \t\r\n";
    const char *value = getenv(name);

    if (value == NULL) return NULL;
    value += strspn(value, space);
    size_t len = strlen(value);
    while (len > 0 && strchr(space, value[len - 1]) != NULL)
        len--;
    if (len == 0) return NULL;
    if (value[len] == 0) return value;
    /* Store the trimmed copy in the environment, so that the caller need not free it. */
    char *trimmed = strndup(value, len);
    check(trimmed != NULL);
    setenv(name, trimmed, 1);
    free(trimmed);
    return getenv(name);
}

void credentials_unset_env(void)
{
    static const char *const names[] = {"SENNIT_USER",   "SENNIT_PASSWORD_FILE", "SENNIT_TLS",
                                        "SENNIT_CACERT", "SENNIT_CERT",          "SENNIT_KEY",
                                        "SENNIT_SNI"};

    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        unsetenv(names[i]);
}

static const char *flag_or_env(const char *flag, const char *variable)
{
    return flag != NULL ? flag : getenv_trimmed(variable);
}

bool credentials_imply_tls(const struct credential_options *o)
{
    return o->tls || o->cacert != NULL || o->cert != NULL || o->key != NULL || o->sni != NULL;
}

bool credentials_is_valid_sni(const char *name)
{
    /* OpenSSL would take a leading dot to mean any name in that domain. */
    return strlen(name) <= CONFIG_HOST_MAX && name[0] != '.';
}

static int load_tls(struct credential_options *o, struct cli_credentials *out)
{
    const char *variable = credentials_imply_tls(o) ? NULL : getenv_trimmed("SENNIT_TLS");
    /* A certificate and its key belong together, so they come from the same source. */
    const bool has_pair = o->cert != NULL || o->key != NULL;
    char why[1024];

    if (variable != NULL && bytes_equal_nocase(bytes_of_str(variable), "no")) return 0;
    if (variable != NULL && !bytes_equal_nocase(bytes_of_str(variable), "yes"))
        return usage_error("SENNIT_TLS must be yes or no");
    o->cacert = flag_or_env(o->cacert, "SENNIT_CACERT");
    o->sni = flag_or_env(o->sni, "SENNIT_SNI");
    if (!has_pair) {
        o->cert = getenv_trimmed("SENNIT_CERT");
        o->key = getenv_trimmed("SENNIT_KEY");
    }
    o->tls = variable != NULL || credentials_imply_tls(o);
    if (!o->tls) return 0;
    if (o->sni != NULL && !credentials_is_valid_sni(o->sni))
        return usage_error("--sni must be a host name of at most %d bytes", CONFIG_HOST_MAX);
    out->sni = o->sni;
    out->tls = tls_client_context_new(o->cacert, o->cert, o->key, why, sizeof why);
    return out->tls != NULL ? 0 : usage_error("%s", why);
}

static int load_user_and_password(struct credential_options *o, struct cli_credentials *out)
{
    const bool has_file_flag = o->password_file != NULL;
    struct config_error why;

    out->is_login_from_env = o->user == NULL && !has_file_flag;
    out->user = o->user = flag_or_env(o->user, "SENNIT_USER");
    o->password_file = flag_or_env(o->password_file, "SENNIT_PASSWORD_FILE");
    if (o->password_file == NULL || secret_load(o->password_file, &out->password, &why)) return 0;
    if (has_file_flag) return usage_error("--password-file: %s", why.text);
    /* Only warn, so that the admin socket stays usable in a container whose password file is
     * missing. */
    print_problem("ignoring SENNIT_PASSWORD_FILE: %s", why.text);
    o->password_file = NULL;
    return 0;
}

const struct cli_credentials *credentials_load(struct credential_options *options, bool with_login)
{
    static struct cli_credentials loaded;

    if (load_tls(options, &loaded) != 0) return NULL;
    return !with_login || load_user_and_password(options, &loaded) == 0 ? &loaded : NULL;
}

bool credentials_load_into(struct credential_options *options, struct cli_credentials *out)
{
    return load_tls(options, out) == 0 && load_user_and_password(options, out) == 0;
}
