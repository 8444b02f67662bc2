/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the directory of `sennit cluster setup`, or extends an existing one. See setup.h. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#include "cli/setup/files.h"
#include "libclient/report.h"

static bool list_servers(struct setup *s)
{
    if (s->kubernetes_namespace != NULL) return setup_add_pods(s);
    return (s->is_first_run || setup_find_existing_hosts(s)) && setup_add_hosts(s);
}

static bool write_server_and_client_files(struct setup *s)
{
    if (!setup_write_server_folders(s) || !setup_write_profiles(s) || !setup_write_prometheus(s))
        return false;
    s->needs_s3_credentials = s->backup_to != NULL && strncmp(s->backup_to, "s3://", 5) == 0 &&
                              !setup_file_exists("shared", SETUP_S3_CREDENTIALS);
    return s->kubernetes_namespace == NULL || setup_write_kubernetes_secrets(s);
}

/* ---- the first run ---- */

static bool write_all_files(struct setup *s)
{
    return setup_create_shared_files(s) &&
           (s->standby_of != NULL ? setup_create_standby_users(s) : setup_create_users(s)) &&
           (s->kubernetes_namespace == NULL ||
            setup_write_file(s, "authority", SETUP_NAMESPACE_FILE,
                             bytes_of_str(s->kubernetes_namespace), MODE_PUBLIC)) &&
           write_server_and_client_files(s);
}

static bool refuse_entry(struct setup *s, const char *folder, const char *name, void *context)
{
    (void)context;
    return config_error_set(
        &s->why, "%.400s contains %.200s, but no " SETUP_SHARED_CONFIG "; choose a new --dir",
        folder, name);
}

static int create_directory(struct setup *s)
{
    char temporary[PATH_MAX];

    if (s->renew || (s->host_args.n == 0 && s->kubernetes_namespace == NULL))
        return usage_error("cluster setup: %s has no cluster yet; %s", s->dir,
                           s->renew ? "give the --dir of the first run"
                                    : "list the hosts, as in `sennit cluster setup db1 db2 db3`");
    if (!list_servers(s) || (s->standby_of != NULL && !setup_inspect_source(s)) ||
        (access(s->dir, F_OK) == 0 && !setup_for_each_entry(s, s->dir, refuse_entry, NULL)))
        return usage_error("cluster setup: %s", s->why.text);

    const int original = open(".", O_PATH | O_CLOEXEC);
    snprintf(temporary, sizeof temporary, "%s.new-XXXXXX", s->dir);
    if (original < 0 || mkdtemp(temporary) == NULL)
        return print_problem("cluster setup: cannot create %s: %s", s->dir, strerror(errno));
    const bool ok = chdir(temporary) == 0 ? write_all_files(s)
                                          : config_error_set(&s->why, "%s", strerror(errno));
    if (fchdir(original) != 0)
        return print_problem("cluster setup: %s; delete %s", strerror(errno), temporary);
    close(original);
    if (setup_publish_folder(s, temporary, s->dir, ok)) return 0;
    return print_problem("cluster setup: %s; nothing was written", s->why.text);
}

/* ---- later runs ---- */

/* Fails if a saved file differs from the option's value `given`. */
static bool check_file_is_unchanged(struct setup *s, const char *folder, const char *name,
                                    struct bytes given, const char *advice)
{
    struct bytes saved;

    return !setup_file_exists(folder, name) ||
           (setup_read_file(s, folder, name, &saved) &&
            (bytes_equal(saved, given) ||
             config_error_set(&s->why, "%s/%s has other contents; %s", folder, name, advice)));
}

static bool check_settings_are_unchanged(struct setup *s, struct bytes conf)
{
    char saved[CONFIG_PATH_MAX + 1], given[CONFIG_PATH_MAX + 32];
    const char *option = NULL;

    setup_find_setting(conf, "backup-to", saved, sizeof saved);
    if (s->backup_to != NULL && strcmp(s->backup_to, saved) != 0) option = "--backup-to";
    if (s->config_dir != NULL) {
        setup_find_setting(conf, "cluster-secret-file", saved, sizeof saved);
        snprintf(given, sizeof given, "%s/", s->config_dir);
        if (!bytes_start_with(bytes_of_str(saved), given)) option = "--config-dir";
    }
    return option == NULL ||
           config_error_set(&s->why,
                            "%s differs from " SETUP_SHARED_CONFIG "; to change the setting, edit "
                            "that file and the sennit.conf of every server",
                            option);
}

/* Fails if an option contradicts the first run, because existing files are never rewritten. */
static bool check_options_match(struct setup *s)
{
    const char *namespace = s->kubernetes_namespace;
    struct bytes conf;

    if (!setup_read_file(s, "shared", "sennit.conf", &conf) ||
        !check_settings_are_unchanged(s, conf))
        return false;
    if (setup_file_exists("authority", SETUP_NAMESPACE_FILE) != (namespace != NULL))
        return config_error_set(&s->why,
                                "the first run was %s --kubernetes; repeat that, or "
                                "choose a new --dir",
                                namespace != NULL ? "without" : "with");
    return (namespace == NULL ||
            check_file_is_unchanged(s, "authority", SETUP_NAMESPACE_FILE, bytes_of_str(namespace),
                                    "choose a new --dir for another namespace")) &&
           (s->s3_credentials_file == NULL ||
            check_file_is_unchanged(s, "shared", SETUP_S3_CREDENTIALS,
                                    buf_bytes(&s->s3_credentials),
                                    "to change the credentials, replace that file and its copy "
                                    "for every server"));
}

/* Fails if --alias has a new name that the existing certificates would lack. */
static bool check_aliases_are_known(struct setup *s)
{
    struct bytes saved = {0};
    bool ok = !setup_file_exists("authority", "aliases") ||
              setup_read_file(s, "authority", "aliases", &saved);

    for (int i = 0; ok && !s->renew && i < s->aliases.n; i++)
        ok = setup_text_has_line(saved, s->aliases.items[i]) ||
             config_error_set(&s->why, "the existing certificates lack %.300s; add --renew",
                              s->aliases.items[i]);
    return ok;
}

static int extend_directory(struct setup *s)
{
    const int fd = open(s->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0 || fchdir(fd) != 0)
        return print_problem("cluster setup: cannot open %s: %s", s->dir, strerror(errno));
    /* The lock lasts until the process exits. NFS may refuse the lock. */
    (void)flock(fd, LOCK_EX);
    if (!setup_load_standby_name(s) || !check_options_match(s) || !list_servers(s) ||
        !check_aliases_are_known(s))
        return usage_error("cluster setup: in %s: %s", s->dir, s->why.text);
    if (write_server_and_client_files(s)) return 0;
    return print_problem("cluster setup: in %s: %s; fix that, and run the command again", s->dir,
                         s->why.text);
}

int setup_run(struct setup *s)
{
    s->is_first_run = !setup_file_exists(s->dir, SETUP_SHARED_CONFIG);
    return s->is_first_run ? create_directory(s) : extend_directory(s);
}
