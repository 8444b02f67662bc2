/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the settings of the extra client ports (base/client_port.h), and derives the addresses
 * that the server advertises for them. */
#include <string.h>

#include "host/config/config.h"
#include "meta/meta.h"

static const struct {
    const char *flag;
    enum setting_id listen, advertise;
} ports[N_CLIENT_PORTS] = {
    [PORT_MAIN] = {"--client", SETTING_CLIENT, SETTING_ADVERTISE_CLIENT},
    [PORT_STANDALONE] = {"--standalone-client", SETTING_STANDALONE_CLIENT,
                         SETTING_ADVERTISE_STANDALONE_CLIENT},
    [PORT_REPLICA] = {"--replica-client", SETTING_REPLICA_CLIENT, SETTING_ADVERTISE_REPLICA_CLIENT},
    [PORT_CLUSTER] = {"--cluster-client", SETTING_CLUSTER_CLIENT, SETTING_ADVERTISE_CLUSTER_CLIENT},
    [PORT_SENTINEL] = {"--sentinel-client", SETTING_SENTINEL_CLIENT,
                       SETTING_ADVERTISE_SENTINEL_CLIENT},
};

const char *config_client_port_flag(enum client_port port)
{
    return ports[port].flag;
}

bool config_has_remote_client_port(const struct config *c)
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (c->extra_client[port].port != 0 && !endpoint_is_loopback(&c->extra_client[port]))
            return true;
    return !endpoint_is_loopback(&c->client);
}

/* Returns the flag of an earlier port that has the same address as `port`, or NULL. */
static const char *find_conflicting_flag(const struct config *c, enum client_port port)
{
    const struct endpoint *address = &c->extra_client[port];

    if (endpoints_overlap(address, &c->client)) return "--client";
    if (endpoints_overlap(address, &c->peer)) return "--peer";
    for (enum client_port other = PORT_FIRST_EXTRA; other < port; other++)
        if (endpoints_overlap(address, &c->extra_client[other])) return ports[other].flag;
    return NULL;
}

static void check_listening_address(const struct config *c, enum client_port port,
                                    struct config_problems *problems)
{
    const struct endpoint *address = &c->extra_client[port];
    const char *other = find_conflicting_flag(c, port);

    if (other != NULL)
        config_add_error(problems, "%s: port %u is also the port of %s; choose another port",
                         config_location(c, ports[port].listen).at, (unsigned)address->port, other);
    if (!c->insecure && c->password_file[0] == 0 && c->initial_users_file[0] == 0 &&
        !endpoint_is_loopback(address))
        config_add_error(problems,
                         "%s: %s is reachable from other machines, and there is no password; "
                         "set --password-file FILE, or --insecure if the network is trusted",
                         config_location(c, ports[port].listen).at, address->host);
    if (port == PORT_SENTINEL && c->present == PRESENT_CLUSTER &&
        c->extra_client[PORT_STANDALONE].port == 0)
        config_add_error(problems,
                         "%s would send Sentinel clients to --client, which looks like a Redis "
                         "Cluster; set --standalone-client HOST:PORT",
                         config_location(c, ports[port].listen).at);
}

/* Derives an advertised address that the operator has not given. A port that listens where the
 * main port does is advertised under the same host. */
static void derive_advertised_address(struct config *c, enum client_port port)
{
    const struct endpoint *address = &c->extra_client[port];
    struct endpoint *advertised = &c->advertise_extra_client[port];

    *advertised = *address;
    if (strcmp(address->host, c->client.host) == 0 ||
        (endpoint_is_wildcard(address) && !endpoint_is_loopback(&c->advertise_client)))
        memcpy(advertised->host, c->advertise_client.host, sizeof advertised->host);
}

static void check_advertised_address(const struct config *c, enum client_port port,
                                     struct config_problems *problems)
{
    const struct endpoint *advertised = &c->advertise_extra_client[port];
    const bool is_given = c->sources[ports[port].advertise].origin != CONFIG_FROM_DEFAULT;
    const enum setting_id id = is_given ? ports[port].advertise : ports[port].listen;
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    if (c->extra_client[port].port == 0)
        config_add_warning(problems, "%s has no effect without %s", config_location(c, id).at,
                           ports[port].flag);
    else if (endpoint_is_wildcard(advertised))
        config_add_error(problems,
                         "%s: others cannot connect to the wildcard address %s; set --%s to an "
                         "address or the host name of this machine",
                         config_location(c, id).at, advertised->host,
                         settings[ports[port].advertise].name);
    else if (strlen(endpoint_format(advertised, text)) > META_ADDRESS_MAX)
        config_add_error(problems, "%s can have at most %d bytes", config_location(c, id).at,
                         META_ADDRESS_MAX);
}

void config_derive_extra_ports(struct config *c, struct config_problems *problems)
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        if (c->extra_client[port].port != 0) check_listening_address(c, port, problems);
        if (c->sources[ports[port].advertise].origin == CONFIG_FROM_DEFAULT)
            derive_advertised_address(c, port);
        if (c->advertise_extra_client[port].port != 0) check_advertised_address(c, port, problems);
    }
}
