/* SPDX-License-Identifier: Apache-2.0 */
/* The pieces from which the loader (load.h) builds one attempt to write a key: encoding
 * commands, exchanging them, counting results and waiting before a retry. */
#pragma once

#include "backup/key_loader/load.h"
#include "resp/reply.h"

enum attempt_result { ATTEMPT_DONE = 1, ATTEMPT_RETRY, ATTEMPT_FAILED };

/* The `element_offset` of a key that is not written with RESTORE ... AT. */
enum { LOAD_ENTIRE_VALUE = -1 };

/* Empties l->commands and returns an encoder that appends to that buffer. */
struct reply load_reset_commands(struct key_loader *l);
/* Appends a command whose only argument is a key. */
void load_encode_key_command(struct reply *out, const char *command, struct bytes key);
/* Appends the GETRANGE for `length` bytes from `offset`. */
void load_encode_getrange(struct reply *out, struct bytes key, uint64_t offset, uint64_t length);
/* These two functions append the arguments of SET or RESTORE before and after the value. */
void load_encode_write_prefix(const struct key_loader *l, struct reply *out,
                              const struct load_key *key, int64_t element_offset);
void load_encode_write_suffix(const struct key_loader *l, struct reply *out,
                              const struct load_key *key, int64_t element_offset);

/* The next three functions close the link if it fails. While the link is closed, they
 * return false or NULL, so it is enough to check the reply. */
bool load_send(struct key_loader *l, struct bytes bytes);
bool load_send_commands(struct key_loader *l);
const struct resp_value *load_receive(struct key_loader *l);
/* Returns ATTEMPT_RETRY for a temporary error. Otherwise prints the error, and returns
 * ATTEMPT_FAILED. */
enum attempt_result load_handle_error_reply(struct key_loader *l, const struct resp_value *reply,
                                            struct bytes key);
/* Pauses before a retry, and reconnects if necessary. Prints an error and returns false if
 * there was no progress for LOAD_STALL_TIMEOUT_MS. */
MUST_USE bool load_wait_before_retry(struct key_loader *l);
/* Calls l->before_send, if it is set. */
MUST_USE bool load_check_before_send(struct key_loader *l);

/* Returns whether the key must be looked up before it is written. */
bool load_needs_lookup(const struct key_loader *l, const struct load_key *key);
/* Returns whether a reply to SET NX or RESTORE means that the key exists. */
bool load_reply_is_key_exists(const struct resp_value *reply);
/* Returns whether a reply to PEXPIRETIME means that the key does not exist. */
bool load_reply_is_key_missing(const struct resp_value *reply);
/* Returns whether a reply to PEXPIRETIME is this expiry time. */
bool load_reply_matches_expiry(const struct resp_value *reply, int64_t expiry_ms);

/* Increments `counter`, which is a field of l->counts. */
void load_count_key(struct key_loader *l, uint64_t *counter, bool may_expire);
/* Counts a key that already exists in the cluster with different contents. */
void load_count_conflict(struct key_loader *l, struct bytes key);

/* Works like load_collection_part(), but waits for the reply. This function is in large.c. */
MUST_USE bool load_part_and_wait(struct key_loader *l, const struct load_key *key,
                                 uint64_t element_offset, const struct load_value *value);

/* These two functions are in parts.c. */
struct load_parts *load_parts_new(struct mem *mem);
void load_parts_free(struct load_parts *p);

/* These two functions are in batch.c. */
struct load_batch *load_batch_new(struct mem *mem);
void load_batch_free(struct load_batch *b);
