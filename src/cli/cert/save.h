/* SPDX-License-Identifier: Apache-2.0 */
/* Saves a certificate and its key as NAME.crt and NAME.key.
 *
 * Both files are written and synced under temporary names before either is renamed, so a
 * full disk changes nothing and no reader sees half a file. A server that reads the pair
 * between the two renames finds that the key does not match, and keeps its old pair. */
#pragma once

#include "host/tls/identity.h"

/* Saves the pair in `dir`. A new key has mode 0600. With `overwrite`, each file keeps its
 * owner and group, and a key stays readable by its group, so that a server can still read
 * a pair that root has renewed. On failure, returns false and writes an error to `why`. */
MUST_USE bool cert_save(const char *dir, const char *name, const struct tls_identity *identity,
                        bool overwrite, struct config_error *why);
