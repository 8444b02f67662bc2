/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the secret files and the data directory. See config_files.h. */
#include "host/config/config_files.h"
#include "meta/users.h"

#include <errno.h>
#include <grp.h>
#include <libgen.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { USER_MAX = 64, PERMISSIONS_MAX = 256, GROUPS_MAX = 256 };

static void get_user_name(uid_t uid, char out[USER_MAX])
{
    struct passwd entry, *user = NULL;
    char strings[4096];

    if (getpwuid_r(uid, &entry, strings, sizeof strings, &user) == 0 && user != NULL)
        snprintf(out, USER_MAX, "%s", user->pw_name);
    else
        snprintf(out, USER_MAX, "%u", (unsigned)uid);
}

/* Writes the details that explain a denied access, to be appended to an error. Writes an
 * empty string if this process has the access `mode` to `path`. */
static void describe_denied_access(const char *path, int mode, char out[PERMISSIONS_MAX])
{
    char owner[USER_MAX], self[USER_MAX];
    struct stat st;

    out[0] = 0;
    if (access(path, mode) == 0 || errno != EACCES) return;
    get_user_name(geteuid(), self);
    if (stat(path, &st) != 0) {
        snprintf(out, PERMISSIONS_MAX, " (user %s may not enter one of its directories)", self);
        return;
    }
    get_user_name(st.st_uid, owner);
    snprintf(out, PERMISSIONS_MAX, " (owner %s, mode %04o; this process runs as user %s)", owner,
             (unsigned)(st.st_mode & 07777), self);
}

static void warn_if_world_accessible(const char *location, const char *path,
                                     struct config_problems *problems)
{
    struct stat st;

    if (stat(path, &st) == 0 && S_ISREG(st.st_mode) && (st.st_mode & (S_IROTH | S_IWOTH)))
        config_add_warning(problems,
                           "%s: every user has access to %s (mode %04o); run `chmod o-rw` on "
                           "the file",
                           location, path, (unsigned)(st.st_mode & 07777));
}

/* Returns whether `id` is the setting for a second password or cluster secret file, and the first
 * such file is not configured. */
static bool is_first_secret_missing(const struct config *c, enum setting_id id)
{
    return (id == SETTING_SECOND_PASSWORD_FILE && c->password_file[0] == 0) ||
           (id == SETTING_SECOND_CLUSTER_SECRET_FILE && c->secret_file[0] == 0);
}

void config_files_load_secret(const struct config *c, enum setting_id id, struct secret *out,
                              struct config_problems *problems)
{
    char details[PERMISSIONS_MAX], path[CONFIG_PATH_MAX + 1];
    struct config_error why;

    out->len = 0;
    config_format_value(c, id, path, sizeof path);
    if (path[0] == 0) return;
    if (is_first_secret_missing(c, id)) {
        config_add_error(problems, "%s requires %s", config_location(c, id).at,
                         settings[id].name + strlen("second-"));
        return;
    }
    if (!secret_load(path, out, &why)) {
        describe_denied_access(path, R_OK, details);
        config_add_error(problems, "%s: %s%s", config_location(c, id).at, why.text, details);
        return;
    }
    if (secret_looks_mistyped(out))
        config_add_warning(problems,
                           "%s: possible typo in %s: the whole first line is the secret, "
                           "including its quotes, spaces or leading #",
                           config_location(c, id).at, path);
    warn_if_world_accessible(config_location(c, id).at, path, problems);
}

static void load_initial_users(const struct config *c, struct initial_users *out,
                               struct config_problems *problems)
{
    char details[PERMISSIONS_MAX];
    struct config_error why;

