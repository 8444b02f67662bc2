/* SPDX-License-Identifier: Apache-2.0 */
/* Reads certificates and private keys from PEM files.
 *
 * OpenSSL's file readers stop without an error at some half-written certificates, so a
 * truncated bundle would silently lose an authority. This reader finds the blocks itself,
 * and refuses the whole file if any block is incomplete. It also accepts what editors,
 * YAML files and `cat` do to a file: any encoding of text_file.h, indentation, and a
 * missing newline between blocks. Text between blocks and unrelated blocks are ignored.
 *
 * The functions block, and must not run on the event loop. On failure, they return NULL
 * and write an error that names the file to `why`. */
#pragma once

#include <openssl/x509.h>

#include "host/config/config.h"

enum { PEM_FILE_MAX = 1 << 20 };

/* Returns the file's certificates, at least one. Free them with pem_certificates_free(). */
STACK_OF(X509) * pem_certificates_read(const char *path, struct config_error *why);
/* Frees a list and its certificates. The list may be NULL. */
void pem_certificates_free(STACK_OF(X509) * certificates);
/* Returns the file's first private key. `passphrase` is empty if the operator provided none, and
 * NULL if the caller cannot accept one. */
EVP_PKEY *pem_key_read(const char *path, const char *passphrase, struct config_error *why);
