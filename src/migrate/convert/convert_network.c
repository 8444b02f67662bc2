/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the addresses and the TLS options of a redis.conf.
 *
 * The converted configuration never lets more clients connect than Redis did. The peer and HTTP
 * ports, which Redis does not have, therefore stay on loopback. */
#include <stdio.h>

#include "migrate/convert/convert_state.h"

enum { REDIS_PORT = 6379 };

static struct endpoint make_endpoint(const char *host, int64_t port)
{
    struct endpoint e = {.port = (uint16_t)port};

    host += host[0] == '-'; /* The '-' makes the address optional in Redis. */
    if (strcmp(host, "*") == 0) host = "0.0.0.0";
    if (strcmp(host, "::*") == 0) host = "::";
    snprintf(e.host, sizeof e.host, "%s", host);
    return e;
}

static void add_endpoint_setting(struct config_conversion *c, const char *directives,
                                 const char *name, struct endpoint e)
{
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&e, text);
    convert_add_setting(c, directives, name, text);
}

/* Returns the first address of `bind` that is not loopback, or else the first address. */
static struct endpoint choose_bind_address(struct config_conversion *c,
                                           const struct redis_conf_line *bind, int64_t port)
{
    if (bind == NULL) return make_endpoint("*", port);
    struct endpoint chosen = make_endpoint(conf_line_arg(bind, 0), port);
    uint32_t required = 0;

    for (uint32_t i = 0; i < bind->n_args; i++) {
        const struct endpoint e = make_endpoint(conf_line_arg(bind, i), port);
        if (endpoint_is_loopback(&chosen) && !endpoint_is_loopback(&e)) chosen = e;
        required += conf_line_arg(bind, i)[0] != '-';
    }
    if (required > 1 || (bind->n_args > 1 && !endpoint_is_loopback(&chosen)))
        convert_warn(c, bind,
                     "a server listens on one address, which is now %s; for several, "
                     "set `client` to a host name that has all the addresses",
                     chosen.host);
    return chosen;
}

/* Decides whether clients on other machines may connect without a password. */
static void convert_protected_mode(struct config_conversion *c, const struct redis_conf_line *bind,
                                   struct endpoint *client)
{
    const bool is_protected = convert_get_bool(c, "protected-mode", true);

    if (endpoint_is_loopback(client)) return;
    if (!c->needs_no_password) {
        if (c->nopass_user != NULL)
            convert_warn(c, c->nopass_user,
                         "a user with `nopass` can log in only from loopback; give the "
                         "user a password");
    } else if (is_protected) {
        convert_warn(c, bind,
                     "there is no password, so the server listens only on loopback, like "
                     "Redis in protected mode; for other machines, set `password-file` "
                     "and `client`");
        *client = make_endpoint("127.0.0.1", client->port);
    } else {
        convert_warn(c, convert_find_line(c, "protected-mode"),
                     "as in Redis, everybody who can reach the port has access without a "
                     "password; set `password-file`, and remove `insecure`");
        convert_add_setting(c, "protected-mode", "insecure", "yes");
    }
}

static void add_peer_and_http_settings(struct config_conversion *c, int64_t port)
{
    const int direction = port + CONFIG_PEER_PORT_OFFSET <= UINT16_MAX ? 1 : -1;

    buf_putf(&c->settings, "# To add servers, use an address that they can reach, and "
                           "set cluster-secret-file.\n");
    add_endpoint_setting(
        c, "", "peer",
        make_endpoint("127.0.0.1", port + (int64_t)direction * CONFIG_PEER_PORT_OFFSET));
    buf_putf(&c->settings, "# Metrics and health checks need no password.\n");
    add_endpoint_setting(
        c, "", "http",
        make_endpoint("127.0.0.1", port + (int64_t)direction * CONFIG_HTTP_PORT_OFFSET));
}

static void convert_announced_address(struct config_conversion *c, const struct endpoint *client)
{
    const bool in_cluster = convert_get_bool(c, "cluster-enabled", false);
    const bool has_tls_port = c->has_tls && convert_get_number(c, "cluster-announce-tls-port",
                                                               UINT16_MAX, 0) != 0;
    const char *host_name = in_cluster ? "cluster-announce-ip" : "replica-announce-ip";
    const char *port_name = !in_cluster    ? "replica-announce-port"
                            : has_tls_port ? "cluster-announce-tls-port"
                                           : "cluster-announce-port";
    const struct redis_conf_line *host = convert_find_line(c, host_name);
    const int64_t port = convert_get_number(c, port_name, UINT16_MAX, 0);
    const bool has_host = host != NULL && host->args[0].len > 0;
    char directives[64];

    if (!has_host && port == 0) return;
    if (!has_host && endpoint_is_wildcard(client)) {
        convert_mark_translated(c, port_name);
        convert_warn(c, convert_find_line(c, port_name),
                     "not translated; set `advertise-client` to a host and this port");
        return;
    }
    snprintf(directives, sizeof directives, "%s %s", host_name, port_name);
    add_endpoint_setting(c, directives, "advertise-client",
                         make_endpoint(has_host ? conf_line_arg(host, 0) : client->host,
                                       port != 0 ? port : client->port));
}

