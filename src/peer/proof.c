/* SPDX-License-Identifier: Apache-2.0 */
/* Computes and checks the proofs of the cluster secret. See proof.h and secrets.h. */
#include <stdio.h>

#include "base/mutation.h"
#include "peer/events.h"
#include "peer/peer_state.h"
#include "peer/secrets.h"

/* The first byte of each kind of message that is signed with a secret. The bytes differ,
 * so that no result is valid for another purpose. */
enum signature_purpose {
    SIMPLE_DIALER = 'd',
    SIMPLE_ACCEPTOR = 'a',
    BOUND_DIALER = 'D',
    BOUND_ACCEPTOR = 'A',
    BOUND_REFUSAL = 'R',
    NONCE = 'N',
    FINGERPRINT = 'F',
};

enum secret_match { MATCHES_NONE = 0, MATCHES_FIRST, MATCHES_SECOND };

struct signed_message {
    uint8_t at[1 + 3 * PROOF_BYTES];
    size_t len;
};

static void append_to_message(struct signed_message *m, const void *bytes, size_t len)
{
    check(len <= sizeof m->at - m->len);
    memcpy(m->at + m->len, bytes, len);
    m->len += len;
}

static struct signed_message signed_message_new(enum signature_purpose purpose, const void *bytes,
                                                size_t len)
{
    struct signed_message m = {{(uint8_t)purpose}, 1};

    append_to_message(&m, bytes, len);
    return m;
}

static void sign_message(const struct server *s, struct bytes secret,
                         const struct signed_message *m, uint8_t out[PROOF_BYTES])
{
    s->config.hmac(secret, (struct bytes){m->at, m->len}, out);
}

/* Compares in constant time. */
static bool is_signed_with(const struct server *s, struct bytes secret,
                           const struct signed_message *m, struct bytes proof)
{
    uint8_t want[PROOF_BYTES], differs = 0;

    if (secret.len == 0 || proof.len != PROOF_BYTES) return false;
    sign_message(s, secret, m, want);
    for (size_t i = 0; i < PROOF_BYTES; i++)
        differs |= (uint8_t)(want[i] ^ proof.at[i]);
    return differs == 0;
}

static enum secret_match match_secret(const struct server *s, const struct signed_message *m,
                                      struct bytes proof)
{
    if (is_signed_with(s, s->config.secret, m, proof)) return MATCHES_FIRST;
    return is_signed_with(s, s->config.secret_second, m, proof) ? MATCHES_SECOND : MATCHES_NONE;
}

/* ---- the HELLO frames ---- */

static void digest_hello(struct server *s, const struct frame *head, const struct hello *h,
                         uint8_t out[PROOF_BYTES])
{
    struct buf text = buf_new(s->mem);

    buf_put_u64(&text, head->cluster.v);
    buf_put_u64(&text, head->from.v);
    buf_put_u64(&text, head->to.v);
    buf_put_u64(&text, head->incarnation.v);
    hello_encode(&text, h);
    s->config.hmac(BYTES_OF("hello"), buf_bytes(&text), out);
    buf_free(&text);
}

void proof_record_own_hello(struct server *s, struct peer_conn *c, const struct frame *head,
                            struct hello *h)
{
    uint8_t hidden[PROOF_BYTES];

    store_u64le(h->nonce, prng_next(&s->prng));
    store_u64le(h->nonce + 8, prng_next(&s->prng));
    if (s->config.secret.len == 0) return;
    /* Derive the nonce with the secret, because a few outputs of the random number generator reveal
     * all later ones. A predictable nonce would let an attacker obtain a proof in advance. */
    const struct signed_message m = signed_message_new(NONCE, h->nonce, sizeof h->nonce);
    sign_message(s, s->config.secret, &m, hidden);
    memcpy(h->nonce, hidden, sizeof h->nonce);
    memcpy(c->proofs.own_nonce, h->nonce, sizeof h->nonce);
    digest_hello(s, head, h, c->proofs.own_hello);
}

void proof_record_peer_hello(struct server *s, struct peer_conn *c, const struct frame *f,
                             const struct hello *h)
{
    c->feature = h->feature_level;
    if (s->config.secret.len == 0) return;
    memcpy(c->proofs.their_nonce, h->nonce, sizeof h->nonce);
    digest_hello(s, f, h, c->proofs.their_hello);
}

