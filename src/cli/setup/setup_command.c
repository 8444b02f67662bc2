/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help text and the options of `sennit cluster setup`. */
#include "backup/objects/s3/config.h"
#include "backup/objects/s3/text.h"
#include "base/temporary.h"
#include "cli/cert/issue.h"
#include "cli/cli.h"
#include "cli/setup/setup.h"
#include "context/shell_command.h"
#include "host/config/config_load.h"
#include "host/config/text_file.h"
#include "host/os/memory.h"

static const char help[] =
    "usage: sennit cluster setup HOST... [options]\n"
    "       sennit cluster setup HOST... --standby-of DIR [options]\n"
    "       sennit cluster setup --kubernetes NAMESPACE [options]\n"
    "\n"
    "  Writes the files of a production cluster, and prints the next steps. Each HOST\n"
    "  gets a folder with the contents of its /etc/sennit. The cluster requires TLS,\n"
    "  and has the users admin, app and monitor, but no user default. The command\n"
    "  also writes the configuration for Prometheus, and contacts no host.\n"
    "\n"
    "  HOST is the name or IP address by which clients and servers reach a machine. It\n"
    "  may be followed by ,region=REGION and ,zone=ZONE and ,name=SERVER-NAME.\n"
    "\n"
    "  To add a host, run the command again with the same --dir. Existing settings\n"
    "  and secrets are never replaced.\n"
    "\n"
    "  --dir DIR                directory for the files (default sennit-setup)\n"
    "  --standby-of DIR         set up a standby of the cluster with this --dir; the\n"
    "                           standby gets its settings, certificate authority and\n"
    "                           passwords, but needs its own --dir and --backup-to\n"
    "  --backup-to LOCATION     keep a continuous, encrypted backup in\n"
    "                           s3://BUCKET/PREFIX, or in a directory that all\n"
    "                           servers share\n"
    "  --s3-credentials FILE    keys and region or endpoint_url for the backup, in\n"
    "                           the format of ~/.aws/credentials\n"
    "  --alias NAME             another name for all certificates, such as that of a\n"
    "                           load balancer; may be repeated\n"
    "  --renew                  issue new certificates for all hosts\n"
    "  --config-dir DIR         where the servers keep the files (default /etc/sennit)\n"
    "  --kubernetes NAMESPACE   write DIR/secret.yaml for the Kubernetes manifests\n"
    "\n"
    "example: set up three hosts, and add a fourth later\n"
    "  sennit cluster setup db1 db2 db3 --backup-to s3://backups/sennit \\\n"
    "      --s3-credentials s3-credentials\n"
    "  sennit cluster setup db4\n";

/* Checks a value that sennit.conf and the printed commands contain without quotes. */
static bool check_plain_value(const char *option, const char *value, struct config_error *why)
{
    enum { VALUE_MAX = 1024 };

    if (strlen(value) > VALUE_MAX)
        return config_error_set(why, "%s is too long: at most %d bytes", option, VALUE_MAX);
    if (!text_is_printable(bytes_of_str(value)) || strpbrk(value, " \t\r\n\"'`#;$&|<>()\\") != NULL)
        return config_error_set(
            why, "%s must not contain white space, quotes or any of #;$&|<>()\\", option);
    return true;
}

static bool check_backup_location(const char *location, struct config_error *why)
{
    char error[OBJECT_ERROR_MAX];

    if (!check_plain_value("--backup-to", location, why)) return false;
    if (strncmp(location, "s3://", 5) == 0)
        return s3_location_check(location, error) ||
               config_error_set(why, "--backup-to: %.800s", error);
    return location[0] == '/' ||
           config_error_set(why, "--backup-to must be s3://BUCKET/PREFIX or an absolute path");
}

static bool has_s3_value(const struct setup *s, const char *name)
{
    return s3_profile_value(buf_bytes(&s->s3_credentials), "default", name).len > 0;
}

