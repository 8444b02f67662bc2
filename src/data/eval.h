/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the helpers that all command implementations share, and the eval_ function of
 * every command. Private to src/data.
 *
 * Every command first parses its arguments, reads its keys and checks for errors. Only
 * then does it reply and emit effects. A value that was found in the view is valid only
 * until the next call on the view, so a command must copy the value into the reply before
 * it emits an effect. */
#pragma once

#include "base/in_steps.h"
#include "data/command.h"

/* Calls run(arg) through view->run_guarded, if there is one. Returns false if a corrupt record has
 * cut the call short. */
static inline bool view_run_guarded(const struct view *view, void (*run)(const void *arg),
                                    const void *arg)
{
    if (view != NULL && view->run_guarded != NULL) return view->run_guarded(view->ctx, run, arg);
    run(arg);
    return true;
}

/* Looks up a key and returns whether it exists. An expired key counts as absent, and is
 * also deleted if the call may write. For an absent key, *out has the type ITEM_NONE and
 * no expiry time. */
bool eval_lookup_key(const struct command_call *call, struct bytes key, struct item *out);
/* Returns true if the item is a string or absent. Otherwise replies with WRONGTYPE. */
bool eval_require_string(const struct command_call *call, const struct item *item);

/* Returns the length of a string value in bytes. */
uint64_t eval_string_len(const struct command_call *call, const struct item *item);
/* Appends `len` bytes of a string to `out`, starting at offset `from`. The string may be
 * in memory, on disk or in chunks. */
void eval_read_string_range(const struct command_call *call, struct bytes key,
                            const struct item *item, uint64_t from, uint64_t len, struct buf *out);
/* Works like reply_bulk(), but copies a large value in steps. */
void eval_reply_bulk(const struct command_call *call, struct bytes value);
/* Appends a string value to the reply. If the reply would become too large, writes
 * nothing and returns the error code. */
enum error_code eval_try_reply_string(const struct command_call *call, struct bytes key,
                                      const struct item *item);
/* Replies with a string value. Returns false after replying with an error; the caller
 * must then emit no effects. */
bool eval_reply_string(const struct command_call *call, struct bytes key, const struct item *item);
/* Returns whether `bytes` more would make the reply longer than REPLY_BYTES_MAX. */
bool eval_exceeds_reply_limit(const struct command_call *call, uint64_t bytes);
/* Returns ERROR_NONE if the reply may grow by `bytes`, or the error for the size or
 * memory limit that would be exceeded. */
enum error_code eval_check_reply_capacity(const struct command_call *call, uint64_t bytes);
/* Returns true if the reply may grow by `bytes`. Otherwise replies with an error. */
bool eval_require_reply_space(const struct command_call *call, uint64_t bytes);
/* Returns the item's string value, for parsing as a number. If the value is so long that
 * it is on disk or stored in chunks, returns empty bytes, which do not parse as a
 * number. */
struct bytes eval_string_in_memory(const struct item *item);

/* Emits the effects that set `key` to a string. `old` is the result of eval_lookup_key()
 * for the key, and determines whether the key is created or changes its type. */
void eval_set_string(const struct command_call *call, struct bytes key, const struct item *old,
                     struct bytes value, int64_t expires_at_ms);
/* Returns a buffer in which to build a new value of `len` bytes. The value starts at
 * offset *at; the bytes before that are reserved for the effect's header. Pass the buffer
 * to eval_set_string_owned(). */
struct buf eval_new_value_buffer(const struct command_call *call, struct bytes key, uint64_t len,
                                 size_t *at);
/* Sets `key` to a string, like eval_set_string(). The value is in `bytes`, a buffer from
 * eval_new_value_buffer(), and starts at offset `at`. Takes ownership of the buffer, so that a
 * large value is not copied. */
void eval_set_string_owned(const struct command_call *call, struct bytes key,
                           const struct item *old, struct buf *bytes, size_t at,
                           int64_t expires_at_ms);
/* These two functions work like eval_set_string() and eval_set_string_owned() for a changed form of
 * the string `old`. The key keeps its TTL, and stays attached to its lock. */
