/* SPDX-License-Identifier: Apache-2.0 */
/* Records, exchanges and explains the TLS failures between servers. See tls_failure.h.
 *
 *    TLS_FAILURES body: for each failure of the sender, u32 other server, u8 peer_tls_failure */
#include "peer/tls_failure.h"

#include <stdio.h>

#include "peer/peer_state.h"

enum { REPORT_EXPIRES_MS = 3000, ENTRY_BYTES = 5 };

/* ---- explanations ---- */

static void explain_authority(const char *verifier, const char *owner, struct tls_failure_text *out)
{
    snprintf(out->cause, sizeof out->cause,
             "%s does not trust the authority that issued the TLS certificate of %s", verifier,
             owner);
    snprintf(out->advice, sizeof out->advice,
             "add the authorities of both %s and %s to tls-ca-cert-file (or tls-peer-ca-cert-file, "
             "if set) on every server, and reload; restart no server until then",
             verifier, owner);
}

static void explain_dates(const char *verifier, const char *owner, struct tls_failure_text *out)
{
    snprintf(out->cause, sizeof out->cause,
             "%s refuses the TLS certificate of %s as expired or not valid yet", verifier, owner);
    snprintf(out->advice, sizeof out->advice,
             "renew the certificate of %s or its authority, and reload; check both clocks", owner);
}

static void explain_invalid(const char *verifier, const char *owner, struct tls_failure_text *out)
{
    snprintf(out->cause, sizeof out->cause, "%s refuses the TLS certificate of %s", verifier,
             owner);
    snprintf(out->advice, sizeof out->advice,
             "check the names, usages and dates of the certificate of %s with sennit cert show; "
             "the log of %s has the reason",
             owner, verifier);
}

static void explain_plain_text(const char *dialer, const char *other, struct tls_failure_text *out)
{
    snprintf(out->cause, sizeof out->cause, "%s requires TLS, but %s does not use TLS", dialer,
             other);
    snprintf(out->advice, sizeof out->advice,
             "restart %s with a certificate, and with tls-peers set to allow or require", other);
}

static void explain_protocol(const char *dialer, const char *other, struct tls_failure_text *out)
{
    snprintf(out->cause, sizeof out->cause, "the TLS handshake between %s and %s fails", dialer,
             other);
    snprintf(out->advice, sizeof out->advice,
             "compare tls-protocols on %s and %s; their logs have the reason", dialer, other);
}

/* Explains a failure of the connections from `from` to `to`. Returns false if there is no failure,
 * or if a later version has reported an unknown kind. */
static bool explain_failure(const struct server *s, struct server_id from, struct server_id to,
                            enum peer_tls_failure failure, struct tls_failure_text *out)
{
    if (failure == PEER_TLS_OK) return false;
    const char *dialer = meta_server_name(&s->meta, from), *other = meta_server_name(&s->meta, to);

    switch (failure) {
    case PEER_TLS_OTHER_UNTRUSTED: explain_authority(dialer, other, out); return true;
    case PEER_TLS_OWN_UNTRUSTED: explain_authority(other, dialer, out); return true;
    case PEER_TLS_OTHER_EXPIRED: explain_dates(dialer, other, out); return true;
    case PEER_TLS_OWN_EXPIRED: explain_dates(other, dialer, out); return true;
    case PEER_TLS_OTHER_INVALID: explain_invalid(dialer, other, out); return true;
    case PEER_TLS_OWN_INVALID: explain_invalid(other, dialer, out); return true;
    case PEER_TLS_PLAIN_TEXT: explain_plain_text(dialer, other, out); return true;
    case PEER_TLS_PROTOCOL: explain_protocol(dialer, other, out); return true;
    case PEER_TLS_OK: break;
    }
    return false;
}

/* ---- this server's failures ---- */

static enum peer_tls_failure own_failure(const struct peer *p)
{
    return p == NULL || peer_is_dialed_directly(p) ? PEER_TLS_OK : p->tls_failure;
}

void server_peer_tls_failed(struct server *s, struct conn_id conn, enum peer_tls_failure failure)
{
    struct peer_conn *c = peer_conn_find(s, conn);

    /* An error on a connection that has worked is not caused by the configuration. */
    if (c != NULL && c->state != PEER_UP) c->tls_failure = failure;
}

void tls_failure_record(struct server *s, struct peer *p, enum peer_tls_failure failure)
{
    struct tls_failure_text text;

    p->tls_failure = failure;
    if (explain_failure(s, s->identity.server, p->id, failure, &text))
        notice_log_event(s, NOTICE_REFUSED, p->id.v, LOG_WARNING,
                         "cannot connect to server '%s': %s; %s", meta_server_name(&s->meta, p->id),
                         text.cause, text.advice);
}

/* ---- reports ---- */

void tls_failure_put_report(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        const enum peer_tls_failure failure = own_failure(peer_find(s, id));
        if (failure == PEER_TLS_OK) continue;
        buf_put_u32(out, id.v);
        buf_put_u8(out, (uint8_t)failure);
    }
}

bool tls_failure_on_message(struct server *s, const struct peer_message *message)
{
    struct peer *p = peer_find(s, message->from);

    if (message->body.len % ENTRY_BYTES != 0 || message->body.len / ENTRY_BYTES > META_SERVERS_MAX)
        return false;
    if (p == NULL) return true;
    buf_set(&p->tls_report, message->body);
    p->tls_report_at = s->now;
    return true;
}

static enum peer_tls_failure failure_for_direction(const struct server *s, struct server_id from,
                                                   struct server_id to)
{
    if (from.v == s->identity.server.v) return own_failure(peer_find(s, to));
    const struct peer *p = peer_find(s, from);
    if (p == NULL || s->now.ns >= p->tls_report_at.ns + REPORT_EXPIRES_MS * NS_PER_MS)
        return PEER_TLS_OK;
    for (size_t at = 0; at < p->tls_report.len; at += ENTRY_BYTES)
        if (load_u32le(p->tls_report.at + at) == to.v)
            return (enum peer_tls_failure)p->tls_report.at[at + 4];
    return PEER_TLS_OK;
}

bool tls_failure_between(const struct server *s, struct server_id a, struct server_id b,
                         struct tls_failure_text *out)
{
    return explain_failure(s, a, b, failure_for_direction(s, a, b), out) ||
           explain_failure(s, b, a, failure_for_direction(s, b, a), out);
}
