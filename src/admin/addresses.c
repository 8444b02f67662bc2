/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses which of a server's client ports (base/client_port.h) a discovery reply names.
 *
 * A client of the main port gets only main ports, and a client of the Cluster port gets only
 * Cluster ports. All other clients get the standalone port as the master, and the replica ports as
 * replicas. Those two ports always report the same role, so a client's ROLE check agrees with
 * SENTINEL for every keyspace, and also during an election. For a server that lacks the port, the
 * reply names the most similar port that the server has. */
#include "admin/admin.h"
#include "meta/record.h"

struct bytes address_of_port(const struct server *s, struct server_id id, enum client_port port)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    if (id.v == s->identity.server.v)
        return port == PORT_MAIN ? s->config.advertise_client : s->config.advertise_extra[port];
    if (server == NULL) return (struct bytes){NULL, 0};
    return meta_text_bytes(port == PORT_MAIN ? &server->client_address
                                             : &server->extra_addresses[port]);
}

bool address_is_listed(const struct server *s, struct server_id id, enum client_port via)
{
    return via == PORT_MAIN || address_of_port(s, id, via).len > 0;
}

void address_as_node(const struct server *s, struct server_id id, enum client_port via,
                     struct host_port *out)
{
    if (via != PORT_MAIN && address_is_listed(s, id, via))
        admin_parse_address(address_of_port(s, id, via), out);
    else
        admin_client_address(s, id, out);
}

void address_as_master(const struct server *s, struct server_id id, enum client_port via,
                       struct host_port *out)
{
    address_as_node(s, id, via == PORT_MAIN || via == PORT_CLUSTER ? via : PORT_STANDALONE, out);
}

void address_as_replica(const struct server *s, struct server_id id, enum client_port via,
                        struct host_port *out)
{
    if (via != PORT_MAIN && via != PORT_CLUSTER && address_is_listed(s, id, PORT_REPLICA))
        address_as_node(s, id, PORT_REPLICA, out);
    else
        address_as_master(s, id, via, out);
}
