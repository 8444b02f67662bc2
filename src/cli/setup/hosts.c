/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the list of hosts from the existing folders and from arguments of the form
 * HOST[,name=NAME][,region=REGION][,zone=ZONE]. */
#include <arpa/inet.h>
#include <stdio.h>
#include <strings.h>

#include "cli/cert/issue.h"
#include "cli/setup/files.h"

static const char *const reserved_names[] = {"admin",           "app",     "authority",
                                             SETUP_PODS_FOLDER, "monitor", "prometheus",
                                             "secret.yaml",     "shared",  SETUP_MIRROR_USER_FILE};

static bool is_reserved(const char *name)
{
    for (size_t i = 0; i < sizeof reserved_names / sizeof *reserved_names; i++)
        if (strcasecmp(name, reserved_names[i]) == 0) return true;
    return false;
}

static bool append_host(struct setup *s, const struct setup_host *host)
{
    if (s->n_hosts == SETUP_HOSTS_MAX)
        return config_error_set(&s->why, "too many hosts: at most %d", SETUP_HOSTS_MAX);
    s->hosts[s->n_hosts++] = *host;
    return true;
}

/* ---- existing hosts ---- */

static bool add_existing_host(struct setup *s, const char *parent, const char *folder,
                              void *context)
{
    struct setup_host host = {.is_new = false};
    struct bytes text;

    (void)parent;
    (void)context;
    if (is_reserved(folder) || !setup_file_exists(folder, "sennit.conf")) return true;
    if (!setup_read_file(s, folder, "sennit.conf", &text)) return false;
    snprintf(host.address, sizeof host.address, "%s", folder);
    setup_find_setting(text, "name", host.name, sizeof host.name);
    setup_find_setting(text, "region", host.region, sizeof host.region);
    setup_find_setting(text, "zone", host.zone, sizeof host.zone);
    return append_host(s, &host);
}

bool setup_find_existing_hosts(struct setup *s)
{
    return setup_for_each_entry(s, ".", add_existing_host, NULL);
}

/* ---- arguments ---- */

static bool parse_address(struct setup *s, const char *arg, size_t len, struct setup_host *host)
{
    const char *const address = host->address;
    const struct cert_request request = {
        .kind = CERT_SERVER, .name = "server", .hosts = &address, .n_hosts = 1};

    if (len > CONFIG_HOST_MAX)
        return config_error_set(&s->why, "a host name is too long: at most %d bytes",
                                CONFIG_HOST_MAX);
    memcpy(host->address, arg, len);
    if (strpbrk(address, "*@/") != NULL || address[0] == '-' ||
        !cert_request_check(&request, &s->why))
        return config_error_set(&s->why,
                                "'%s' is not a host name or an IP address; examples without a "
                                "port: db1, db1.example.com, 10.0.0.1",
                                address);
    if (is_reserved(address))
        return config_error_set(&s->why,
                                "the folder %s has another use; give the host's full name or "
                                "its IP address",
                                address);
    return true;
}

static bool parse_attribute(struct setup *s, struct bytes text, struct setup_host *host)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-";
    const char *const keys[] = {"name=", "region=", "zone="};
    char *const fields[] = {host->name, host->region, host->zone};

    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (!bytes_start_with(text, keys[i])) continue;
        const char *value = (const char *)text.at + strlen(keys[i]);
        const size_t len = text.len - strlen(keys[i]);
        if (len == 0 || len > CONFIG_NAME_MAX || strspn(value, allowed) != len)
            return config_error_set(&s->why,
                                    "%s: %s needs 1 to %d letters, digits, '_', '.' or '-'",
                                    host->address, keys[i], CONFIG_NAME_MAX);
        snprintf(fields[i], CONFIG_NAME_MAX + 1, "%.*s", (int)len, value);
        return true;
    }
    return config_error_set(&s->why,
                            "%s: expected name=, region= or zone= after a comma; separate hosts "
                            "with spaces",
                            host->address);
}