void eval_edit_string(const struct command_call *call, struct bytes key, const struct item *old,
                      struct bytes value);
void eval_edit_string_owned(const struct command_call *call, struct bytes key,
                            const struct item *old, struct buf *bytes, size_t at);
/* Emits the effect that deletes a key, whose current type is `type`. */
void eval_delete_key(const struct command_call *call, struct bytes key, enum item_type type);
/* Emits the effect that sets a key's expiry time, or removes its TTL if the time is 0. */
void eval_set_expiry(const struct command_call *call, struct bytes key, int64_t expires_at_ms);
/* Removes the TTL of the existing key `item`. MODE multi logs this even for a key without a TTL,
 * because it overrides a TTL that another replica sets concurrently. */
void eval_persist_key(const struct command_call *call, struct bytes key, const struct item *item);
/* Emits an effect that repeats the current state, and so causes no keyspace event. MODE multi logs
 * such effects, because they win over concurrent writes. */
void eval_emit_repetition(const struct command_call *call, const struct effect *e);
/* Records the keyspace event `name`, if its `class` (enum event_flag) is enabled. */
void event_append(struct event_collector *collector, uint32_t class, const char *name,
                  struct bytes key);
/* Returns the flag for the EXPIRE option NX, XX, GT or LT, or 0 for any other word. */
unsigned eval_parse_expire_condition(struct bytes word);
/* Returns whether the conditions in `flags` allow changing an expiry time from `old_ms` (0 for no
 * TTL) to `new_ms`. */
bool eval_expire_condition_holds(unsigned flags, int64_t old_ms, int64_t new_ms);

/* Replies with the error `error`, filling in the command and keyspace if the text names
 * them. */
void eval_reply_error(const struct command_call *call, enum error_code error);
/* Replies with the error `error` and returns false, for use in a return statement. */
static inline bool eval_fail(const struct command_call *call, enum error_code error)
{
    eval_reply_error(call, error);
    return false;
}
/* Returns `holds`. If that is false, replies with the error `error`. */
static inline bool eval_require(const struct command_call *call, bool holds, enum error_code error)
{
    return holds || eval_fail(call, error);
}
/* Returns true if `error` is ERROR_NONE. Otherwise replies with that error. */
static inline bool eval_require_ok(const struct command_call *call, enum error_code error)
{
    return LIKELY(error == ERROR_NONE) || eval_fail(call, error);
}
/* Replies with the error `error`, replacing %s in its text with the command's name. */
void eval_reply_error_with_command(const struct command_call *call, enum error_code error);
/* Returns `holds`. If that is false, replies that the number of arguments is wrong. */
bool eval_require_arity(const struct command_call *call, bool holds);
/* Implements eval_check_collection_allowed() for MODE paxos and for old feature levels. */
enum error_code eval_check_restricted_collection(const struct view *view, enum item_type type,
                                                 uint64_t n);
/* Returns ERROR_NONE if the shard can store a collection of this type with `n` elements,
 * and otherwise the reason for refusing the command. */
static inline enum error_code eval_check_collection_allowed(const struct command_call *call,
                                                            enum item_type type, uint64_t n)
{
    if (UNLIKELY(call->view->get_page == NULL)) return ERROR_TYPES_VERSION;
    return LIKELY(!call->view->in_paxos && call->view->old_feature_level == 0)
               ? ERROR_NONE
               : eval_check_restricted_collection(call->view, type, n);
}
/* Checks whether a command that writes only if a key is absent (such as SETNX) may run.
 * In a STRICT keyspace of MODE multi, replies with an error and returns false, because
 * another replica may be creating the key concurrently. */
bool eval_check_set_if_absent(const struct command_call *call);
/* Returns false in MODE multi while some servers do not support TTLs on hash fields. */
bool eval_allows_field_ttls(const struct command_call *call);
/* Returns the index of `word` in `names`, ignoring case, or `n` if there is no match. */
uint32_t eval_match_keyword(struct bytes word, const char *const *names, uint32_t n);
/* Parses argument `at` as an integer. Returns false after replying with an error. */
bool eval_parse_int_arg(const struct command_call *call, uint32_t at, int64_t *out);

