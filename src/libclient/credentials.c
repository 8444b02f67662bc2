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

static int complete_tls(struct credential_options *o, const struct credential_options *profile)
{
    const char *variable = credentials_imply_tls(o) ? NULL : getenv_trimmed("SENNIT_TLS");

    if (variable != NULL && bytes_equal_nocase(bytes_of_str(variable), "no")) return 0;
    if (variable != NULL && !bytes_equal_nocase(bytes_of_str(variable), "yes"))
        return usage_error("SENNIT_TLS must be yes or no");
    o->cacert = flag_or_env(o->cacert, "SENNIT_CACERT");
    o->sni = flag_or_env(o->sni, "SENNIT_SNI");
    if (o->cacert == NULL) o->cacert = profile->cacert;
    if (o->sni == NULL) o->sni = profile->sni;
    /* A certificate and its key belong together, so they come from the same source. */
    if (o->cert == NULL && o->key == NULL) {
        o->cert = getenv_trimmed("SENNIT_CERT");
        o->key = getenv_trimmed("SENNIT_KEY");
    }
    if (o->cert == NULL && o->key == NULL) {
        o->cert = profile->cert;
        o->key = profile->key;
    }
    o->tls = variable != NULL || profile->tls || credentials_imply_tls(o);
    if (o->sni != NULL && !credentials_is_valid_sni(o->sni))
        return usage_error("--sni must be a host name of at most %d bytes", CONFIG_HOST_MAX);
    return 0;
}

/* Reads the password that SENNIT_PASSWORD_FILE names. A failure is only a warning, so that the
 * admin socket stays usable in a container whose password file is missing. */
static const char *read_password_of_variable(struct cli_credentials *out)
{
    const char *file = getenv_trimmed("SENNIT_PASSWORD_FILE");
    struct config_error why;

    if (file == NULL || secret_load(file, &out->password, &why)) return file;
    print_problem("ignoring SENNIT_PASSWORD_FILE: %s", why.text);
    return NULL;
}

static void complete_login(struct credential_options *o, const struct credential_options *profile,
                           struct cli_credentials *out)
{
    const char *profile_user = profile->user != NULL ? profile->user : "default";

    out->is_login_from_env = o->user == NULL && o->password_file == NULL && profile->user == NULL &&
                             profile->password_file == NULL;
    o->user = flag_or_env(o->user, "SENNIT_USER");
    if (o->user == NULL) o->user = profile->user;
    if (o->password_file == NULL) o->password_file = read_password_of_variable(out);
    /* The profile's password belongs to the profile's user. */
    if (o->password_file == NULL && (o->user == NULL || strcmp(o->user, profile_user) == 0))
        o->password_file = profile->password_file;
}

static const struct credential_options no_profile;

bool credentials_complete(struct credential_options *options,
                          const struct credential_options *profile, struct cli_credentials *out)
{
    if (profile == NULL) profile = &no_profile;
    if (complete_tls(options, profile) != 0) return false;
    complete_login(options, profile, out);
    return true;
}

static int read_tls_files(const struct credential_options *o, struct cli_credentials *out)
{
    char why[1024];

    if (!o->tls) return 0;
    out->sni = o->sni;
    out->tls = tls_client_context_new(o->cacert, o->cert, o->key, why, sizeof why);
    return out->tls != NULL ? 0 : usage_error("%s", why);
}

bool credentials_read_files(const struct credential_options *o, struct cli_credentials *out)
{
    struct config_error why;

    if (read_tls_files(o, out) != 0) return false;
    out->user = o->user;
    if (o->password_file == NULL || out->password.len > 0) return true;
    if (secret_load(o->password_file, &out->password, &why)) return true;
    usage_error("--password-file: %s", why.text);
    return false;
}

const struct cli_credentials *credentials_load(struct credential_options *options, bool with_login)
{
    static struct cli_credentials loaded;

    if (complete_tls(options, &no_profile) != 0) return NULL;
    if (!with_login) return read_tls_files(options, &loaded) == 0 ? &loaded : NULL;
    complete_login(options, &no_profile, &loaded);
    return credentials_read_files(options, &loaded) ? &loaded : NULL;
}
