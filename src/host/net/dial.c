/* SPDX-License-Identifier: Apache-2.0 */
/* Opens outgoing connections to peers. The host name is resolved, and its addresses are
 * tried in order. Each address gets an equal share of DIAL_TIMEOUT_MS, so that an
 * unreachable address does not use up the time for the others. */
#include <string.h>

#include "host/net/name_lookup.h"
#include "host/net/net.h"
#include "host/os/allocation.h"

void dial_free_state(struct host_conn *c)
{
    if (c->addresses != NULL) freeaddrinfo(c->addresses);
    c->addresses = c->current_address = c->next_address = NULL;
    if (c->lookup != NULL) name_lookup_cancel(c->lookup);
    c->lookup = NULL;
}

/* Moves on to the next address after a failed connect, or reports the failure if no
 * address is left. A socket cannot be reused after a failed connect, so it is closed and
 * replaced. */
static void try_next_address(struct host_conn *c, int error)
{
    c->error = error;
    if (c->next_address == NULL) {
        conn_report_lost(c, uv_strerror(error));
        return;
    }
    c->must_try_next_address = true;
    uv_close((uv_handle_t *)&c->tcp, conn_on_handle_closed);
}

static void on_connect_done(uv_connect_t *req, int status)
{
    struct host_conn *c = req->data;

    if (c->state != CONN_DIALING || c->must_try_next_address) return;
    if (status != 0) {
        try_next_address(c, status);
        return;
    }
    conn_on_connected(c);
}

void dial_again_without_tls(struct host_conn *c)
{
    c->state = CONN_DIALING;
    c->has_fallen_back = true;
    c->next_address = c->current_address;
    try_next_address(c, UV_EPROTO);
}

void dial_on_timeout(struct host_conn *c)
{
    if (c->lookup != NULL)
        conn_report_lost(c, "host name lookup timed out");
    else if (!c->must_try_next_address)
        try_next_address(c, UV_ETIMEDOUT);
}

void dial_next_address(struct host_conn *c)
{
    const struct addrinfo *to = c->next_address;
    uint64_t n = 0;

    for (const struct addrinfo *a = c->addresses; a != NULL; a = a->ai_next)
        n++;
    conn_set_deadline(c, DIAL_TIMEOUT_MS / n);
    c->current_address = c->next_address;
    c->next_address = to->ai_next;
    const int error = uv_tcp_connect(&c->connect, &c->tcp, to->ai_addr, on_connect_done);
    if (error != 0) try_next_address(c, error);
}

static void on_name_resolved(void *ctx, struct addrinfo *addresses, const char *error)
{
    struct host_conn *c = ctx;

    c->lookup = NULL;
    if (error != NULL) {
        conn_report_lost(c, error);
        return;
    }
    exit_unless_allocated(addresses);
    c->addresses = c->next_address = addresses;
    dial_next_address(c);
}

void dial_begin(struct host_conn *c, const char *address)
{
    struct endpoint to;

    c->address = strdup(address);
    exit_unless_allocated(c->address);
    conn_set_deadline(c, DIAL_TIMEOUT_MS);
    /* The address came from another server, and may be invalid. */
    if (!endpoint_parse(bytes_of_str(address), &to)) {
        conn_fail_later(c, UV_EINVAL);
        return;
    }
    c->lookup = name_lookup_start(c->net->uv, to.host, to.port, on_name_resolved, c);
}
