/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the files that servers need: their settings, secrets and certificates. */
#include <errno.h>
#include <stdlib.h>

#include "cli/cert/issue.h"
#include "cli/setup/files.h"

enum { CERTIFICATE_NAMES_MAX = 2 * CLI_ARGS_MAX };

/* ---- shared files ---- */

static void put_client_settings(const char *dir, struct buf *out)
{
    buf_putf(out, "\n# Every port requires TLS.\n");
    buf_putf(out, "tls-cert-file = %s/tls.crt\ntls-key-file = %s/tls.key\n", dir, dir);
    buf_putf(out, "tls-ca-cert-file = %s/ca.crt\n", dir);
    buf_putf(out, "\n# Client libraries try another server only after a closed connection.\n"
                  "disconnect-on-outage = yes\n");
}

/* Appends the settings that a standby does not take from its source. */
static void put_own_settings(const struct setup *s, const char *dir, struct buf *out)
{
    const char *off = s->backup_to != NULL ? "" : "# ";

    buf_putf(out, "\n# Only servers with this secret can join the cluster.\n");
    buf_putf(out, "cluster-secret-file = %s/cluster-secret\n", dir);
    buf_putf(out, "\n# The first users of the cluster. Change users with ACL SETUSER.\n");
    buf_putf(out, "initial-users-file = %s/users.acl\n", dir);
    buf_putf(out,
             "\n# A continuous, encrypted backup that can restore any time of the last week.\n");
    buf_putf(out, "%sbackup-to = %s\n", off,
             s->backup_to != NULL ? s->backup_to : "s3://BUCKET/PREFIX");
    buf_putf(out, "%sbackup-keep = 168h\n%sbackup-key-file = %s/backup.key\n", off, off, dir);
    buf_putf(out, "%sbackup-credentials-file = %s/" SETUP_S3_CREDENTIALS "\n", off, dir);
}

static bool write_shared_settings(struct setup *s)
{
    const char *dir = s->config_dir != NULL ? s->config_dir : "/etc/sennit";
    struct buf conf = buf_new(s->mem);

    buf_putf(&conf, "# The settings below are equal on all servers. See `man sennit.conf`.\n");
    if (s->standby_of == NULL)
        put_client_settings(dir, &conf);
    else if (!setup_put_standby_settings(s, &conf))
        return false;
    put_own_settings(s, dir, &conf);
    return setup_write_file(s, "shared", "sennit.conf", buf_bytes(&conf), MODE_PRIVATE);
}

bool setup_create_shared_files(struct setup *s)
{
    const struct cert_request authority = {.kind = CERT_AUTHORITY, .dir = "authority"};
    char secret[SECRET_DIGITS + 1];

    return setup_make_folder(s, "authority") &&
           (s->standby_of != NULL ? setup_inherit_authority(s) : cert_issue(&authority, &s->why)) &&
           setup_make_folder(s, "shared") && setup_copy_authority(s, "shared", "ca.crt") &&
           setup_write_random_secret(s, "shared", "cluster-secret", secret) &&
           setup_write_random_secret(s, "shared", "backup.key", secret) && write_shared_settings(s);
}

static bool add_s3_credentials(struct setup *s, const char *folder)
{
    return s->s3_credentials_file == NULL || setup_file_exists(folder, SETUP_S3_CREDENTIALS) ||
           setup_write_file(s, folder, SETUP_S3_CREDENTIALS, buf_bytes(&s->s3_credentials),
                            MODE_PRIVATE);
}

/* ---- certificates ---- */

/* Reads the saved aliases into `out`, one per line, and adds and saves those of --alias. */
static bool merge_aliases(struct setup *s, struct buf *out)
{
    struct bytes saved = {0};

    if (setup_file_exists("authority", "aliases") &&
        !setup_read_file(s, "authority", "aliases", &saved))
        return false;
    buf_set(out, saved);
    if (out->len > 0 && out->at[out->len - 1] != '\n') buf_put_u8(out, '\n');
    const size_t saved_len = out->len;
    for (int i = 0; i < s->aliases.n; i++)
        if (!setup_text_has_line(buf_bytes(out), s->aliases.items[i]))
            buf_putf(out, "%s\n", s->aliases.items[i]);
    return out->len == saved_len ||
           setup_write_file(s, "authority", "aliases", buf_bytes(out), MODE_PUBLIC);
}

