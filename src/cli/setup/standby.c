/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the files of a standby from the directory of its source, which is only read.
 *
 * The standby inherits everything that a client sees: the authority, the aliases, the logins and
 * the settings. The standby has its own cluster secret, so the servers of one cluster cannot join
 * the other. The backup's location, key and credentials are its own too. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "cli/setup/files.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"
#include "meta/users.h"

/* This file in authority/ has the standby's name. The settings of the mirror cannot serve for that,
 * because the operator may remove them after a promotion. */
#define NAME_FILE "standby"
#define PASSWORD_FILE "mirror-password"
#define MIRROR_RULES                                                                               \
    "%R~* +@read +select +keyspace|info +keyspace|feed +cluster|nodes +backup|report "             \
    "+backup|unregister +function|dump +acl|dump"

enum { FOLDER_PATH_MAX = CONFIG_PATH_MAX + 32 };

static const char *source_folder(const struct setup *s, const char *folder,
                                 char out[FOLDER_PATH_MAX])
{
    snprintf(out, FOLDER_PATH_MAX, "%s/%s", s->source.dir, folder);
    return out;
}

bool setup_source_has_file(const struct setup *s, const char *folder, const char *name)
{
    char path[FOLDER_PATH_MAX];

    return setup_file_exists(source_folder(s, folder, path), name);
}

static bool read_source_file(struct setup *s, const char *folder, const char *name,
                             struct bytes *out)
{
    char path[FOLDER_PATH_MAX];

    return setup_read_file(s, source_folder(s, folder, path), name, out);
}

static bool copy_source_file(struct setup *s, const char *folder, const char *name)
{
    char path[FOLDER_PATH_MAX];

    return setup_copy_file(s, source_folder(s, folder, path), folder, name);
}

/* ---- checks ---- */

static bool find_source(struct setup *s)
{
    char path[PATH_MAX];

    if (realpath(s->standby_of, path) == NULL)
        return config_error_set(&s->why, "cannot open %.600s: %s", s->standby_of, strerror(errno));
    if (strlen(path) >= sizeof s->source.dir)
        return config_error_set(&s->why, "--standby-of is too long: at most %d bytes",
                                CONFIG_PATH_MAX);
    memcpy(s->source.dir, path, strlen(path) + 1);
    return setup_source_has_file(s, "shared", "sennit.conf") ||
           config_error_set(&s->why,
                            "%.600s has no " SETUP_SHARED_CONFIG "; give --standby-of the --dir "
                            "with which the source was set up",
                            s->standby_of);
}

/* Returns whether `inner` is the location `outer`, or lies in that location. */
static bool is_within(const char *inner, const char *outer)
{
    size_t len = strlen(outer);

    while (len > 0 && outer[len - 1] == '/')
        len--;
    return len > 0 && strncmp(inner, outer, len) == 0 && (inner[len] == 0 || inner[len] == '/');
}

static bool inspect_settings(struct setup *s, struct bytes conf)
{
    char value[CONFIG_PATH_MAX + 1], *slash;

    setup_find_setting(conf, "tls-auth-clients", value, sizeof value);
    s->source.needs_certificate = strcasecmp(value, "yes") == 0;
    setup_find_setting(conf, "cluster-secret-file", s->source.config_dir,
                       sizeof s->source.config_dir);
    if ((slash = strrchr(s->source.config_dir, '/')) == NULL)
        return config_error_set(
            &s->why, "%.600s/" SETUP_SHARED_CONFIG " needs an absolute path in cluster-secret-file",
            s->standby_of);
    *slash = 0;
    if (s->config_dir == NULL) s->config_dir = s->source.config_dir;
    setup_find_setting(conf, "backup-to", value, sizeof value);
    return s->backup_to == NULL ||
           !(is_within(s->backup_to, value) || is_within(value, s->backup_to)) ||
           config_error_set(&s->why,
                            "--backup-to overlaps the source's backup in %.600s; give the standby "
                            "its own location",
                            value);
}

