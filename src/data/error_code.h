/* SPDX-License-Identifier: Apache-2.0 */
/* Error codes: one enum value for each error reply in error_code.def. The server and the
 * generated documentation both use that table. */
#pragma once

#include "base/buf.h"
#include "base/bytes.h"

enum error_code {
    ERROR_NONE = 0,
#include "data/error_ids.inc" /* Generated: ERROR_SYNTAX and so on, from error_code.def. */
    ERROR_END,
};

/* Whether a client may retry after an error. `safe`: nothing was applied, and a retry may
 * succeed. `not_retryable` and `over_limit`: the same request will be refused again.
 * `uncertain`: the request may or may not have been applied. */
enum error_retry { ERROR_safe, ERROR_not_retryable, ERROR_over_limit, ERROR_uncertain };

/* The cluster feature level from which all servers recognize the current error texts. */
enum { ERROR_TEXTS_FEATURE = 4 };

struct error_info {
    const char *code; /* First word of the reply, such as "ERR". */
    const char *text; /* The whole message, including the code. */
    enum error_retry retry;
};

/* The keyspace that an error names. Both fields are NULL if the keyspace is unknown. */
struct error_keyspace {
    const char *name;
    const char *mode; /* The keyspace's mode, such as "raft". */
};

enum { ERROR_FORMAT_MAX = 512 }; /* Buffer size for error_format(). */

/* Writes the text of the error `code` to `out`, with <command>, <keyspace> and <mode> filled
 * in, and returns `out`. `command` is a name from the command table, so "lock|acquire"
 * appears as LOCK. It may be NULL if the text has no <command>. */
const char *error_format(enum error_code code, const char *command, struct error_keyspace keyspace,
                         char out[ERROR_FORMAT_MAX]);
/* Returns the table row for `code`, which must not be ERROR_NONE. */
const struct error_info *error_by_code(enum error_code code);
/* Returns whether the RESP `reply` is the error `code`. Both the current text and the texts
 * that older sennit releases use are recognized. If another server produced the reply,
 * `code` must be marked PROTOCOL in error_code.def. */
bool error_matches_reply(enum error_code code, struct bytes reply);
/* Returns the code of the RESP `reply` if it is an error that aborts the whole request, and
 * otherwise ERROR_NONE. Redis would have executed the command that got such an error, so the other
 * commands of a transaction or script may rely on that command. */
enum error_code error_find_aborting(struct bytes reply);
/* Prepares a RESP `reply` for sending to another server, which may run an older sennit
 * release. Servers recognize some errors by their text, and those texts have changed
 * between releases. `feature` is the cluster's feature level.
 *
 * If an older server would not recognize the error in `reply`, appends the same error
 * with the older release's text to `out` and returns true. Otherwise returns false, and
 * the caller can send `reply` unchanged. */
bool error_translate_for_old_peer(struct bytes reply, uint32_t feature, struct buf *out);