/* Issues folder/tls.crt for a host, or for all pods if `host` is NULL. */
static bool issue_certificate(struct setup *s, const struct setup_host *host, const char *folder)
{
    const char *names[CERTIFICATE_NAMES_MAX];
    struct cert_request request = {.kind = CERT_SERVER,
                                   .dir = "authority",
                                   .name = "sennit-server",
                                   .out_dir = folder,
                                   .hosts = names,
                                   .overwrite = true};
    struct buf text = buf_new(s->mem);
    char *rest;

    if (!merge_aliases(s, &text)) return false;
    if (host != NULL)
        buf_putf(&text, "%s\n", host->address);
    else
        setup_put_pod_names(s, &text);
    buf_put_u8(&text, 0);
    for (const char *name = strtok_r((char *)text.at, " \t\r\n", &rest); name != NULL;
         name = strtok_r(NULL, " \t\r\n", &rest)) {
        if (request.n_hosts == CERTIFICATE_NAMES_MAX)
            return config_error_set(&s->why,
                                    "too many names for a certificate: at most %d; remove some "
                                    "from authority/aliases",
                                    CERTIFICATE_NAMES_MAX);
        names[request.n_hosts++] = name;
    }
    return cert_issue(&request, &s->why);
}

/* ---- a server's folder ---- */

/* Returns how many hosts, from the start of the list, a new server has in its `join`. The first
 * servers list each other and wait for `sennit cluster init`, except that a single server creates
 * its cluster itself. A later server lists only members, so it can never create a cluster. */
static uint32_t count_join_hosts(const struct setup *s)
{
    uint32_t n = 0;

    if (s->is_first_run) return s->n_hosts > 1 ? s->n_hosts : 0;
    while (n < s->n_hosts && n < SERVER_JOIN_MAX && !s->hosts[n].is_new)
        n++;
    return n;
}

static void put_host_settings(const struct setup *s, const struct setup_host *host, struct buf *out)
{
    const uint32_t n_join = count_join_hosts(s);

    buf_putf(out, "name = %s\n", host->name);
    if (host->region[0] != 0) buf_putf(out, "region = %s\n", host->region);
    if (host->zone[0] != 0) buf_putf(out, "zone = %s\n", host->zone);
    buf_putf(out, "client = %s:%d\nadvertise-client = ",
             strchr(host->address, ':') != NULL ? "[::]" : "0.0.0.0", SETUP_CLIENT_PORT);
    setup_put_endpoint(out, host, SETUP_CLIENT_PORT);
    buf_putf(out, "\nadvertise-peer = ");
    setup_put_endpoint(out, host, SETUP_PEER_PORT);
    if (n_join > 0) buf_putf(out, "\njoin = ");
    setup_put_endpoints(s, n_join, SETUP_PEER_PORT, out);
    buf_putf(out, "\n\n");
}

struct new_folder {
    char path[sizeof ".new-XXXXXX"];
    const struct setup_host *host; /* NULL for the pods, which get such settings as variables. */
};

static bool copy_shared_file(struct setup *s, const char *shared, const char *name, void *context)
{
    const struct new_folder *to = context;
    const mode_t mode = strcmp(name, "ca.crt") == 0 ? MODE_PUBLIC : MODE_PRIVATE;
    struct buf text = buf_new(s->mem);
    struct bytes content;

    if (!setup_read_file(s, shared, name, &content)) return false;

    if (to->host != NULL && strcmp(name, "sennit.conf") == 0) put_host_settings(s, to->host, &text);
    buf_put(&text, content.at, content.len);
    return setup_write_file(s, to->path, name, buf_bytes(&text), mode);
}

static bool write_server_folder(struct setup *s, const struct setup_host *host, const char *folder)
{
    struct new_folder new = {".new-XXXXXX", host};

    if (setup_file_exists(".", folder))
        return add_s3_credentials(s, folder) && (!s->renew || issue_certificate(s, host, folder));
    if (mkdtemp(new.path) == NULL)
        return config_error_set(&s->why, "cannot create %s: %s", folder, strerror(errno));
    const bool ok = setup_for_each_entry(s, "shared", copy_shared_file, &new) &&
                    issue_certificate(s, host, new.path);
    return setup_publish_folder(s, new.path, folder, ok);
}

bool setup_write_server_folders(struct setup *s)
{
    if (!add_s3_credentials(s, "shared")) return false;
    if (s->kubernetes_namespace != NULL) return write_server_folder(s, NULL, SETUP_PODS_FOLDER);
    for (uint32_t i = 0; i < s->n_hosts; i++)
        if (!write_server_folder(s, &s->hosts[i], s->hosts[i].address)) return false;
    return true;
}