static bool check_host_is_not_in_source(struct setup *s, const struct setup_host *host)
{
    struct buf list = buf_new(s->mem), item = buf_new(s->mem);

    buf_putf(&list, ",%s,%c", s->source.servers, 0);
    buf_put_u8(&item, ',');
    setup_put_endpoint(&item, host, SETUP_CLIENT_PORT);
    buf_putf(&item, ",%c", 0);
    return strcasestr((const char *)list.at, (const char *)item.at) == NULL ||
           config_error_set(&s->why, "%s is a server of the source; a standby needs other hosts",
                            host->address);
}

static bool inspect_servers(struct setup *s, struct bytes profile)
{
    setup_find_setting(profile, "server", s->source.servers, sizeof s->source.servers);
    if (s->source.servers[0] == 0)
        return config_error_set(
            &s->why, "%.600s/admin/profile needs the line `server = HOST:PORT,...`", s->standby_of);
    for (uint32_t i = 0; i < s->n_hosts; i++)
        if (!check_host_is_not_in_source(s, &s->hosts[i])) return false;
    return true;
}

bool setup_inspect_source(struct setup *s)
{
    struct bytes conf, profile, scrape;

    if (!find_source(s) || !read_source_file(s, "shared", "sennit.conf", &conf) ||
        !inspect_settings(s, conf) || !read_source_file(s, "admin", "profile", &profile) ||
        !inspect_servers(s, profile))
        return false;
    s->source.has_old_prometheus = read_source_file(s, "prometheus", "prometheus.yml", &scrape) &&
                                   setup_text_has_line(scrape, "- files: [sennit-targets.yml]");
    snprintf(s->standby_name, sizeof s->standby_name, "standby-%.56s",
             s->kubernetes_namespace != NULL ? s->kubernetes_namespace : s->hosts[0].name);
    return true;
}

bool setup_load_standby_name(struct setup *s)
{
    struct bytes text;

    if (!setup_file_exists("authority", NAME_FILE))
        return s->standby_of == NULL ||
               config_error_set(&s->why, "the first run was without --standby-of; choose a new "
                                         "--dir for the standby");
    if (!setup_read_file(s, "authority", NAME_FILE, &text)) return false;
    setup_find_setting(text, "name", s->standby_name, sizeof s->standby_name);
    return s->standby_of == NULL ||
           config_error_set(&s->why, "the standby exists already; omit --standby-of to add "
                                     "hosts or to renew certificates");
}

/* ---- inherited settings ---- */

/* Returns whether the standby must not take this line of a config file or profile from the
 * source. */
static bool is_own_setting(struct bytes name)
{
    static const char *const prefixes[] = {
        "backup-", "mirror-", "advertise-", "cluster-secret-file", "second-cluster-secret-file",
        "server",  "join",    "members-",   "initial-users-file",  "region",
        "zone",    "name"};

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (bytes_start_with(name, prefixes[i])) return true;
    return false;
}

/* Appends one inherited line. A path in the source's `from` becomes a path in `to`, and the file
 * is copied if the source's folder has it. */
static bool inherit_line(struct setup *s, const char *folder, struct bytes line, const char *from,
                         const char *to, struct buf *out)
{
    char name[CONFIG_NAME_MAX + 1], value[CONFIG_PATH_MAX + 1];
    struct config_line parsed;

    if (bytes_start_with(text_trim(line), "#") || !config_split_line(line, &parsed) ||
        is_own_setting(parsed.name))
        return true;
    snprintf(name, sizeof name, "%.*s", BYTES_ARGS(parsed.name));
    setup_find_setting(line, name, value, sizeof value);
    const char *file = bytes_start_with(bytes_of_str(value), from) ? value + strlen(from) : "";
    if (file[0] != 0 && strcmp(from, to) != 0)
        buf_putf(out, "%s = %s%s\n", name, to, file);
    else
        buf_putf(out, "%.*s\n", BYTES_ARGS(line));
    return file[0] == 0 || strchr(file, '/') != NULL || !setup_source_has_file(s, folder, file) ||
           copy_source_file(s, folder, file);
}

