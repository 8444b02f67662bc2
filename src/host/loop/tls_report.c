/* SPDX-License-Identifier: Apache-2.0 */
/* Counts and logs TLS events, and supplies the counters to INFO and the metrics. The
 * functions are declared in loop_state.h and loop.h. */
#include <stdio.h>

#include "context/notice.h"
#include "host/loop/loop_state.h"
#include "peer/events.h"

/* Returns the key by which TLS log lines are rate-limited. The key includes the remote port only
 * for an outgoing connection, because the port of an incoming connection is random. */
static uint64_t tls_notice_subject(enum conn_kind kind, bool is_dialed, const char *address,
                                   const char *text)
{
    const uint64_t subject = notice_subject_of_address(address, text) + kind;

    return is_dialed ? subject + notice_subject_of_address("", address) : subject;
}

static enum peer_tls_failure peer_failure_of(const struct tls_error *error)
{
    switch (error->cause) {
    case TLS_CAUSE_CERTIFICATE:
        return error->flaw == TLS_FLAW_AUTHORITY ? PEER_TLS_OTHER_UNTRUSTED
               : error->flaw == TLS_FLAW_DATES   ? PEER_TLS_OTHER_EXPIRED
                                                 : PEER_TLS_OTHER_INVALID;
    case TLS_CAUSE_REJECTED:
        return error->flaw == TLS_FLAW_AUTHORITY ? PEER_TLS_OWN_UNTRUSTED
               : error->flaw == TLS_FLAW_DATES   ? PEER_TLS_OWN_EXPIRED
                                                 : PEER_TLS_OWN_INVALID;
    case TLS_CAUSE_PLAIN_TEXT: return PEER_TLS_PLAIN_TEXT;
    case TLS_CAUSE_PROTOCOL: return PEER_TLS_PROTOCOL;
    /* A server that hangs or stops also leaves a handshake unfinished. */
    case TLS_CAUSE_UNFINISHED:
    case TLS_CAUSE_OVERLOAD:
    case TLS_CAUSE_NO_CERTIFICATE:
    case TLS_CAUSES: break;
    }
    return PEER_TLS_OK;
}

void tls_report_failure(struct loop *loop, struct conn_id id, enum conn_kind kind,
                        const char *address, const struct tls_error *error)
{
    const bool is_peer = kind == CONN_PEER, is_dialed = id.v % 2 == 0;
    const char *name = kind == CONN_HTTP ? "HTTP" : "client";

    loop->tls.n_failed[error->cause]++;
    if (!loop_begin_event(loop, "tls failed", id.v, error->cause)) return;
    notice_log_event(loop->server, is_peer ? NOTICE_REFUSED : NOTICE_CLIENT_CLOSED,
                     tls_notice_subject(kind, is_dialed, address, error->text), LOG_WARNING,
                     "TLS failed on the %s connection %s %s: %s", is_peer ? "peer" : name,
                     is_dialed ? "to" : "from", address, error->text);
    if (is_peer && is_dialed) server_peer_tls_failed(loop->server, id, peer_failure_of(error));
}

void tls_report_fallback(struct host_conn *c)
{
    struct loop *loop = CONTAINER_OF(c->net, struct loop, net);

    if (!loop_begin_event(loop, "tls fallback", c->id.v, 0)) return;
    notice_log_event(loop->server, NOTICE_REFUSED,
                     tls_notice_subject(c->kind, true, c->address, "fallback"), LOG_INFO,
                     "connecting to %s in plain text: that server does not use TLS, and "
                     "tls-peers is allow",
                     c->address);
}

void tls_count_open_conn(struct loop *loop, enum conn_kind kind, bool uses_tls, bool is_open)
{
    struct tls_counts *t = &loop->tls;
    uint32_t *n = &t->n_open[kind == CONN_PEER][uses_tls];

    if (kind == CONN_ADMIN) return;
    *n = is_open ? *n + 1 : *n - 1;
    t->n_plain_text += is_open && !uses_tls;
}

bool loop_get_tls_info_field(const struct loop *loop, const char *name, char *out, size_t out_bytes)
{
    const struct tls_counts *t = &loop->tls;
    uint64_t n_unfinished = loop->io != NULL ? io_proxy_handshake_count(loop->io) : 0;

    if (loop->net.tls.credentials == NULL) return false;
    for (size_t i = 0; i < TLS_ROLES; i++)
        n_unfinished += loop->net.tls.roles[i].n;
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
            return snprintf(out, out_bytes, "%llu", (unsigned long long)values[i].value) > 0;
    return false;
}