void server_peer_tls(struct server *s, struct conn_id conn, struct bytes channel_binding)
{
    struct peer_conn *c = peer_conn_find(s, conn);

    check(channel_binding.len == PROOF_BYTES);
    if (c == NULL) return;
    check(!c->has_hello);
    c->proofs.has_tls = true;
    memcpy(c->proofs.channel_binding, channel_binding.at, PROOF_BYTES);
}

/* ---- proofs ---- */

static bool uses_bound_proofs(const struct peer_conn *c)
{
    return c->proofs.has_tls || (c->announced_feature >= META_FEATURE_BOUND_PROOF &&
                                 c->feature >= META_FEATURE_BOUND_PROOF);
}

/* Returns the message that this server signs if `own` is true, or else the message that the other
 * server signs. */
static struct signed_message proof_message(const struct peer_conn *c, bool own)
{
    const struct proofs *p = &c->proofs;
    const bool by_dialer = c->dialed == own;

    if (!uses_bound_proofs(c))
        return signed_message_new(by_dialer ? SIMPLE_DIALER : SIMPLE_ACCEPTOR,
                                  own ? p->their_nonce : p->own_nonce, PROOF_NONCE_BYTES);
    struct signed_message m = signed_message_new(by_dialer ? BOUND_DIALER : BOUND_ACCEPTOR,
                                                 p->channel_binding, PROOF_BYTES);
    append_to_message(&m, c->dialed ? p->own_hello : p->their_hello, PROOF_BYTES);
    append_to_message(&m, c->dialed ? p->their_hello : p->own_hello, PROOF_BYTES);
    return m;
}

static void send_signed(struct server *s, struct peer_conn *c, struct bytes secret,
                        const struct signed_message *m)
{
    const size_t at = peer_frame_begin(s, c, FRAME_PROOF, &c->out);

    sign_message(s, secret, m, buf_extend(&c->out, PROOF_BYTES));
    frame_end(&c->out, at);
    peer_conn_activate(s, c);
}

static void send_proof_with_secret(struct server *s, struct peer_conn *c, struct bytes secret)
{
    const struct signed_message m = proof_message(c, true);

    /* Send no proof to an outdated server, which is about to be refused. A proof in the simple
     * format could be reused on another connection. */
    if (c->dialed && !uses_bound_proofs(c) && peer_conn_is_outdated(s, c)) return;
    send_signed(s, c, secret, &m);
    c->proofs.is_sent = true;
}

void proof_send(struct server *s, struct peer_conn *c)
{
    /* With two secrets, wait for an older server's proof, and reply with the same secret. Both ends
     * cannot wait, because only the end with the higher feature level does. */
    const bool waits = s->config.secret_second.len > 0 && c->has_hello && !uses_bound_proofs(c) &&
                       c->announced_feature >= META_FEATURE_BOUND_PROOF;

    if (!waits) send_proof_with_secret(s, c, s->config.secret);
}

bool proof_accept(struct server *s, struct peer_conn *c, struct bytes proof)
{
    const struct signed_message m = proof_message(c, false);
    const enum secret_match found = match_secret(s, &m, proof);

    if (found == MATCHES_NONE) return false;
    c->proofs.is_accepted = true;
    memcpy(c->proofs.valid, proof.at, PROOF_BYTES);
    memcpy(c->proofs.latest, proof.at, PROOF_BYTES);
    if (!c->proofs.is_sent)
        send_proof_with_secret(s, c,
                               found == MATCHES_FIRST ? s->config.secret : s->config.secret_second);
    return true;
}

/* Returns the secret that authenticates an open connection. */
static enum secret_match conn_secret(const struct server *s, const struct peer_conn *c)
{
    const struct signed_message m = proof_message(c, false);
    const enum secret_match latest = match_secret(s, &m,
                                                  (struct bytes){c->proofs.latest, PROOF_BYTES});

    if (latest != MATCHES_NONE) return latest;
    return match_secret(s, &m, (struct bytes){c->proofs.valid, PROOF_BYTES});
}

