/* SPDX-License-Identifier: Apache-2.0 */
/* The pieces from which the loader (load.h) builds one attempt to write a key: encoding
 * commands, exchanging them, counting results and waiting before a retry. */
#pragma once

#include "cli/load/load.h"
#include "resp/reply.h"

enum try_result { TRY_DONE = 1, TRY_AGAIN, TRY_FAILED };

/* The value of `at` for a key that is not written with RESTORE ... AT. */
enum { LOAD_WHOLE = -1 };

/* Empties l->commands and returns an encoder that appends to that buffer. */
struct reply load_commands(struct load *l);
/* Appends a command whose only argument is a key. */
void load_put_query(struct reply *out, const char *command, struct bytes key);
/* Appends the GETRANGE for `length` bytes from `offset`. */
void load_put_range(struct reply *out, struct bytes key, uint64_t offset, uint64_t length);
/* These two functions append the arguments of SET or RESTORE before and after the value. */
void load_put_write_begin(const struct load *l, struct reply *out, const struct load_key *key,
                          int64_t at);
void load_put_write_end(const struct load *l, struct reply *out, const struct load_key *key,
                        int64_t at);

/* The next three functions close the link if it fails. While the link is closed, they
 * return false or NULL, so it is enough to check the reply. */
bool load_send(struct load *l, struct bytes bytes);
bool load_send_commands(struct load *l);
const struct value *load_receive(struct load *l);
/* Returns TRY_AGAIN for a temporary error. Otherwise prints the error, and returns
 * TRY_FAILED. */
enum try_result load_refused(struct load *l, const struct value *reply, struct bytes key);
/* Pauses before a retry, and reconnects if necessary. Prints an error and returns false if
 * there was no progress for LOAD_TRY_MS. */
MUST_USE bool load_wait(struct load *l);
/* Calls l->may_send, if it is set. */
MUST_USE bool load_may_send(struct load *l);
/* Prints an error and returns false. */
bool load_fail(struct load *l, const char *text);

/* Returns whether the key must be looked up before it is written. */
bool load_looks_first(const struct load *l, const struct load_key *key);
/* Returns whether a reply to SET NX or RESTORE says that the key exists. */
bool load_says_exists(const struct value *reply);
/* Returns whether a reply to PEXPIRETIME says that the key does not exist. */
bool load_says_missing(const struct value *reply);
/* Returns whether a reply to PEXPIRETIME is this expiry time. */
bool load_says_expiry(const struct value *reply, int64_t expiry_ms);

/* Increments `counter`, which is a field of l->tally. */
void load_count(struct load *l, uint64_t *counter, bool may_expire);
/* Counts a key that exists with other contents. */
void load_count_conflict(struct load *l, struct bytes key);

/* These two functions are in batch.c. */
struct load_batch *load_batch_new(struct mem *mem);
void load_batch_free(struct load_batch *b);
