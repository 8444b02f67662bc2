/* SPDX-License-Identifier: Apache-2.0 */
/* Decides who may read the dashboard and /api, which show key names and commands.
 *
 * The request must log in with HTTP Basic, as a user who may run INFO and SLOWLOG GET and
 * read all keys. If `default` is such a user and has no password, no login is needed. Then
 * the danger is DNS rebinding: a web page changes the address of its own host name to this
 * server's address, and the browser then lets the page read the responses. Such a request
 * has the page's host name in its Host field. So the field must be an IP address,
 * localhost, or a name under which this server is advertised.
 *
 * The dashboard shows values only to a user who may see all of them (acl/viewer.h). */
#pragma once

#include "context/context.h"
#include "http/response.h"

/* The remote end of an HTTP connection. */
struct http_client {
    char address[64];
    bool is_trusted;             /* See server_http_on_open(). */
    bool is_certificate_missing; /* See server_http_on_missing_certificate(). */
    bool has_logged_in;
    struct viewer viewer; /* Set by the last successful http_access_check(). */
};

/* Returns true if the client may read the dashboard. Otherwise fills in `refusal`. */
bool http_access_check(struct server *s, struct http_client *client,
                       const struct http_request *request, struct http_response *refusal);