static bool parse_host(struct setup *s, const char *arg, struct setup_host *host)
{
    size_t len = strcspn(arg, ",");

    if (!parse_address(s, arg, len, host)) return false;
    while (arg[len] == ',') {
        arg += len + 1;
        len = strcspn(arg, ",");
        if (!parse_attribute(s, (struct bytes){(const uint8_t *)arg, len}, host)) return false;
    }
    return true;
}

/* Names a server after the first label of its host name, or after its IP address. */
static void derive_name(struct setup_host *host)
{
    struct in_addr unused;
    const bool is_ip = strchr(host->address, ':') != NULL ||
                       inet_pton(AF_INET, host->address, &unused) == 1;
    const size_t len = strcspn(host->address, is_ip ? "" : ".");

    snprintf(host->name, sizeof host->name, "%.*s", (int)len, host->address);
    for (char *colon; (colon = strchr(host->name, ':')) != NULL;)
        *colon = '-';
}

static bool conflicts(const char *given, const char *existing)
{
    return given[0] != 0 && strcmp(given, existing) != 0;
}

static bool check_repeated_host(struct setup *s, const struct setup_host *host,
                                const struct setup_host *known)
{
    if (known->is_new) return config_error_set(&s->why, "%s is listed twice", host->address);
    if (conflicts(host->name, known->name) || conflicts(host->region, known->region) ||
        conflicts(host->zone, known->zone))
        return config_error_set(&s->why,
                                "%s already has another name, region or zone; edit its sennit.conf "
                                "to change them",
                                known->address);
    return true;
}

static bool add_host(struct setup *s, const char *arg)
{
    struct setup_host host = {.is_new = true};

    if (!parse_host(s, arg, &host)) return false;
    for (uint32_t i = 0; i < s->n_hosts; i++)
        if (strcasecmp(host.address, s->hosts[i].address) == 0)
            return check_repeated_host(s, &host, &s->hosts[i]);
    if (!s->is_first_run && setup_file_exists(".", host.address))
        return config_error_set(&s->why, "%s exists, but has no sennit.conf; move it away first",
                                host.address);
    if (host.name[0] == 0) derive_name(&host);
    for (const struct setup_host *other = s->hosts; other < s->hosts + s->n_hosts; other++) {
        if (strcmp(host.name, other->name) == 0)
            return config_error_set(
                &s->why, "%s and %s would both be named %s; add ,name=NAME to the second",
                other->address, host.address, host.name);
        if ((host.region[0] == 0) != (other->region[0] == 0))
            return config_error_set(&s->why,
                                    "only one of %s and %s has a region; give every host a region, "
                                    "as in db1,region=eu",
                                    other->address, host.address);
    }
    return append_host(s, &host);
}

bool setup_add_hosts(struct setup *s)
{
    if (!s->is_first_run && s->n_hosts == 0)
        return config_error_set(&s->why, "no host has a folder any more, so a new host has no "
                                         "cluster to join; use a new --dir for a new cluster");
    for (int i = 0; i < s->host_args.n; i++)
        if (!add_host(s, s->host_args.items[i])) return false;
    return !s->is_first_run || s->n_hosts <= SERVER_JOIN_MAX ||
           config_error_set(&s->why,
                            "a new cluster has at most %d hosts; add the others in a second run",
                            SERVER_JOIN_MAX);
}

/* ---- endpoints ---- */

void setup_put_endpoint(struct buf *out, const struct setup_host *host, uint16_t port)
{
    struct endpoint endpoint = {.port = port};
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    memcpy(endpoint.host, host->address, sizeof endpoint.host);
    buf_putf(out, "%s", endpoint_format(&endpoint, text));
}

void setup_put_endpoints(const struct setup *s, uint32_t n, uint16_t port, struct buf *out)
{
    for (uint32_t i = 0; i < n; i++) {
        if (i > 0) buf_put_u8(out, ',');
        setup_put_endpoint(out, &s->hosts[i], port);
    }
}
