/* SPDX-License-Identifier: Apache-2.0 */
/* The ports on which a server accepts Redis clients. Every port other than the main port is an
 * extra port: it is optional, and imitates exactly one kind of Redis server. */
#pragma once

/* The order of these values is part of the stored and the wire format. */
enum client_port {
    PORT_MAIN = 0,   /* --client, which imitates what --present selects. */
    PORT_STANDALONE, /* A standalone Redis master. */
    PORT_REPLICA,    /* A replica of a standalone Redis master. */
    PORT_CLUSTER,    /* A master of a Redis Cluster. */
    PORT_SENTINEL,   /* A Redis Sentinel. */
    N_CLIENT_PORTS,
    PORT_FIRST_EXTRA = PORT_STANDALONE,
};
