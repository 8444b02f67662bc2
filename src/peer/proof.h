/* SPDX-License-Identifier: Apache-2.0 */
/* Proves the cluster secret to other servers, and checks their proofs.
 *
 * A server has a first secret, with which it proves itself, and during a rotation also a
 * second secret. It accepts proofs of both. A proof is an HMAC with the secret as its key.
 * There are two formats:
 *
 *   simple  covers the sender's role and the receiver's nonce. The role prevents sending
 *           a proof back to its author. But whoever receives a connection, for example at
 *           the address of a dead server, can choose the nonce, and use the proof on
 *           another connection under any identity. Releases before feature level 4 know
 *           only this format.
 *   bound   covers the sender's role, both HELLO frames and the TLS channel binding. It
 *           is valid on one connection only.
 *
 * A connection uses bound proofs if it has TLS or both HELLO frames announce level 4. An
 * attacker gains nothing by announcing less in a cluster at level 4, which refuses such
 * servers and gives them no proof in the dialer's role.
 *
 * A connection stays open only while its proof matches an accepted secret. Closing every
 * connection at the end of a rotation would fail the requests in flight. So a server
 * whose first secret changes renews its bound proofs: it sends a further PROOF frame.
 *
 * An older server knows one secret and cannot renew a proof. A server with two secrets
 * waits for that server's proof, and replies with the same secret. */
#pragma once

#include "context/context.h"
#include "wire/frame.h"

struct peer_conn;

enum { PROOF_BYTES = 32, PROOF_NONCE_BYTES = 16 };

/* The part of a connection's state that the proofs need. */
struct proofs {
    uint8_t own_nonce[PROOF_NONCE_BYTES], their_nonce[PROOF_NONCE_BYTES];
    /* Digests of the HELLO frames. */
    uint8_t own_hello[PROOF_BYTES], their_hello[PROOF_BYTES];
    uint8_t channel_binding[PROOF_BYTES]; /* All 0 without TLS. */
    bool has_tls;
    bool is_sent;     /* This server has sent its proof. */
    bool is_accepted; /* The other server has sent a valid proof. */
    /* The other server's last valid proof, and its most recent proof, valid or not. They differ if
     * that server has switched to a secret that this server does not accept yet. */
    uint8_t valid[PROOF_BYTES], latest[PROOF_BYTES];
};

/* Puts a new nonce into `h`, and records this server's HELLO, whose header is `head`. */
void proof_record_own_hello(struct server *s, struct peer_conn *c, const struct frame *head,
                            struct hello *h);
/* Records the other server's HELLO. */
void proof_record_peer_hello(struct server *s, struct peer_conn *c, const struct frame *f,
                             const struct hello *h);
/* Queues this server's proof, unless it must wait for the other server's proof. Both
 * HELLO frames must have been recorded. */
void proof_send(struct server *s, struct peer_conn *c);
/* Returns whether `proof` is the other server's proof of an accepted secret. If so, queues
 * this server's proof if that has been waiting. */
MUST_USE bool proof_accept(struct server *s, struct peer_conn *c, struct bytes proof);
/* Records a new proof on an already authenticated connection, which the other server sends after
 * changing its secret. Returns false if the proof is malformed, or the connection's proof format
 * allows no renewal. */
MUST_USE bool proof_accept_renewal(struct server *s, struct peer_conn *c, struct bytes proof);
/* Queues the proof that authenticates a refusal, which is sent instead of a HELLO. */
void proof_send_for_refusal(struct server *s, struct peer_conn *c);
/* Returns whether `proof` authenticates a refusal of this server's HELLO. */
bool proof_of_refusal_is_valid(const struct server *s, const struct peer_conn *c,
                               struct bytes proof);
