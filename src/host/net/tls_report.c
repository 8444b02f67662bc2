/* SPDX-License-Identifier: Apache-2.0 */
/* Counts and logs TLS events, and supplies the counters to INFO and the metrics. The
 * functions are declared in tls_state.h and host/loop.h. */
#include <stdio.h>

#include "context/log_repeats.h"
#include "host/loop_state.h"

/* The port of an incoming connection is random, but that of a dialed one names a peer. */
static uint64_t subject_of(const struct host_conn *c, const char *text)
{
    const uint64_t subject = notice_of(c->address, text) + c->kind;

    return conn_is_dialed(c) ? subject + notice_of("", c->address) : subject;
}

void tls_report_failure(struct host_conn *c, const struct tls_error *error)
{
    struct loop *loop = c->loop;
    const bool is_peer = c->kind == CONN_PEER;
    const char *kind = c->kind == CONN_HTTP ? "HTTP" : "client";

    loop->tls.n_failed[error->cause]++;
    if (!loop_event(loop, "tls failed", c->id.v, error->cause)) return;
    notice_event(loop->server, is_peer ? NOTICE_REFUSED : NOTICE_CLIENT,
                 subject_of(c, error->text), LOG_WARNING,
                 "TLS failed on the %s connection %s %s: %s", is_peer ? "peer" : kind,
                 conn_is_dialed(c) ? "to" : "from", c->address, error->text);
}

void tls_report_fallback(struct host_conn *c)
{
    if (!loop_event(c->loop, "tls fallback", c->id.v, 0)) return;
    notice_event(c->loop->server, NOTICE_REFUSED, subject_of(c, "fallback"), LOG_INFO,
                 "connecting to %s in plain text: that server does not use TLS, and "
                 "tls-peers is allow",
                 c->address);
}

void tls_report_open(struct host_conn *c, bool is_open)
{
    struct loop_tls *t = &c->loop->tls;
    uint32_t *n = &t->n_open[c->kind == CONN_PEER][c->tls != NULL];

    if (c->kind == CONN_ADMIN) return;
    *n = is_open ? *n + 1 : *n - 1;
    t->n_plain_text += is_open && c->tls == NULL;
}

bool loop_tls_text(const struct loop *loop, const char *name, char *out, size_t out_bytes)
{
    const struct loop_tls *t = &loop->tls;
    uint64_t n_unfinished = 0;

    if (t->credentials == NULL) return false;
    for (size_t i = 0; i < TLS_ROLES; i++)
        n_unfinished += t->roles[i].n;
    const struct {
        const char *name;
        uint64_t value;
    } values[] = {
        {"tls_clients_encrypted", t->n_open[false][true]},
        {"tls_clients_plain_text", t->n_open[false][false]},
        {"tls_peers_encrypted", t->n_open[true][true]},
        {"tls_peers_plain_text", t->n_open[true][false]},
        {"tls_plain_text_connections", t->n_plain_text},
        {"tls_handshakes", t->n_completed},
        {"tls_handshakes_unfinished", n_unfinished},
        {"tls_failures_certificate", t->n_failed[TLS_CAUSE_CERTIFICATE]},
        {"tls_failures_no_certificate", t->n_failed[TLS_CAUSE_NO_CERTIFICATE]},
        {"tls_failures_rejected", t->n_failed[TLS_CAUSE_REJECTED]},
        {"tls_failures_protocol", t->n_failed[TLS_CAUSE_PROTOCOL]},
        {"tls_failures_plain_text", t->n_failed[TLS_CAUSE_PLAIN_TEXT]},
        {"tls_failures_unfinished", t->n_failed[TLS_CAUSE_UNFINISHED]},
        {"tls_failures_overload", t->n_failed[TLS_CAUSE_OVERLOAD]},
    };
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++)
        if (strcmp(name, values[i].name) == 0)
            return snprintf(out, out_bytes, "%llu", (unsigned long long)values[i].value) >
                   0;
    return false;
}
