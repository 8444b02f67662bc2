/* SPDX-License-Identifier: Apache-2.0 */
/* The cluster secrets of a running server. proof.h explains how they are used. */
#pragma once

#include "context/context.h"

enum { FINGERPRINT_TEXT_MAX = 9 };

/* Replaces the secrets, and closes the connections that were authenticated with a secret
 * that is no longer accepted. `second` may be empty. The server must have been started
 * with a secret. The bytes must stay valid until the next call has returned. */
void server_set_cluster_secrets(struct server *s, struct bytes first, struct bytes second);
/* Returns the number of open connections whose other end last authenticated with the second secret.
 * Removing that secret would close them. */
uint32_t peers_count_using_second_secret(const struct server *s);
/* Writes 8 hexadecimal digits that identify `secret` within this cluster. Returns false
 * if the secret is empty or the server has no cluster yet.
 *
 * Testing a guess against the fingerprint costs one HMAC, like testing it against a
 * proof. The HMAC covers the cluster id, so no table can be computed in advance. */
bool secret_fingerprint(const struct server *s, struct bytes secret,
                        char out[FINGERPRINT_TEXT_MAX]);