bool proof_accept_renewal(struct server *s, struct peer_conn *c, struct bytes proof)
{
    const struct signed_message m = proof_message(c, false);
    char name[META_LABEL_MAX];

    if (!uses_bound_proofs(c) || proof.len != PROOF_BYTES) return false;
    if (match_secret(s, &m, (struct bytes){c->proofs.latest, PROOF_BYTES}) != MATCHES_NONE)
        memcpy(c->proofs.valid, c->proofs.latest, PROOF_BYTES);
    memcpy(c->proofs.latest, proof.at, PROOF_BYTES);
    if (match_secret(s, &m, proof) != MATCHES_NONE)
        memcpy(c->proofs.valid, proof.at, PROOF_BYTES);
    else
        notice_log_event(s, NOTICE_REFUSED, c->id.v, LOG_WARNING,
                         "unknown cluster secret: server %s has changed to a secret that "
                         "this server does not accept, so its next connection will be "
                         "refused; set second-cluster-secret-file on this server",
                         meta_server_label(&s->meta, c->id, name));
    return true;
}

/* ---- refusals ---- */

static struct signed_message refusal_message(const struct peer_conn *c, bool bound)
{
    const struct proofs *p = &c->proofs;

    if (!bound)
        return signed_message_new(SIMPLE_ACCEPTOR, c->dialed ? p->own_nonce : p->their_nonce,
                                  PROOF_NONCE_BYTES);
    struct signed_message m = signed_message_new(BOUND_REFUSAL, p->channel_binding, PROOF_BYTES);
    append_to_message(&m, c->dialed ? p->own_hello : p->their_hello, PROOF_BYTES);
    return m;
}

void proof_send_for_refusal(struct server *s, struct peer_conn *c)
{
    const bool bound = c->proofs.has_tls || (s->config.feature_level >= META_FEATURE_BOUND_PROOF &&
                                             c->feature >= META_FEATURE_BOUND_PROOF);
    const struct signed_message m = refusal_message(c, bound);

    send_signed(s, c, s->config.secret, &m);
}

bool proof_of_refusal_is_valid(const struct server *s, const struct peer_conn *c,
                               struct bytes proof)
{
    const struct signed_message bound = refusal_message(c, true),
                                simple = refusal_message(c, false);

    if (match_secret(s, &bound, proof) != MATCHES_NONE) return true;
    /* Accept a proof in the simple format only where older servers need it, because anybody can
     * obtain one by connecting to a server. */
    return !c->proofs.has_tls && s->meta.cluster.feature_level < META_FEATURE_BOUND_PROOF &&
           match_secret(s, &simple, proof) != MATCHES_NONE;
}

/* ---- changing the secrets ---- */

static void renew_proofs(struct server *s)
{
    struct peer_conn *c;

    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (c->proofs.is_sent && uses_bound_proofs(c) && c->id.v != 0)
            send_proof_with_secret(s, c, s->config.secret);
}

static void close_untrusted_conns(struct server *s)
{
    uint64_t at = 0;
    struct peer_conn *c;

    while ((c = hmap_next_value(&s->peer->conns, &at)) != NULL) {
        if (!c->proofs.is_accepted || conn_secret(s, c) != MATCHES_NONE) continue;
        peer_refuse(s, c, "the connection's cluster secret is no longer accepted");
        /* Closing the connection has modified the hash table, so restart the
         * iteration. */
        at = 0;
    }
}

void server_set_cluster_secrets(struct server *s, struct bytes first, struct bytes second)
{
    const bool first_changed = !bytes_equal(first, s->config.secret);

    check(first.len > 0 && s->config.secret.len > 0);
    s->config.secret = first;
    s->config.secret_second = second;
    if (!IS_MUTANT(s->config.mutant, removed_secret_trusted)) close_untrusted_conns(s);
    if (first_changed && !IS_MUTANT(s->config.mutant, proof_not_renewed)) renew_proofs(s);
}

uint32_t peers_count_using_second_secret(const struct server *s)
{
    uint32_t n = 0;
    const struct peer_conn *c;

    if (s->config.secret_second.len == 0) return 0;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        n += c->proofs.is_accepted && conn_secret(s, c) == MATCHES_SECOND;
    return n;
}

bool secret_fingerprint(const struct server *s, struct bytes secret, char out[FINGERPRINT_TEXT_MAX])
{
    const uint64_t cluster = s->identity.cluster.v;
    const struct signed_message m = signed_message_new(FINGERPRINT, &cluster, sizeof cluster);
    uint8_t digest[PROOF_BYTES];

    if (secret.len == 0 || cluster == 0) return false;
    sign_message(s, secret, &m, digest);
    snprintf(out, FINGERPRINT_TEXT_MAX, "%08x", (unsigned)load_u32be(digest));
    return true;
}
