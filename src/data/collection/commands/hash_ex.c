/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HGETEX, HSETEX and HGETDEL, which read or write hash fields and change their
 * TTLs in one step. As in Redis 8, the options of HGETEX and HSETEX may come before or
 * after the fields. */
#include "data/collection/commands/hash_ex.h"

#include "base/check.h"
#include "base/text.h"
#include "data/collection/elements.h"

enum hash_ex_keyword { EX, PX, EXAT, PXAT, KEEPTTL, PERSIST, FNX, FXX, FIELDS, UNKNOWN };

struct hash_ex_options {
    bool is_hsetex;
    /* The range of arguments that holds the fields, and for HSETEX also their values. */
    uint32_t first, end;
    enum field_ttl_option ttl;
    int64_t expiry_ms; /* The Unix time in ms for FIELD_TTL_SET. */
    bool only_new, only_existing;
    uint32_t at; /* Index of the argument that is being parsed. */
};

/* ---- Arguments ---- */

static enum hash_ex_keyword parse_hash_ex_keyword(struct bytes text, bool is_hsetex)
{
    static const char *const names[UNKNOWN] = {"ex",      "px",  "exat", "pxat",  "keepttl",
                                               "persist", "fnx", "fxx",  "fields"};
    const enum hash_ex_keyword word = (enum hash_ex_keyword)eval_match_keyword(text, names,
                                                                               UNKNOWN);
    const bool only_for_hsetex = word == KEEPTTL || word == FNX || word == FXX;

    return (is_hsetex ? word == PERSIST : only_for_hsetex) ? UNKNOWN : word;
}

static enum error_code parse_fields(const struct command_call *call, struct hash_ex_options *o)
{
    int64_t n;

    if (o->first != 0) return ERROR_FIELDS_TWICE;
    if (call->n_args - o->at < 3) return ERROR_FIELDS_MISSING;
    if (!parse_i64(call->args[o->at + 1], &n) || n < 1 || n > INT32_MAX)
        return ERROR_FIELDS_INVALID;
    o->first = o->at + 2;
    if (o->is_hsetex) n *= 2;
    if (n > call->n_args - o->first) return ERROR_FIELDS_MISSING;
    o->end = o->first + (uint32_t)n;
    o->at = o->end - 1;
    return ERROR_NONE;
}

static enum error_code parse_ttl(const struct command_call *call, enum hash_ex_keyword word,
                                 struct hash_ex_options *o)
{
    if (o->ttl != FIELD_TTL_DEFAULT) return o->is_hsetex ? ERROR_HSETEX_TTL : ERROR_HGETEX_TTL;
    if (word == KEEPTTL || word == PERSIST) {
        o->ttl = word == KEEPTTL ? FIELD_TTL_KEEP : FIELD_TTL_PERSIST;
        return ERROR_NONE;
    }
    o->ttl = FIELD_TTL_SET;
    if (++o->at == call->n_args) return ERROR_EXPIRE_MISSING;
    return field_ttl_parse(call->args[o->at], word == EX || word == EXAT ? 1000 : 1,
                           word == EX || word == PX ? call->now.ms : 0, &o->expiry_ms);
}

static enum error_code parse_options(const struct command_call *call, struct hash_ex_options *o)
{
    *o = (struct hash_ex_options){.is_hsetex = call->command->id == COMMAND_HSETEX};
    for (o->at = 2; o->at < call->n_args; o->at++) {
        const enum hash_ex_keyword word = parse_hash_ex_keyword(call->args[o->at], o->is_hsetex);
        enum error_code error = ERROR_NONE;

        if (word == UNKNOWN) return ERROR_ARGUMENT;
        if (word == FNX || word == FXX) {
            if (o->only_new || o->only_existing) return ERROR_FNX_FXX;
            o->only_new = word == FNX;
            o->only_existing = word == FXX;
        } else {
            error = word == FIELDS ? parse_fields(call, o) : parse_ttl(call, word, o);
        }
        if (error != ERROR_NONE) return error;
    }
    /* The FIELDS option is required, but needs no check here. Each other option may
     * appear only once, so a call without FIELDS has too few arguments and has already
     * failed the arity check. */
    return ERROR_NONE;
}

enum field_ttl_option hash_ex_ttl_option(const struct command_call *call)
{
    struct hash_ex_options o;

    check(parse_options(call, &o) == ERROR_NONE);
    return o.ttl;
}

/* Parses the options and checks that the keyspace supports them. Returns false after
 * replying with an error. */
