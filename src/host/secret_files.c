/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads the passwords and the cluster secrets. See secret_files.h. */
#include "host/secret_files.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "context/users.h"
#include "host/os/allocation.h"
#include "peer/secrets.h"

/* The secrets from the main file and from the second file, which is used during a rotation. */
struct loaded_secrets {
    struct secret secrets[2];
    char paths[2][CONFIG_PATH_MAX + 1];
    struct config_problems problems; /* Contains only warnings. */
};

struct secret_file_pair {
    enum setting_id ids[2];
    void (*set)(struct server *s, struct bytes first, struct bytes second);
    struct loaded_secrets *current; /* The secrets that the server core is using. */
    struct server *server;
    const struct log *log;
};

struct secret_files {
    struct secret_file_pair passwords, cluster;
};

static struct loaded_secrets *loaded_secrets_new(const struct secret_file_pair *pair,
                                                 const struct config *c)
{
    struct loaded_secrets *l = calloc_or_exit(1, sizeof *l);

    for (size_t i = 0; i < 2; i++)
        config_format_value(c, pair->ids[i], l->paths[i], sizeof l->paths[i]);
    return l;
}

static void free_loaded_secrets(void *loaded)
{
    explicit_bzero(loaded, sizeof(struct loaded_secrets));
    free(loaded);
}

static void load_secret_file(const struct secret_file_pair *pair, const struct config *c,
                             struct loaded_secrets *l, size_t i)
{
    struct stat st;

    if (stat(l->paths[i], &st) != 0 || S_ISREG(st.st_mode)) {
        config_files_load_secret(c, pair->ids[i], &l->secrets[i], &l->problems);
        return;
    }
    for (size_t k = 0; k < 2 && !S_ISDIR(st.st_mode); k++) {
        if (strcmp(l->paths[i], pair->current->paths[k]) != 0) continue;
        l->secrets[i] = pair->current->secrets[k];
        return;
    }
    config_add_error(&l->problems, "--%s: %.800s is not a regular file",
                     settings[pair->ids[i]].name, l->paths[i]);
}

static void *load_secret_pair(void *ctx, const struct config *c, struct config_error *why)
{
    struct loaded_secrets *l = loaded_secrets_new(ctx, c);

    load_secret_file(ctx, c, l, 0);
    load_secret_file(ctx, c, l, 1);
    if (config_has_no_error(&l->problems, why)) return l;
    free_loaded_secrets(l);
    return NULL;
}

static bool install_secret_pair(void *ctx, void *loaded)
{
    struct secret_file_pair *pair = ctx;
    struct loaded_secrets *l = loaded, *old = pair->current;

    if (bytes_equal(secret_bytes(&l->secrets[0]), secret_bytes(&old->secrets[0])) &&
        bytes_equal(secret_bytes(&l->secrets[1]), secret_bytes(&old->secrets[1]))) {
        memcpy(old->paths, l->paths, sizeof old->paths);
        free_loaded_secrets(l);
        return false;
    }
    for (unsigned i = 0; i < l->problems.n_listed; i++)
        log_line(pair->log, LOG_WARNING, l->problems.listed[i].text);
    pair->set(pair->server, secret_bytes(&l->secrets[0]), secret_bytes(&l->secrets[1]));
    pair->current = l;
    free_loaded_secrets(old);
    return true;
}

static void set_passwords(struct server *s, struct bytes first, struct bytes second)
{
    s->config.password = first;
    s->config.password_second = second;
    users_on_password_change(s);
}

static void register_secret_reloader(struct secret_file_pair *pair,
                                     const struct secret_pair *secrets, struct reload *reload,
                                     const char *what)
{
    pair->current = loaded_secrets_new(pair, reload_current_config(reload));
    pair->current->secrets[0] = secrets->first;
    pair->current->secrets[1] = secrets->second;
    reload_register(
        reload, settings[pair->ids[0]].reloads,
        &(struct reloader){what, load_secret_pair, install_secret_pair, free_loaded_secrets, pair});
}

struct secret_files *secret_files_new(struct reload *reload, struct server *server,
                                      const struct config_secrets *secrets, const struct log *log)
{
    struct secret_files *files = malloc_or_exit(sizeof *files);

    *files = (struct secret_files){
        {{SETTING_PASSWORD_FILE, SETTING_SECOND_PASSWORD_FILE}, set_passwords, NULL, server, log},
        {{SETTING_CLUSTER_SECRET_FILE, SETTING_SECOND_CLUSTER_SECRET_FILE},
         server_set_cluster_secrets,
         NULL,
         server,
         log},
    };
    register_secret_reloader(&files->passwords, &secrets->password, reload, "the password files");
    /* A cluster secret can be reloaded only if the server started with one. Servers with and
     * without a secret refuse each other, so a secret cannot be introduced one server at a time. */
    if (secrets->cluster.first.len > 0)
        register_secret_reloader(&files->cluster, &secrets->cluster, reload,
                                 "the cluster secret files");
    return files;
}

void secret_files_free(struct secret_files *files)
{
    free_loaded_secrets(files->passwords.current);
    if (files->cluster.current != NULL) free_loaded_secrets(files->cluster.current);
    free(files);
}
