/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the helpers that all command implementations share, and the eval_ function of
 * every command. Private to src/data.
 *
 * Every command first parses its arguments, reads its keys and checks for errors. Only
 * then does it reply and emit effects. A value that was found in the view is valid only
 * until the next call on the view, so a command must copy the value into the reply before
 * it emits an effect. */
#pragma once

#include "data/command.h"

/* Calls run(arg) through view->guard, if there is one. Returns false if a corrupt record has
 * cut the call short. */
static inline bool view_run(const struct view *view, void (*run)(const void *arg), const void *arg)
{
    if (view != NULL && view->guard != NULL) return view->guard(view->ctx, run, arg);
    run(arg);
    return true;
}

/* Looks up a key and returns whether it exists. An expired key counts as absent, and is
 * also deleted if the call may write. For an absent key, *out has the type ITEM_NONE and
 * no expiry time. */
bool eval_key_find(const struct command_call *call, struct bytes key, struct item *out);
/* Returns the name that the TYPE command reports for this type. */
const char *eval_type_name(enum item_type type);
/* Returns true if the item is a string or absent. Otherwise replies with WRONGTYPE. */
bool eval_is_string(const struct command_call *call, const struct item *item);

/* Returns the length of a string value in bytes. */
uint64_t eval_value_len(const struct command_call *call, const struct item *item);
/* Appends `len` bytes of a string to `out`, starting at offset `from`. The string may be
 * in memory, on disk or in chunks. */
void eval_value_put(const struct command_call *call, struct bytes key, const struct item *item,
                    uint64_t from, uint64_t len, struct buf *out);
/* Appends a string value to the reply. If the reply would become too large, writes
 * nothing and returns the error code. */
enum error_code eval_reply_put(const struct command_call *call, struct bytes key,
                               const struct item *item);
/* Replies with a string value. Returns false after replying with an error; the caller
 * must then emit no effects. */
bool eval_reply_value(const struct command_call *call, struct bytes key, const struct item *item);
/* Returns ERROR_NONE if the reply may grow by `bytes`, or the error for the size or
 * memory limit that would be exceeded. */
enum error_code eval_reply_room(const struct command_call *call, uint64_t bytes);
/* Returns the item's string value, for parsing as a number. If the value is so long that
 * it is on disk or stored in chunks, returns empty bytes, which do not parse as a
 * number. */
struct bytes eval_text(const struct item *item);

/* Emits the effects that set `key` to a string. `old` is the result of eval_key_find()
 * for the key, and determines whether the key is created or changes its type. */
void eval_key_put(const struct command_call *call, struct bytes key, const struct item *old,
                  struct bytes value, int64_t deadline_ms);
/* Returns a buffer in which to build a new value of `len` bytes. The value starts at
 * offset *at; the bytes before that are reserved for the effect's header. Pass the buffer
 * to eval_key_give(). */
struct buf eval_value_new(const struct command_call *call, struct bytes key, uint64_t len,
                          size_t *at);
/* Sets `key` to a string, like eval_key_put(). The value is in `bytes`, a buffer from
 * eval_value_new(), and starts at offset `at`. Takes ownership of the buffer, so that a
 * large value is not copied. */
void eval_key_give(const struct command_call *call, struct bytes key, const struct item *old,
                   struct buf *bytes, size_t at, int64_t deadline_ms);
/* Emits the effect that deletes a key, whose current type is `type`. */
void eval_key_clear(const struct command_call *call, struct bytes key, enum item_type type);
/* Emits the effect that sets a key's expiry time, or removes its TTL if the time is 0. */
void eval_key_deadline(const struct command_call *call, struct bytes key, int64_t deadline_ms);
/* Returns the flag for the EXPIRE option NX, XX, GT or LT, or 0 for any other word. */
unsigned eval_expire_condition(struct bytes word);
/* Returns whether the conditions in `flags` allow changing an expiry time to `when_ms`.
 * `now_ms` is the present expiry time (0 for no TTL), not the current time. */
bool eval_expire_applies(unsigned flags, int64_t now_ms, int64_t when_ms);

/* Replies with the error `o`, filling in the command and keyspace if the text names
 * them. */
void eval_refuse(const struct command_call *call, enum error_code o);
/* Replies with the error `o` and returns false, for use in a return statement. */
static inline bool eval_refused(const struct command_call *call, enum error_code o)
{
    eval_refuse(call, o);
    return false;
}
/* Replies with the error `o`, replacing %s in its text with the command's name. */
void eval_refuse_name(const struct command_call *call, enum error_code o);
/* Returns ERROR_NONE if the shard can store a collection of this type with `n` elements,
 * and otherwise the reason for refusing the command. */