static bool inherit_lines(struct setup *s, const char *folder, const char *name, const char *from,
                          const char *to, struct buf *out)
{
    struct bytes text, line;
    bool ok = read_source_file(s, folder, name, &text);

    while (ok && text_next_line(&text, &line))
        ok = inherit_line(s, folder, line, from, to, out);
    return ok;
}

bool setup_inherit_profile(struct setup *s, const char *user, struct buf *out)
{
    return setup_make_folder(s, user) && inherit_lines(s, user, "profile", "", "", out);
}

bool setup_put_standby_settings(struct setup *s, struct buf *out)
{
    char from[CONFIG_PATH_MAX + 2], to[CONFIG_PATH_MAX + 2];

    snprintf(from, sizeof from, "%s/", s->source.config_dir);
    snprintf(to, sizeof to, "%s/", s->config_dir);
    buf_putf(out, "\n# This cluster is a read-only standby until you promote it.\n");
    buf_putf(out, "mirror-from = %s\nmirror-user = %s\n", s->source.servers, s->standby_name);
    buf_putf(out, "mirror-password-file = %s" PASSWORD_FILE "\nmirror-ca-cert-file = %sca.crt\n",
             to, to);
    if (s->source.needs_certificate)
        buf_putf(out, "mirror-cert-file = %stls.crt\nmirror-key-file = %stls.key\n", to, to);
    buf_putf(out, "\n# These settings are copied from the source.\n");
    return copy_source_file(s, "shared", "ca.crt") &&
           inherit_lines(s, "shared", "sennit.conf", from, to, out);
}

/* ---- the authority and the users ---- */

static bool copy_authority_file(struct setup *s, const char *folder, const char *name,
                                void *context)
{
    (void)folder;
    (void)context;
    return strcmp(name, NAME_FILE) == 0 || strcmp(name, SETUP_NAMESPACE_FILE) == 0 ||
           copy_source_file(s, "authority", name);
}

bool setup_inherit_authority(struct setup *s)
{
    char path[FOLDER_PATH_MAX];
    struct buf text = buf_new(s->mem);

    /* The first call names the source's directory in the error if the key has been moved away. */
    if (!copy_source_file(s, "authority", "ca.key") ||
        !setup_for_each_entry(s, source_folder(s, "authority", path), copy_authority_file, NULL))
        return false;
    buf_putf(&text, "name = %s\n", s->standby_name);
    return setup_write_file(s, "authority", NAME_FILE, buf_bytes(&text), MODE_PRIVATE);
}

static bool create_mirror_user(struct setup *s)
{
    char password[SECRET_DIGITS + 1];
    struct buf command = buf_new(s->mem);

    if (!setup_write_random_secret(s, "shared", PASSWORD_FILE, password)) return false;
    buf_putf(&command, "ACL SETUSER %s reset on ", s->standby_name);
    meta_users_put_hash_rule(&command, '#', bytes_of_str(password));
    buf_putf(&command, " %s\n", MIRROR_RULES);
    return setup_write_file(s, ".", SETUP_MIRROR_USER_FILE, buf_bytes(&command), MODE_PRIVATE);
}

/* The source's users.acl may have old passwords and deleted users. So the standby starts with only
 * the administrator, and gets the other users from the mirror. */
bool setup_create_standby_users(struct setup *s)
{
    struct buf acl = buf_new(s->mem);
    struct bytes text, password;

    if (!read_source_file(s, "admin", "password", &text)) return false;
    if (!text_next_line(&text, &password) || password.len == 0)
        return config_error_set(&s->why, "%.600s/admin/password is empty", s->standby_of);
    buf_putf(&acl, "# The mirror copies the source's users.\nuser default off\nuser admin on ");
    meta_users_put_hash_rule(&acl, '#', password);
    buf_putf(&acl, " ~* &* +@all\n");
    return setup_write_file(s, "shared", "users.acl", buf_bytes(&acl), MODE_PRIVATE) &&
           create_mirror_user(s);
}