/* Makes the server look like the same kind of Redis. Some programs choose their key names or their
 * database by what the server reports, and would miss their migrated data. */
static void convert_presentation(struct config_conversion *c)
{
    const bool in_cluster = convert_get_bool(c, "cluster-enabled", false);

    if (!in_cluster)
        buf_putf(&c->settings, "# For Sentinel clients, also set sentinel-client and "
                               "sentinel-master-name.\n");
    convert_add_setting(c, "cluster-enabled", "present", in_cluster ? "cluster" : "single");
}

static void convert_tls_protocols(struct config_conversion *c)
{
    const struct redis_conf_line *line = convert_find_line(c, "tls-protocols");

    if (line == NULL || line->args[0].len == 0) return;
    const bool has_tls_1_2 = strcasestr(conf_line_arg(line, 0), "TLSv1.2") != NULL;
    const bool has_tls_1_3 = strcasestr(conf_line_arg(line, 0), "TLSv1.3") != NULL;
    const char *value = has_tls_1_2 == has_tls_1_3 ? "TLSv1.2 TLSv1.3"
                        : has_tls_1_2              ? "TLSv1.2"
                                                   : "TLSv1.3";

    if (line->args[0].len != strlen(value) || !(has_tls_1_2 || has_tls_1_3))
        convert_warn(c, line, "clients must use one of: %s", value);
    convert_add_setting(c, "tls-protocols", "tls-protocols", value);
}

static void convert_passphrase(struct config_conversion *c, const char *directive,
                               const char *variable)
{
    const struct redis_conf_line *line = convert_find_line(c, directive);

    if (line == NULL || line->args[0].len == 0) return;
    convert_mark_translated(c, directive);
    convert_warn(c, line, "the passphrase is not printed; set the variable %s for the server",
                 variable);
}

static void convert_tls_options(struct config_conversion *c, int64_t plain_port)
{
    static const char *const between_servers[] = {"tls-replication", "tls-cluster"};

    /* If no certificate is configured, this setting makes the server refuse to start. */
    convert_add_setting(c, "tls-port", "tls-clients", "require");
    if (convert_next_line(c, NULL, "tls-auth-clients") == NULL) {
        buf_putf(&c->settings, "# The default of Redis.\n");
        convert_add_setting(c, "", "tls-auth-clients", "yes");
    }
    convert_add_setting(c, "tls-replication tls-cluster", "tls-peers", "off");
    for (size_t i = 0; i < 2; i++)
        if (convert_get_bool(c, between_servers[i], false))
            convert_warn(c, convert_find_line(c, between_servers[i]),
                         "before you add servers, set `tls-peers` to require, with a "
                         "certificate that covers the peer address and has the usages serverAuth "
                         "and clientAuth (`tls-peer-cert-file`, or else `tls-cert-file`)");
    convert_tls_protocols(c);
    if (plain_port != 0)
        convert_warn(c, convert_find_line(c, "tls-port"),
                     "a server has one client port, so the plain text port %lld is "
                     "dropped; `tls-clients = allow` accepts both kinds of client",
                     (long long)plain_port);
    convert_passphrase(c, "tls-key-file-pass", "SENNIT_TLS_KEY_FILE_PASS");
    convert_passphrase(c, "tls-client-key-file-pass", "SENNIT_TLS_PEER_KEY_FILE_PASS");
}

void convert_network(struct config_conversion *c)
{
    const int64_t plain_port = convert_get_number(c, "port", UINT16_MAX, REDIS_PORT);
    const int64_t tls_port = convert_get_number(c, "tls-port", UINT16_MAX, 0);
    const int64_t port = tls_port != 0 ? tls_port : plain_port;
    const struct redis_conf_line *bind = NULL;
    struct endpoint client = make_endpoint("127.0.0.1", port != 0 ? port : REDIS_PORT);

    for (const struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, "bind")) != NULL;)
        bind = l;
    c->has_tls = tls_port != 0;
    if (port == 0 || (bind != NULL && (bind->n_args == 0 || bind->args[0].len == 0)))
        convert_warn(c, port == 0 ? convert_find_line(c, "port") : bind,
                     "Redis does not listen on TCP, but sennit listens on 127.0.0.1, "
                     "which every local user can reach%s",
                     c->needs_no_password ? "; set `password-file`" : "");
    else
        client = choose_bind_address(c, bind, port);
    convert_protected_mode(c, bind, &client);
    add_endpoint_setting(c, "bind port tls-port", "client", client);
    if (!endpoint_is_loopback(&client) || port + CONFIG_PEER_PORT_OFFSET > UINT16_MAX)
        add_peer_and_http_settings(c, client.port);
    convert_announced_address(c, &client);
    convert_presentation(c);
    if (c->has_tls) convert_tls_options(c, plain_port);
}
