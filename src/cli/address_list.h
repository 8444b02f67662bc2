/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the value of --server: one or more HOST:PORT addresses, or the path of an admin socket. */
#pragma once

#include "libclient/cluster_link.h"

#define DEFAULT_ADDRESS "127.0.0.1:6379"

/* Returns whether `text` is the path of a socket, which has a slash and is not a URL. */
bool address_is_socket_path(struct bytes text);
/* Appends one address or path. Returns NULL, or the problem. */
MUST_USE const char *address_list_add(struct address_list *list, struct bytes text);
/* Appends a path, or addresses that commas or spaces separate. Returns NULL, or the problem. */
MUST_USE const char *address_list_parse(struct address_list *list, const char *text);
bool address_list_contains(const struct address_list *list, const struct endpoint *address);
