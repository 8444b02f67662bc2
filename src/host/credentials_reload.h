/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a running server's credentials (credentials.h) up to date. This is the reloader
 * (config/reload.h) for the TLS files, and the timer of tls-auto-reload-interval.
 *
 * Every reload reads and checks all files. Comparing modification times would miss a
 * swapped symbolic link, and would not notice that a certificate has expired or has become
 * valid. The result replaces the credentials in place, unless its digest is the same. */
#pragma once

#include "host/loop/loop.h"
#include "host/tls/credentials.h"

struct tls_reload;

/* Registers the reloader with the loop, and starts the timer. `credentials` must outlive
 * the result. */
struct tls_reload *tls_reload_new(struct loop *loop, struct tls_credentials *credentials);
/* Frees the state, which may be NULL. Call loop_free() first, to close the timer. */
void tls_reload_free(struct tls_reload *r);