static inline enum error_code eval_may_store(const struct command_call *call, enum item_type type,
                                             uint64_t n)
{
    if (UNLIKELY(call->view->page == NULL)) return ERROR_TYPES_VERSION;
    if (LIKELY(!call->view->in_paxos)) return ERROR_NONE;
    if (type == ITEM_STREAM) return ERROR_MANY_STREAM;
    return n > PAXOS_ELEMENTS_MAX ? ERROR_PAXOS_LARGE : ERROR_NONE;
}
/* Checks whether a command that writes only if a key is absent (such as SETNX) may run.
 * In a STRICT keyspace of MODE multi, replies with an error and returns false, because
 * another replica may be creating the key concurrently. */
bool eval_knows_absence(const struct command_call *call);
/* Returns the index of `word` in `names`, ignoring case, or `n` if there is no match. */
uint32_t eval_word(struct bytes word, const char *const *names, uint32_t n);
/* Parses argument `at` as an integer. Returns false after replying with an error. */
bool eval_arg_i64(const struct command_call *call, uint32_t at, int64_t *out);

/* Parses "numkeys key [key ...]" starting at argument `at`, and sets *n to the number of
 * keys. Returns false after replying with an error. */
bool eval_numkeys(const struct command_call *call, uint32_t at, uint32_t *n);
/* Parses a trailing "[LIMIT limit]" starting at argument `at`. Sets *most to UINT64_MAX
 * if the limit is absent or 0. Returns false after replying with an error. */
bool eval_limit(const struct command_call *call, uint32_t at, uint64_t *most);

/* The arguments of LMPOP and ZMPOP. */
struct mpop {
    uint32_t n_keys;
    bool low; /* True for LEFT or MIN, false for RIGHT or MAX. */
    uint64_t count;
};
/* Parses the arguments of LMPOP or ZMPOP. Returns an error code without replying. */
enum error_code eval_mpop_read(const struct bytes *args, uint32_t n_args, enum item_type type,
                               struct mpop *out);

/* Returns true if the server can allocate `bytes` more within its memory limit. Otherwise
 * replies with a FULL error and returns false. */
bool eval_room(const struct command_call *call, uint64_t bytes);
/* Stops the request and returns true if the request can wait for memory and be retried.
 * `throttled` is passed to view.await_memory. */
bool eval_awaits_memory(const struct command_call *call, bool throttled);

enum {
    /* The work that eval_spend() charges to a script's limit for handling one collection
     * element. The unit is bytes: handling an element takes as long as copying this
     * many. */
    EVAL_ELEMENT_BYTES = 128,
};
/* If a script called the command, charges work to the script's limit. Work is measured as
 * the number of bytes that could be copied in the same time. */
static inline void eval_spend(const struct command_call *call, uint64_t bytes)
{
    if (call->written != NULL) *call->written += bytes;
}

/* Chooses how MODE multi combines the values that this command writes with concurrent
 * writes on other replicas, for example bit by bit. Does nothing in other modes. */
static inline void eval_merge_by(const struct command_call *call, enum merge_rule rule,
                                 const struct bit_range *bits)
{
    if (UNLIKELY(call->view->many != NULL)) call->view->many->merge_by(call->view->ctx, rule, bits);
}

/* Returns the allocator for memory that the command frees before it returns. */
static inline struct mem *scratch_mem(const struct command_call *call)
{
    return mem_temporary(call->reply->out->mem);
}

/* Returns an empty buffer that the command must free before it returns. Data that a command
 * reads from the shard is valid only until the next read or write, so commands copy data
 * into such buffers to keep it longer. */
static inline struct buf scratch_new(const struct command_call *call)
{
    return buf_new(scratch_mem(call));
}

/* The eval_next_ functions implement command_next_key() for commands whose key positions
 * vary. This one is for EVAL, FCALL and their variants. */
uint32_t eval_next_key(uint32_t after, const struct bytes *args, uint32_t n_args);
/* These three functions implement command_next_key() for SORT, GEORADIUS and
 * GEORADIUSBYMEMBER. They return the argument index of the source key, and then that of
 * the STORE key. */
uint32_t eval_next_sorted(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t eval_next_radius(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t eval_next_radius_member(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "numkeys key [key ...]". */
uint32_t eval_next_counted(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "destination numkeys key [key ...]". */
uint32_t eval_next_stored(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "timeout numkeys key [key ...]". */
uint32_t eval_next_timed(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Returns the index of the next key argument after args[after], or 0 if there is none,
 * for commands that take "STREAMS key [key ...] id [id ...]". */
uint32_t eval_next_stream(uint32_t after, const struct bytes *args, uint32_t n_args);

/* Declares the function that implements each command in the command table (command.def),
 * such as eval_del(). Similar commands share a function. */

#define COMMAND(id_, name_, arity_, keys_, eval_, ...) void eval_(const struct command_call *call);
#include "data/command.def"
#undef COMMAND
