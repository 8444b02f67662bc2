/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit cluster setup` writes the files of a production cluster into one directory:
 *
 *    authority/              the certificate authority, and the names of --alias
 *    shared/                 the files and settings that are equal on all servers
 *    HOST/                   a server's /etc/sennit: shared/, its own settings and its certificate
 *    admin/ app/ monitor/    each user's password and profile
 *    prometheus/             the configuration, the alert rules and the list of servers
 *
 * With --kubernetes, all pods share the folder kubernetes/, and secret.yaml holds the folders.
 * With --standby-of, prometheus/ has only the list of servers, and mirror-user.acl has the command
 * that creates the mirror's user in the source.
 *
 * The directory is the only state. A later run finds the existing hosts by their folders, and
 * builds a new host's folder from shared/, so it includes the operator's changes. That run checks
 * all input first, and replaces only the lists of servers and, with --renew, the certificates.
 *
 * A new directory and each host's folder are built under a temporary name, and renamed when they
 * are complete. Paths are relative to the directory, which is the working directory meanwhile.
 * Functions that return bool write the cause of a failure to `why`. */
#pragma once

#include "host/config/config.h"
#include "libclient/arg_list.h"

enum {
    SETUP_HOSTS_MAX = 256,
    SETUP_CLIENT_PORT = 6379,
    SETUP_HTTP_PORT = SETUP_CLIENT_PORT + CONFIG_HTTP_PORT_OFFSET,
    SETUP_PEER_PORT = SETUP_CLIENT_PORT + CONFIG_PEER_PORT_OFFSET,
};

#define SETUP_SHARED_CONFIG "shared/sennit.conf"
#define SETUP_S3_CREDENTIALS "s3-credentials"
#define SETUP_PODS_FOLDER "kubernetes"
#define SETUP_MIRROR_USER_FILE "mirror-user.acl"
/* The directory remembers its namespace, because the certificate and the profiles contain it. */
#define SETUP_NAMESPACE_FILE "namespace"

struct setup_host {
    char address[CONFIG_HOST_MAX + 1]; /* A host name or an IP address; also the folder's name. */
    char name[CONFIG_NAME_MAX + 1], region[CONFIG_NAME_MAX + 1], zone[CONFIG_NAME_MAX + 1];
    bool is_new;
};

/* Describes the cluster of --standby-of. */
struct setup_source {
    char dir[CONFIG_PATH_MAX + 1]; /* An absolute path. */
    char config_dir[CONFIG_PATH_MAX + 1];
    char servers[SETUP_HOSTS_MAX * CONFIG_ENDPOINT_TEXT_MAX]; /* Separated by commas. */
    bool needs_certificate;  /* Clients must present a certificate. */
    bool has_old_prometheus; /* prometheus.yml reads only the source's list of servers. */
};

struct setup {
    /* The options. An absent option is NULL. */
    const char *dir, *config_dir, *backup_to, *s3_credentials_file, *kubernetes_namespace;
    const char *standby_of; /* Allowed only in the first run. */
    struct arg_list host_args, aliases;
    bool renew;

    /* A temporary allocator (base/temporary.h). The buffers are freed together when the run ends. */
    struct mem *mem;
    struct buf s3_credentials; /* The contents of s3_credentials_file. */
    bool is_first_run;
    bool needs_s3_credentials; /* The backup goes to S3, but shared/ has no credentials. */
    struct setup_host hosts[SETUP_HOSTS_MAX]; /* The existing hosts come first. */
    uint32_t n_hosts;
    struct setup_source source;
    /* Names the mirror's user and the standby's job in Prometheus. Empty unless the directory is
     * that of a standby. */
    char standby_name[CONFIG_NAME_MAX + 1];
    struct config_error why;
};

/* The contents of packaging/monitoring/sennit.rules.yml. */
extern const struct bytes setup_alert_rules;

/* ---- setup.c ---- */

/* Creates or extends the directory, and returns the exit code. */
int setup_run(struct setup *s);

/* ---- hosts.c ---- */

/* Adds the hosts that already have a folder to s->hosts. */
MUST_USE bool setup_find_existing_hosts(struct setup *s);
/* Parses s->host_args, and adds the hosts that are new. */
MUST_USE bool setup_add_hosts(struct setup *s);
/* Appends "HOST:PORT". */
void setup_put_endpoint(struct buf *out, const struct setup_host *host, uint16_t port);
/* Appends the endpoints of the first `n` hosts, separated by commas. */
void setup_put_endpoints(const struct setup *s, uint32_t n, uint16_t port, struct buf *out);

/* ---- servers.c ---- */

/* Creates authority/ and shared/, except for the users. */
MUST_USE bool setup_create_shared_files(struct setup *s);
/* Saves the aliases and the S3 credentials, creates the folders of the new hosts, and renews the
 * other certificates if requested. */
MUST_USE bool setup_write_server_folders(struct setup *s);

/* ---- logins.c ---- */

/* Creates a folder with a password for each user, and shared/users.acl. */
MUST_USE bool setup_create_users(struct setup *s);
/* Writes each user's profile, or updates the list of servers in an existing profile. */
MUST_USE bool setup_write_profiles(struct setup *s);

/* ---- standby.c ---- */

/* Fills s->source and s->standby_name, and checks the hosts and options against the source. */
MUST_USE bool setup_inspect_source(struct setup *s);
/* Reads s->standby_name in a later run, and refuses --standby-of. */
MUST_USE bool setup_load_standby_name(struct setup *s);
/* Returns whether the source's directory has folder/name. */
bool setup_source_has_file(const struct setup *s, const char *folder, const char *name);
/* Copies the source's authority/. */
MUST_USE bool setup_inherit_authority(struct setup *s);
/* Appends the mirror's settings and the source's, and copies the files that the latter name. */
MUST_USE bool setup_put_standby_settings(struct setup *s, struct buf *out);
/* Appends a user's profile from the source without its servers and its backup, and copies the
 * files that the profile names. */
MUST_USE bool setup_inherit_profile(struct setup *s, const char *user, struct buf *out);
/* Writes shared/users.acl, and the mirror's login to the source. */
MUST_USE bool setup_create_standby_users(struct setup *s);

/* ---- prometheus.c ---- */

/* Creates prometheus/ in the first run, and writes the list of servers. */
MUST_USE bool setup_write_prometheus(struct setup *s);

/* ---- kubernetes.c ---- */

/* Checks the namespace, and fills s->hosts with the pods of packaging/kubernetes/sennit.yaml. */
MUST_USE bool setup_add_pods(struct setup *s);
/* Appends the names of the pods' certificate, one per line. */
void setup_put_pod_names(const struct setup *s, struct buf *out);
/* Writes secret.yaml from the folders. */
MUST_USE bool setup_write_kubernetes_secrets(struct setup *s);

/* ---- next_steps.c ---- */

/* Prints what the run has written, and the commands that the operator runs next. `dir` is s->dir,
 * quoted for a shell. */
void setup_print_next_steps(const struct setup *s, const char *dir);