static bool load_s3_credentials(struct setup *s)
{
    const char *path = s->s3_credentials_file;
    const char *problem = config_read_text_file(path, &s->s3_credentials);

    if (problem != NULL) return config_error_set(&s->why, "cannot read %.600s: %s", path, problem);
    if (!has_s3_value(s, "credential_process") &&
        !(has_s3_value(s, "aws_access_key_id") && has_s3_value(s, "aws_secret_access_key")))
        return config_error_set(&s->why,
                                "%.600s needs the line [default], followed by aws_access_key_id "
                                "and aws_secret_access_key, or by credential_process",
                                path);
    return has_s3_value(s, "region") || has_s3_value(s, "endpoint_url") ||
           config_error_set(&s->why,
                            "%.600s needs `region = REGION` for Amazon S3, or `endpoint_url = URL` "
                            "for another server",
                            path);
}

static bool check_options(struct setup *s)
{
    const struct cert_request aliases = {.kind = CERT_SERVER,
                                         .name = "server",
                                         .hosts = s->aliases.items,
                                         .n_hosts = (size_t)s->aliases.n};

    if (s->kubernetes_namespace != NULL && s->host_args.n > 0)
        return config_error_set(&s->why, "--kubernetes takes a namespace, and no hosts");
    if (s->config_dir != NULL && s->config_dir[0] != '/')
        return config_error_set(&s->why, "--config-dir must be an absolute path");
    return cert_request_check(&aliases, &s->why) &&
           (s->config_dir == NULL || check_plain_value("--config-dir", s->config_dir, &s->why)) &&
           (s->backup_to == NULL || check_backup_location(s->backup_to, &s->why)) &&
           (s->s3_credentials_file == NULL || load_s3_credentials(s));
}

static int parse_options(struct setup *s, int n, const char *const *args)
{
    const struct cli_option options[] = {
        {"--dir", .value = &s->dir, .value_hint = "a directory"},
        {"--standby-of", .value = &s->standby_of, .value_hint = "a directory"},
        {"--backup-to", .value = &s->backup_to, .value_hint = "a location"},
        {"--s3-credentials", .value = &s->s3_credentials_file, .value_hint = "a file"},
        {"--alias", .values = &s->aliases, .value_hint = "a host name"},
        {"--renew", .flag = &s->renew},
        {"--config-dir", .value = &s->config_dir, .value_hint = "a directory"},
        {"--kubernetes", .value = &s->kubernetes_namespace, .value_hint = "a namespace"},
        {0}};

    if (cli_parse_args("cluster setup", options, NULL, n, args, &s->host_args) != 0) return 2;
    if (strlen(s->dir) > CONFIG_PATH_MAX)
        return usage_error("cluster setup: --dir is too long: at most %d bytes", CONFIG_PATH_MAX);
    return check_options(s) ? 0 : usage_error("cluster setup: %s", s->why.text);
}

static int run_and_print(struct setup *s)
{
    static char dir[CONFIG_PATH_MAX + 1];
    struct buf quoted = buf_new(s->mem);
    size_t len = strlen(s->dir);

    while (len > 1 && s->dir[len - 1] == '/')
        len--;
    memcpy(dir, s->dir, len);
    s->dir = dir;
    const int code = setup_run(s);
    if (code != 0) return code;
    const bool is_quoted = shell_put_operand(&quoted, bytes_of_str(dir));
    buf_put_u8(&quoted, 0);
    setup_print_next_steps(s, is_quoted ? (const char *)quoted.at + strlen(" ") : "DIR");
    return 0;
}

int command_cluster_setup(int n, const char *const *args)
{
    static struct setup s = {.dir = "sennit-setup"}; /* Too large for the stack. */

    if (print_help_if_requested(help, n, args)) return 0;
    struct mem heap = memory_malloc_allocator();
    s.mem = temporary_mem_new(&heap);
    s.s3_credentials = buf_new(s.mem);
    int code = parse_options(&s, n, args);
    if (code == 0) code = run_and_print(&s);
    temporary_mem_free(s.mem);
    return code;
}
