/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the parts of shell commands that sennit prints for an operator to copy. */
#pragma once

#include "base/buf.h"

struct server;

/* Appends `word` so that a POSIX shell reads it as one argument. Returns false if `word`
 * is not printable. */
MUST_USE bool shell_put_word(struct buf *out, struct bytes word);
/* Appends a space and an operand. Quoting does not keep a program from reading a leading
 * '-' as an option, so such an operand is refused. */
MUST_USE bool shell_put_operand(struct buf *out, struct bytes word);
/* Appends the TLS options that sennit and redis-cli need on this server's machine, each
 * after a space. Appends nothing unless clients must use TLS. */
void shell_put_tls_options(const struct server *s, struct buf *out);
/* Logs the TLS options that sennit and redis-cli need, if any. Call this after logging a line that
 * suggests a command. The options get a separate line, because /readyz may also show the text of
 * the first line. */
void shell_log_tls_options(struct server *s);