/* Parses "numkeys key [key ...]" starting at argument `at`, and sets *n to the number of
 * keys. Returns false after replying with an error. */
bool eval_parse_numkeys(const struct command_call *call, uint32_t at, uint32_t *n);
/* Parses a trailing "[LIMIT limit]" starting at argument `at`. Sets `*max_count` to UINT64_MAX if
 * the limit is absent or 0. Returns false after replying with an error. */
bool eval_parse_limit(const struct command_call *call, uint32_t at, uint64_t *max_count);

/* Parses "key [count]" for LPOP, SPOP and similar commands, and sets *n to the count or to 1.
 * Returns false after replying with an error, which is `too_many` if more arguments follow. */
bool eval_parse_pop_count(const struct command_call *call, enum error_code too_many, uint64_t *n);

/* Returns true if the server can allocate `bytes` more within its memory limit. Otherwise
 * replies with a FULL error and returns false. */
bool eval_require_memory(const struct command_call *call, uint64_t bytes);
/* If the request can wait for memory, stops it for a later retry and returns true. `throttled` is
 * passed to view.await_memory. */
bool eval_retry_when_memory_frees(const struct command_call *call, bool throttled);

enum {
    /* The work that eval_charge_script_work() charges to a script's limit for handling one
     * collection element. The unit is bytes: handling an element takes as long as copying this
     * many. */
    EVAL_ELEMENT_BYTES = 128,
};
/* If a script called the command, charges work to the script's limit. Work is measured as
 * the number of bytes that could be copied in the same time. */
static inline void eval_charge_script_work(const struct command_call *call, uint64_t bytes)
{
    if (call->work_bytes != NULL) *call->work_bytes += bytes;
}

/* Chooses how MODE multi combines the values that this command writes with concurrent
 * writes on other replicas, for example bit by bit. Does nothing in other modes. */
static inline void eval_set_merge_rule(const struct command_call *call, enum merge_rule rule,
                                       const struct bit_range *bits)
{
    if (UNLIKELY(call->view->multi_master != NULL))
        call->view->multi_master->set_merge_rule(call->view->ctx, rule, bits);
}

/* Returns the allocator for memory that the command frees before it returns. */
static inline struct mem *eval_scratch_allocator(const struct command_call *call)
{
    return mem_temporary(call->reply->out->mem);
}

/* Reports that the command has handled one element in memory. A large command may be
 * suspended here. Loops that read pages or emit effects need no such call. */
static inline void eval_count_element(const struct command_call *call)
{
    enum { ELEMENT_WORK = 4 };

    coroutine_charge(call->reply->out->mem, ELEMENT_WORK);
}

/* Returns an empty buffer that the command must free before it returns. Data that a command
 * reads from the shard is valid only until the next read or write, so commands copy data
 * into such buffers to keep it longer. */
static inline struct buf eval_scratch_buf(const struct command_call *call)
{
    return buf_new(eval_scratch_allocator(call));
}

/* The following functions implement command_next_key() for commands whose key positions vary. This
 * one is for MSETEX. */
uint32_t next_key_of_msetex(uint32_t after, const struct bytes *args, uint32_t n_args);
/* This one is for LOCK ATTACH. */
uint32_t next_key_of_lock_attach(uint32_t after, const struct bytes *args, uint32_t n_args);
/* These three functions implement command_next_key() for SORT, GEORADIUS and
 * GEORADIUSBYMEMBER. They return the argument index of the source key, and then that of
 * the STORE key. */
uint32_t next_key_of_sort(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t next_key_of_georadius(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t next_key_of_georadiusbymember(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "numkeys key [key ...]". */
uint32_t next_key_after_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "destination numkeys key [key ...]". */
uint32_t next_key_after_dest_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take a timeout or a script and then "numkeys key [key ...]". */
uint32_t next_key_after_arg_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "STREAMS key [key ...] id [id ...]". */
uint32_t next_key_of_xread(uint32_t after, const struct bytes *args, uint32_t n_args);

/* Declares the function that implements each command in the command table (command.def),
 * such as eval_del(). Similar commands share a function. */
#include "data/command_evals.inc"