    out->len = 0;
    if (c->initial_users_file[0] == 0) return;
    if (!initial_users_load(c->initial_users_file, out, &why)) {
        describe_denied_access(c->initial_users_file, R_OK, details);
        config_add_error(problems, "%s: %s%s", config_location(c, SETTING_INITIAL_USERS_FILE).at,
                         why.text, details);
    } else if (c->max_feature_level < META_FEATURE_USER_LIMITS &&
               meta_users_have_limits((struct bytes){out->record, out->len})) {
        /* An existing cluster ignores the file. meta_leader.c refuses to create a new one. */
        config_add_warning(
            problems,
            "%s: the rules max-clients, max-rate, db= and resetdbs need feature level "
            "%d; to create a cluster, remove those rules or max-feature-level",
            config_location(c, SETTING_INITIAL_USERS_FILE).at, META_FEATURE_USER_LIMITS);
    }
    warn_if_world_accessible(config_location(c, SETTING_INITIAL_USERS_FILE).at,
                             c->initial_users_file, problems);
}

/* Reports an error if the data is in a directory that version 0.1.0 named by mistake.
 * That version read the comment and quotes on the config file's `data` line as part of
 * the path. Starting with an empty directory instead would look like a loss of all
 * data. */
static void check_legacy_data_path(const struct config *c, struct config_problems *problems)
{
    char legacy_path[CONFIG_PATH_MAX + 16], current_path[CONFIG_PATH_MAX + 16];

    if (c->data_verbatim[0] == 0) return;
    snprintf(legacy_path, sizeof legacy_path, "%s/FORMAT", c->data_verbatim);
    snprintf(current_path, sizeof current_path, "%s/FORMAT", c->data);
    if (access(legacy_path, F_OK) != 0 || access(current_path, F_OK) == 0) return;
    config_add_error(problems,
                     "%s: the directory %.250s has no data. sennit 0.1.0 read the comment or "
                     "quotes on that line as part of the name, and kept data in '%.300s'; "
                     "rename that directory to the configured name, then start again",
                     config_location(c, SETTING_DATA).at, c->data, c->data_verbatim);
}

/* Reports an error if the audit log has the same file as another setting. */
static void check_audit_file_is_distinct(const struct config *c, struct config_problems *problems)
{
    char path[CONFIG_PATH_MAX + 1];
    struct stat audit, st;

    if (stat(c->audit_file, &audit) != 0 || !S_ISREG(audit.st_mode)) return;
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (settings[id].kind != SETTING_IS_PATH || id == SETTING_AUDIT_FILE) continue;
        config_format_value(c, id, path, sizeof path);
        if (stat(path, &st) == 0 && st.st_dev == audit.st_dev && st.st_ino == audit.st_ino)
            config_add_error(problems, "%s: %s is also the file of %s; choose another file",
                             config_location(c, SETTING_AUDIT_FILE).at, c->audit_file,
                             settings[id].name);
    }
    warn_if_world_accessible(config_location(c, SETTING_AUDIT_FILE).at, c->audit_file, problems);
}

void config_files_load(const struct config *c, struct config_secrets *out,
                       struct config_problems *problems)
{
    config_files_load_secret(c, SETTING_PASSWORD_FILE, &out->password.first, problems);
    config_files_load_secret(c, SETTING_SECOND_PASSWORD_FILE, &out->password.second, problems);
    config_files_load_secret(c, SETTING_CLUSTER_SECRET_FILE, &out->cluster.first, problems);
    config_files_load_secret(c, SETTING_SECOND_CLUSTER_SECRET_FILE, &out->cluster.second, problems);
    load_initial_users(c, &out->users, problems);
    check_audit_file_is_distinct(c, problems);
    check_legacy_data_path(c, problems);
}

/* ---- access ---- */

