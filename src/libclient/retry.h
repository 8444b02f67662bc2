/* SPDX-License-Identifier: Apache-2.0 */
/* The retry policy of all tools: which error replies are temporary, and how long to wait.
 * The classification follows the retry column of data/error_code.def. */
#pragma once

#include "libclient/resp_client.h"

enum error_class {
    ERROR_CLASS_PERMANENT = 1,
    ERROR_CLASS_TEMPORARY, /* The error ends without an operator's help. */
    ERROR_CLASS_NO_SPACE,  /* The error ends when memory or disk space has been freed. */
};

/* Classifies the text of an error reply from sennit, Redis or Valkey. */
enum error_class classify_error(struct bytes text);
/* Returns whether `reply` is an error that starts with `code` and a space. */
bool has_error_code(const struct resp_value *reply, const char *code);
/* Returns whether `reply` is an error that ends without an operator's help, such as NOLEADER.
 * This includes UNCERTAIN, where the command may have been applied, so retry only idempotent
 * commands. */
bool is_transient_error(const struct resp_value *reply);
/* Works like is_transient_error(), but also accepts a lack of memory or disk space. A tool that
 * only reads, or that runs until it is stopped, waits for free space. */
bool is_transient_or_full_error(const struct resp_value *reply);
/* Returns whether the `error` of a failed resp_client_open() is temporary: the name server did not
 * reply, or the login got a temporary error. A refused connection is not, because the address may
 * be wrong. */
bool is_transient_connect_error(const char *error);

/* The time limit of a series of attempts, and the pause between two attempts. */
struct retry {
    uint64_t deadline_ms; /* Never 0 after retry_begin(). */
    unsigned pause_ms;
};

/* Starts a series of attempts that ends `timeout_ms` from now. */
struct retry retry_begin(uint64_t timeout_ms, unsigned pause_ms);
/* Returns whether the time limit has passed. */
bool retry_has_expired(const struct retry *r);
/* Pauses before the next attempt. Returns false immediately if the time limit has passed. */
MUST_USE bool retry_wait(const struct retry *r);

/* Sleeps for `ms` milliseconds, or until a signal arrives. */
void sleep_ms(unsigned ms);
/* Returns this machine's monotonic time in milliseconds. */
uint64_t clock_ms(void);
