/* SPDX-License-Identifier: Apache-2.0 */
/* Loads and checks the files that a server's TLS settings name.
 *
 * There are two *sets* of files. The main set (tls-cert-file, tls-ca-cert-file) serves the client
 * and HTTP ports. The peer set (tls-peer-cert-file, tls-peer-ca-cert-file) serves the peer port,
 * which uses the main set's certificate or authorities where the peer set has none. The client and
 * HTTP ports never use the peer set. */
#pragma once

#include "host/tls/identity.h"

enum tls_set { TLS_SET_MAIN, TLS_SET_PEER };
enum { TLS_SETS = TLS_SET_PEER + 1 };

/* The identity and the authorities are zeroed if no port uses them. */
struct tls_file_set {
    const char *cert_file, *key_file, *passphrase, *ca_file;
    struct tls_identity identity;
    struct tls_authorities authorities;
};

struct tls_server_files {
    struct tls_file_set sets[TLS_SETS];
    /* The sets from which the peer port takes its certificate and its authorities. */
    struct tls_file_set *peer_identity_set, *peer_authority_set;
};

/* Checks the TLS settings, loads their files, and adds all errors and warnings to `problems`.
 * Returns false if TLS is off or there is an error. Free `out` in either case. Blocks. */
MUST_USE bool tls_server_files_load(struct tls_server_files *out, const struct config *c,
                                    struct config_problems *problems);
void tls_server_files_free(struct tls_server_files *files);