static bool parse_and_check_options(const struct command_call *call, struct hash_ex_options *o)
{
    enum { SHOWN_MAX = 128 };
    const enum error_code error = parse_options(call, o);

    if (error == ERROR_ARGUMENT) {
        const struct bytes word = call->args[o->at];
        reply_errorf(call->reply, error_by_code(error)->text,
                     word.len < SHOWN_MAX ? (int)word.len : SHOWN_MAX, word.at);
        return false;
    }
    if (error != ERROR_NONE) {
        eval_reply_error_with_command(call, error);
        return false;
    }
    if ((o->ttl == FIELD_TTL_SET || o->ttl == FIELD_TTL_PERSIST) && !eval_allows_field_ttls(call))
        return eval_fail(call, ERROR_MANY_UPGRADE);
    return !o->only_new || eval_check_set_if_absent(call);
}

/* ---- Commands ---- */

/* Applies the TTL option to a field that exists. An expiry time that has passed deletes
 * it. */
static void apply_ttl_option(struct elements *e, struct bytes name, const struct hash_ex_options *o)
{
    if (o->ttl == FIELD_TTL_SET && o->expiry_ms <= call_now_for_expiry(e->call).ms)
        elements_remove(e, name);
    else if (o->ttl == FIELD_TTL_SET)
        elements_set_field_expiry(e, name, o->expiry_ms);
    else if (o->ttl == FIELD_TTL_PERSIST)
        elements_persist_field(e, name);
}

/* Replies with the value of each field, then applies the TTL option to that field. The
 * size of the reply is checked first, because a command that fails must not change
 * anything. */
static void reply_fields_and_apply_ttl(struct elements *e, const struct hash_ex_options *o)
{
    const struct command_call *call = e->call;
    struct tree_element element;
    uint64_t bytes = 0;

    for (uint32_t i = o->first; i < o->end; i++)
        if (elements_find(e, call->args[i], &element)) bytes += element.value.len;
    if (!elements_check_reply_space(e, call->reply->out->len, bytes)) return;
    reply_array(call->reply, o->end - o->first);
    for (uint32_t i = o->first; i < o->end; i++) {
        if (elements_find(e, call->args[i], &element)) {
            elements_reply_value(e, call->reply, &element);
            apply_ttl_option(e, call->args[i], o);
        } else {
            reply_null(call->reply);
        }
    }
}

void eval_hgetex(const struct command_call *call)
{
    struct elements e;
    struct hash_ex_options o;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    if (parse_and_check_options(call, &o)) reply_fields_and_apply_ttl(&e, &o);
    elements_close(&e);
}

/* HGETDEL acts as HGETEX with an expiry time in the past. */
void eval_hgetdel(const struct command_call *call)
{
    const struct hash_ex_options o = {.first = 4, .end = call->n_args, .ttl = FIELD_TTL_SET};
    struct elements e;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    if (elements_check_fields_args(call, 2, ERROR_FIELDS_NONE)) reply_fields_and_apply_ttl(&e, &o);
    elements_close(&e);
}

static bool meets_fnx_fxx_condition(struct elements *e, const struct hash_ex_options *o)
{
    struct tree_element element;

    if (!o->only_new && !o->only_existing) return true;
    for (uint32_t i = o->first; i < o->end; i += 2)
        if (elements_find(e, e->call->args[i], &element) != o->only_existing) return false;
    return true;
}

static void set_field(struct elements *e, struct bytes name, struct bytes value,
                      const struct hash_ex_options *o)
{
    const int64_t old_expiry_ms = o->ttl == FIELD_TTL_KEEP ? elements_field_expiry_ms(e, name) : 0;

    elements_put(e, name, value);
    /* With KEEPTTL, restore the field's old expiry time, unless that time has passed. An
     * expired field counts as absent, so its TTL must not apply to the new value. */
    if (old_expiry_ms != 0 && old_expiry_ms >= call_now_for_expiry(e->call).ms)
        elements_set_field_expiry(e, name, old_expiry_ms);
    apply_ttl_option(e, name, o);
}

void eval_hsetex(const struct command_call *call)
{
    struct elements e;
    struct hash_ex_options o;

    if (!parse_and_check_options(call, &o)) return;
    if (!eval_require_ok(call, elements_check_lengths(call, ITEM_HASH, o.first, o.end))) return;
    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    const bool sets = meets_fnx_fxx_condition(&e, &o);
    for (uint32_t i = o.first; sets && i < o.end; i += 2)
        set_field(&e, call->args[i], call->args[i + 1], &o);
    elements_close(&e);
    reply_int(call->reply, sets);
}
