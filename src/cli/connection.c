/* SPDX-License-Identifier: Apache-2.0 */
/* Combines the connection flags, the variables and the profile. See connection.h. */
#include "cli/connection.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/address_list.h"
#include "libclient/hints.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"

static bool is_admin_socket(const struct connection *c)
{
    return c->addresses.n == 1 && c->addresses.at[0].port == 0;
}

static bool profile_lists_all_addresses(const struct connection *c)
{
    for (uint32_t i = 0; i < c->addresses.n; i++)
        if (!address_list_contains(&c->profile.servers, &c->addresses.at[i])) return false;
    return true;
}

/* Returns 0, or 2 after printing a usage error if the command could be meant for `sennit up`. */
static int refuse_ambiguous_target(const struct connection *c)
{
    if (c->addresses.n > 0 || c->profile_flag != NULL) return 0;
    const struct endpoint local = {"127.0.0.1", profile_find_local_cluster(c->profile.path)};
    if (local.port == 0 || address_list_contains(&c->profile.servers, &local)) return 0;
    return usage_error("`sennit up` is running, but the profile %s names another cluster; add "
                       "--server 127.0.0.1:%u for the local cluster, or --profile %s for the other",
                       c->profile.path, (unsigned)local.port, c->profile.path);
}

/* Reads the profile, if there is one, and decides whether the command uses it. */
static int load_profile(struct connection *c)
{
    char path[PATH_MAX];

    /* The admin socket needs no login, and must work even if the profile is broken. */
    if (job_mode_is_enabled() || is_admin_socket(c)) return 0;
    c->has_profile = profile_locate(c->profile_flag, path);
    if (!c->has_profile) return 0;
    if (profile_read(path, &c->profile) != 0) return 2;
    c->uses_profile = profile_lists_all_addresses(c);
    return refuse_ambiguous_target(c);
}

static void describe_profile_in_errors(const struct connection *c, const char *flag)
{
    const char *servers = c->profile.values[PROFILE_SERVER];

    if (c->uses_profile)
        hints_add_note("using the profile %s (server = %s)", c->profile.path,
                       servers[0] != 0 ? servers : DEFAULT_ADDRESS);
    else if (c->has_profile)
        hints_add_note("not using the profile %s, which does not list the address of %s",
                       c->profile.path, flag);
}

static int parse_addresses_and_load_profile(struct connection *c, const char *flag)
{
    const char *problem = c->server != NULL && c->addresses.n == 0
                              ? address_list_parse(&c->addresses, c->server)
                              : NULL;

    return problem != NULL ? usage_error("%s %s", flag, problem) : load_profile(c);
}

int connection_find_backup(struct connection *c, const char *command, const char **location,
                           const char **key_file)
{
    const struct profile *p = &c->profile;

    if (!c->has_profile && parse_addresses_and_load_profile(c, "--server") != 0) return 2;
    if (!c->uses_profile || p->lines[PROFILE_BACKUP_TO] == 0)
        return usage_error("%s: missing directory; name one, or set backup-to in this cluster's "
                           "profile; see `sennit %s --help`",
                           command, command);
    *location = p->values[PROFILE_BACKUP_TO];
    if (*key_file == NULL && p->lines[PROFILE_BACKUP_KEY_FILE] != 0)
        *key_file = p->values[PROFILE_BACKUP_KEY_FILE];
    if (p->lines[PROFILE_BACKUP_CREDENTIALS_FILE] != 0)
        check(setenv("AWS_SHARED_CREDENTIALS_FILE", p->values[PROFILE_BACKUP_CREDENTIALS_FILE],
                     0) == 0);
    return 0;
}

/* Fills *out. Sets *completed to c->login with the values of the variables and the profile. */
static int load_target(struct connection *c, const char *flag, struct credential_options *completed,
                       struct cli_target *out)
{
    if (parse_addresses_and_load_profile(c, flag) != 0) return 2;
    describe_profile_in_errors(c, flag);
    if (c->addresses.n == 0 && c->uses_profile) c->addresses = c->profile.servers;
    if (c->addresses.n == 0) check(address_list_parse(&c->addresses, DEFAULT_ADDRESS) == NULL);
    *out = (struct cli_target){c->addresses.at[0], &c->credentials, &c->addresses};
    if (is_admin_socket(c) && !job_mode_is_enabled()) c->credentials.admin_socket = c->addresses.at;

    *completed = c->login;
    if (!credentials_complete(completed, c->uses_profile ? &c->profile.login : NULL,
                              &c->credentials) ||
        (c->uses_profile && profile_check_files(&c->profile, completed) != 0))
        return 2;
    if (credentials_read_files(completed, &c->credentials)) return 0;
    hints_print_notes(stderr);
    return 2;
}

int connection_load_side(struct connection *c, const char *flag, struct cli_target *out)
{
    struct credential_options completed;

    return load_target(c, flag, &completed, out);
}

int connection_require_named_profile(const struct connection *c, const char *flag)
{
    if (c->profile_flag == NULL || !c->has_profile || c->uses_profile) return 0;
    return usage_error("the profile %s does not list the address of %s, so its login is not sent "
                       "there; add the address to its `server` line, or omit one of the options",
                       c->profile.path, flag);
}

int connection_load(struct connection *c, struct cli_target *out)
{
    struct hint_options hints = {.server = c->server, .profile = c->profile_flag};

    if (load_target(c, "--server", &hints.completed, out) != 0 ||
        connection_require_named_profile(c, "--server") != 0)
        return 2;
    hints.is_address_fixed = c->uses_profile || is_admin_socket(c);
    hints.login = hints.is_address_fixed ? c->login : hints.completed;
    hints_set_options(&hints);
    return 0;
}