static void check_data_directory(const struct config *c, struct config_problems *problems)
{
    char details[PERMISSIONS_MAX], copy[CONFIG_PATH_MAX + 1];
    struct stat st;

    const bool exists = stat(c->data, &st) == 0;
    if (exists && !S_ISDIR(st.st_mode)) {
        config_add_error(problems, "%s: %s is not a directory", config_location(c, SETTING_DATA).at,
                         c->data);
        return;
    }
    memcpy(copy, c->data, sizeof copy);
    const char *directory = exists ? c->data : dirname(copy);
    if (!exists && (stat(directory, &st) == 0 ? !S_ISDIR(st.st_mode) : errno != EACCES)) {
        config_add_error(problems, "%s: the parent directory of %s does not exist; create it first",
                         config_location(c, SETTING_DATA).at, c->data);
    } else if (access(directory, W_OK | X_OK) != 0) {
        const int error = errno;
        describe_denied_access(directory, W_OK | X_OK, details);
        /* Only warn about the default data path: it is relative, and the server may run in a
         * different working directory than this check. */
        const bool is_default = c->sources[SETTING_DATA].origin == CONFIG_FROM_DEFAULT;
        (is_default ? config_add_warning : config_add_error)(
            problems, "%s: cannot write to %s: %s%s", config_location(c, SETTING_DATA).at,
            directory, strerror(error), details);
    }
}

static void check_audit_file(const struct config *c, struct config_problems *problems)
{
    char details[PERMISSIONS_MAX], copy[CONFIG_PATH_MAX + 1];
    struct stat st;

    if (c->audit_file[0] == 0) return;
    memcpy(copy, c->audit_file, sizeof copy);
    const bool exists = stat(copy, &st) == 0;
    const char *path = exists || errno != ENOENT ? copy : dirname(copy);
    const int mode = exists ? W_OK : W_OK | X_OK;
    /* The server creates its data directory before it opens the audit log. */
    const bool is_in_data = !exists && strcmp(path, c->data) == 0;
    if (exists && (S_ISDIR(st.st_mode) || S_ISSOCK(st.st_mode))) {
        config_add_error(problems, "%s: %s is a %s; name a file",
                         config_location(c, SETTING_AUDIT_FILE).at, path,
                         S_ISDIR(st.st_mode) ? "directory" : "socket");
    } else if (!is_in_data && access(path, mode) != 0) {
        const int error = errno;
        describe_denied_access(path, mode, details);
        config_add_error(problems, "%s: cannot write to %s: %s%s",
                         config_location(c, SETTING_AUDIT_FILE).at, path, strerror(error), details);
    }
}

/* Returns whether the mode of a file allows user `uid` to read the file. */
static bool mode_allows_reading(const struct stat *st, uid_t uid)
{
    const struct passwd *user = getpwuid(uid);
    gid_t groups[GROUPS_MAX];
    int n = GROUPS_MAX;

    if (st->st_uid == uid) return (st->st_mode & S_IRUSR) != 0;
    if (user == NULL || getgrouplist(user->pw_name, user->pw_gid, groups, &n) < 0) n = 0;
    for (int i = 0; i < n; i++)
        if (groups[i] == st->st_gid) return (st->st_mode & S_IRGRP) != 0;
    return (st->st_mode & S_IROTH) != 0;
}

/* Warns about files that the owner of the data directory cannot read. The server probably
 * runs as that user, so a check that root runs would otherwise miss the error. */
static void check_data_owner_can_read(const struct config *c, struct config_problems *problems)
{
    char user[USER_MAX], path[CONFIG_PATH_MAX + 1];
    struct stat data, st;

    if (stat(c->data, &data) != 0 || data.st_uid == 0 || data.st_uid == geteuid()) return;
    get_user_name(data.st_uid, user);
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (settings[id].kind != SETTING_IS_PATH || id == SETTING_DATA) continue;
        config_format_value(c, id, path, sizeof path);
        if (stat(path, &st) != 0 || mode_allows_reading(&st, data.st_uid)) continue;
        config_add_warning(problems,
                           "%s: user %s, who owns the data directory, cannot read %s (mode "
                           "%04o); change the owner or group of the file",
                           config_location(c, id).at, user, path, (unsigned)(st.st_mode & 07777));
    }
}

void config_files_check_access(const struct config *c, struct config_problems *problems)
{
    check_data_directory(c, problems);
    check_audit_file(c, problems);
    check_data_owner_can_read(c, problems);
}
