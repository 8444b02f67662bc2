/* SPDX-License-Identifier: Apache-2.0 */
/* eval - what the commands on keys share.  Private to src/data.
 *
 * The order in every command: read the arguments, look at the keys, refuse; only then
 * reply and emit.  A reply that bears a value found is written before the emit, since what
 * find gave is borrowed until the next call on the view.
 */
#pragma once

#include "data/command.h"

/* The key as it reads now.  Past its deadline it is absent, and cleared if the call may
 * write.  Absent: false, and *out has ITEM_NONE and no deadline. */
bool eval_key_find(const struct command_call *call, struct bytes key, struct item *out);
const char *eval_type_name(enum item_type type); /* as TYPE tells it */
/* Replies WRONGTYPE unless the item is a string or absent. */
bool eval_is_string(const struct command_call *call, const struct item *item);

uint64_t eval_value_len(const struct command_call *call,
                        const struct item *item); /* of a string */
/* Appends part of the value, wherever it lies. */
void eval_value_put(const struct command_call *call, struct bytes key,
                    const struct item *item, uint64_t from, uint64_t len,
                    struct buf *out);
/* The value as the reply, or as a part of it; else nothing is written, and the outcome says why
 * not. */
enum error_code eval_reply_put(const struct command_call *call, struct bytes key,
                               const struct item *item);
/* The value as the reply, or the error: then nothing may be emitted. */
bool eval_reply_value(const struct command_call *call, struct bytes key,
                      const struct item *item);
/* Whether the reply may get so much longer. */
enum error_code eval_reply_room(const struct command_call *call, uint64_t bytes);
/* The value if it is short enough to be a number; else nothing, which is none. */
struct bytes eval_text(const struct item *item);

/* `old` is what eval_key_find() gave: it decides whether the key is created. */
void eval_key_put(const struct command_call *call, struct bytes key,
                  const struct item *old, struct bytes value, int64_t deadline_ms);
/* For a value that is made anew: room for what will stand before it, then the value, which
 * eval_key_give() gives away without a copy if it is large. */
struct buf eval_value_new(const struct command_call *call, struct bytes key, uint64_t len,
                          size_t *at);
void eval_key_give(const struct command_call *call, struct bytes key,
                   const struct item *old, struct buf *bytes, size_t at,
                   int64_t deadline_ms);
void eval_key_clear(const struct command_call *call, struct bytes key,
                    enum item_type type); /* that it has */
void eval_key_deadline(const struct command_call *call, struct bytes key,
                       int64_t deadline_ms);
/* NX, XX, GT or LT as a flag, 0 of any other word; and whether a deadline may replace the one of now. */
unsigned eval_expire_condition(struct bytes word);
bool eval_expire_applies(unsigned flags, int64_t now_ms, int64_t when_ms);

void eval_refuse(const struct command_call *call, enum error_code o);
/* The same, for a function whose false means that it has answered. */
static inline bool eval_refused(const struct command_call *call, enum error_code o)
{
    eval_refuse(call, o);
    return false;
}
void eval_refuse_name(const struct command_call *call,
                      enum error_code o); /* %s: the command */
/* For a command that writes only what is not there: refused where nobody can know that (STRICT). */
bool eval_knows_absence(const struct command_call *call);
/* Which of `n` names it is, in either case; `n` if none. */
uint32_t eval_word(struct bytes word, const char *const *names, uint32_t n);
/* An argument as a number; replies and gives false if it is not one. */
bool eval_arg_i64(const struct command_call *call, uint32_t at, int64_t *out);

/* "numkeys key [key ...]" from this argument on, and "[LIMIT limit]" at the end; 0 is none.  False: answered. */
bool eval_numkeys(const struct command_call *call, uint32_t at, uint32_t *n);
bool eval_limit(const struct command_call *call, uint32_t at, uint64_t *most);

/* The arguments of LMPOP and ZMPOP. */
struct mpop {
    uint32_t n_keys;
    bool low; /* LEFT or MIN */
    uint64_t count;
};
enum error_code eval_mpop_read(const struct bytes *args, uint32_t n_args,
                               enum item_type type, struct mpop *out);

/* Replies FULL and gives false if so much more memory would break the bound. */
bool eval_room(const struct command_call *call, uint64_t bytes);

enum {
    EVAL_ELEMENTS_MAX =
        500000, /* that one command sorts, searches or draws: some tenths of a second */
    EVAL_ELEMENT_BYTES = 128, /* copying so many takes as long as one of these */
};
/* Counts work against the bound of a script, if one has called. */
static inline void eval_spend(const struct command_call *call, uint64_t bytes)
{
    if (call->written != NULL) *call->written += bytes;
}

/* Says how the values that this command writes merge with concurrent ones in MODE multi. */
static inline void eval_merge_by(const struct command_call *call, enum merge_rule rule,
                                 const struct bit_range *bits)
{
    if (UNLIKELY(call->view->many != NULL))
        call->view->many->merge_by(call->view->ctx, rule, bits);
}

/* For work that must outlive a call on the view: it rests on the reply's allocator. */
static inline struct buf scratch_new(const struct command_call *call)
{
    return buf_new(call->reply->out->mem);
}

uint32_t eval_next_key(uint32_t after, const struct bytes *args, uint32_t n_args);
/* The first key, and the one behind STORE: of SORT, GEORADIUS and GEORADIUSBYMEMBER. */
uint32_t eval_next_sorted(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t eval_next_radius(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t eval_next_radius_member(uint32_t after, const struct bytes *args,
                                 uint32_t n_args);
/* Of "numkeys key [key ...]", and of the same behind the key where the outcome goes. */
uint32_t eval_next_counted(uint32_t after, const struct bytes *args, uint32_t n_args);
uint32_t eval_next_stored(uint32_t after, const struct bytes *args, uint32_t n_args);
/* The same behind a time-out. */
uint32_t eval_next_timed(uint32_t after, const struct bytes *args, uint32_t n_args);
/* Of "STREAMS key [key ...] id [id ...]". */
uint32_t eval_next_stream(uint32_t after, const struct bytes *args, uint32_t n_args);

/* ---- one function for each command, or for several that differ little ---- */

#define COMMAND(id_, name_, arity_, keys_, eval_, ...)                                   \
    void eval_(const struct command_call *call);
#include "data/command.def"
#undef COMMAND
