/* SPDX-License-Identifier: Apache-2.0 */
/* Turns --from and the --from-... options into addresses and credentials. */
#include "cli/commands/import_source_options.h"

#include <stdlib.h>

#include "host/os/allocation.h"
#include "host/tls/client_context.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "migrate/source/address.h"

enum { REDIS_PORT = 6379, SENTINEL_PORT = 26379 };

/* The options and the variable that hold the login for one kind of server. */
struct login_options {
    const char *prefix; /* The start of the options' names, such as "--from". */
    const char *variable, *user, *password_file;
};

const char *import_hide_logins(int n, const char *const *args)
{
    static char *from;

    for (int i = 0; i < n; i++) {
        const char *value = strncmp(args[i], "--from=", 7) == 0           ? args[i] + 7
                            : i > 0 && strcmp(args[i - 1], "--from") == 0 ? args[i]
                                                                          : NULL;
        if (value != NULL) {
            free(from);
            from = strdup(value);
            exit_unless_allocated(from);
        }
        source_address_hide_login((char *)(uintptr_t)args[i]);
    }
    return from;
}

/* Adds the login and the scheme of one address to those of the earlier addresses. */
static int merge_address(struct source_address *merged, const struct source_address *next)
{
    if (merged->uses_tls != next->uses_tls)
        return usage_error("import: --from: either all addresses or none must use TLS");
    if (next->user[0] == 0 && next->password.len == 0) return 0;
    if (merged->user[0] == 0 && merged->password.len == 0) *merged = *next;
    return strcmp(merged->user, next->user) == 0 &&
                   bytes_equal(secret_bytes(&merged->password), secret_bytes(&next->password))
               ? 0
               : usage_error("import: --from: all addresses must have the same login");
}

static int parse_addresses(const char *from, struct import_options *out,
                           struct source_address *merged)
{
    const bool is_list = out->sentinel_master != NULL || out->all_masters;
    const uint16_t port = out->sentinel_master != NULL ? SENTINEL_PORT : REDIS_PORT;
    struct address_list *list = &out->source_addresses;
    struct bytes rest = bytes_of_str(from);
    int exit_code;

    do {
        struct source_address next;
        const char *error = source_address_parse(next_token(&rest, is_list ? ',' : 0), port, &next);
        if (error != NULL)
            return usage_error("import: --from%s %s", strncmp(error, "must", 4) == 0 ? "" : ":",
                               error);
        if (list->n == LINK_SERVERS_MAX)
            return usage_error("import: --from has too many addresses: at most %d",
                               LINK_SERVERS_MAX);
        if (list->n == 0) *merged = next;
        list->at[list->n++] = next.server;
        exit_code = merge_address(merged, &next);
    } while (exit_code == 0 && rest.len > 0);
    return exit_code;
}

/* Sets the user and the password from the options, or from `address` if that is not NULL. */
static int read_login(const struct login_options *o, const struct source_address *address,
                      struct cli_credentials *out)
{
    const bool has_user = address != NULL && address->user[0] != 0;
    const bool has_password = address != NULL && address->password.len > 0;
    const char *variable = getenv_trimmed(o->variable);
    struct config_error why;

    if ((has_user && o->user != NULL) || (has_password && o->password_file != NULL))
        return usage_error("import: the address has a login; omit it there, or omit %s-%s",
                           o->prefix, has_user && o->user != NULL ? "user" : "password-file");
    out->user = has_user ? address->user : o->user;
    if (has_password) {
        out->password = address->password;
    } else if (o->password_file != NULL) {
        if (!secret_load(o->password_file, &out->password, &why))
            return usage_error("%s-password-file: %s", o->prefix, why.text);
    } else if (variable != NULL) {
        if (strlen(variable) > sizeof out->password.at)
            return usage_error("%s is too long: at most %zu bytes", o->variable,
                               sizeof out->password.at);
        out->password.len = strlen(variable);
        memcpy(out->password.at, variable, out->password.len);
    }
    return 0;
}

static int prepare_tls(const struct credential_options *o, bool is_required,
                       struct cli_credentials *out)
{
    char why[1024];

    out->sni = o->sni;
    out->accepts_common_name = true;
    if (o->sni != NULL && !credentials_is_valid_sni(o->sni))
        return usage_error("--from-sni must be a host name of at most %d bytes", CONFIG_HOST_MAX);
    if (!is_required && !credentials_imply_tls(o)) return 0;
    out->tls = tls_client_context_new(o->cacert, o->cert, o->key, why, sizeof why);
    return out->tls != NULL ? 0 : usage_error("%s", why);
}

int import_parse_source_options(const struct raw_source_options *raw, struct import_options *out)
{
    static struct cli_credentials server, sentinel;
    static struct source_address address;
    const struct login_options server_login = {"--from", "SENNIT_FROM_PASSWORD", raw->login.user,
                                               raw->login.password_file};
    const struct login_options sentinel_login = {"--from-sentinel", "SENNIT_FROM_SENTINEL_PASSWORD",
                                                 raw->sentinel_user, raw->sentinel_password_file};
    const bool has_sentinel = out->sentinel_master != NULL;

    if (has_sentinel && out->all_masters)
        return usage_error("import: use either --from-sentinel or --all-masters, not both");
    if (!has_sentinel && (raw->sentinel_user != NULL || raw->sentinel_password_file != NULL))
        return usage_error("import: missing --from-sentinel NAME, the name of the master");
    int exit_code = parse_addresses(raw->from, out, &address);
    if (exit_code == 0) exit_code = prepare_tls(&raw->login, address.uses_tls, &server);
    sentinel = server;
    if (exit_code == 0)
        exit_code = read_login(&server_login, has_sentinel ? NULL : &address, &server);
    if (exit_code == 0 && has_sentinel)
        exit_code = read_login(&sentinel_login, &address, &sentinel);
    if (exit_code != 0) return exit_code;

    out->source = (struct cli_target){out->source_addresses.at[0], &server, NULL};
    out->sentinel_credentials = &sentinel;
    /* A switch stops the writes to all databases, so an import of one database would lose data. */
    if (address.database >= 0 && (out->action == IMPORT_SNAPSHOT || out->action == IMPORT_FOLLOW))
        fprintf(stderr, "sennit: the address names database %lld; all databases are imported\n",
                (long long)address.database);
    return 0;
}
