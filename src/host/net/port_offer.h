/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a server give up its default HTTP port to another server on the same machine.
 *
 * The operator never chose a default HTTP port, and may have chosen the same number for
 * something else. With client ports 6379, 7379 and 8379, the first server's HTTP port is
 * the third server's client port. The third server must start in any order.
 *
 * So a server that holds a default port also offers it, by listening on an abstract Unix
 * socket that is named after the port. Such a name belongs to the network namespace, as
 * the port does, and disappears with the process. A server that finds one of its own
 * ports in use connects to that name. The holder closes the port and then the connection.
 * Only root and the holder's own user may request a port. */
#pragma once

#include <stdint.h>

/* Offers `port`. Returns a non-blocking socket that becomes readable when the port is
 * requested, or -1 if the offer cannot be made. */
int port_offer_open(uint16_t port);
/* Accepts a request. Returns a descriptor to close once the port is free, or -1 if there
 * is no permitted request. */
int port_offer_accept(int offer_fd);
/* Requests `port`, and waits at most two seconds for the holder. Returns true if the
 * caller should try the port again. Returns false immediately if there is no offer. */
bool port_offer_request(uint16_t port);
