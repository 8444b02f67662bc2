/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HGETEX, HSETEX and HGETDEL, which read or write hash fields and change their
 * TTLs in one step. As in Redis 8, the options of HGETEX and HSETEX may come before or
 * after the fields. */
#include "data/collection/hash_ex.h"

#include "base/check.h"
#include "base/text.h"
#include "data/collection/elements.h"

enum word { EX, PX, EXAT, PXAT, KEEPTTL, PERSIST, FNX, FXX, FIELDS, UNKNOWN };

struct options {
    bool sets; /* The command is HSETEX. */
    /* The range of arguments that holds the fields, and for HSETEX also their values. */
    uint32_t first, end;
    enum field_ttl ttl;
    int64_t expiry_ms; /* The Unix time in ms for FIELD_TTL_SET. */
    bool only_new, only_existing;
    uint32_t at; /* Index of the argument that is being parsed. */
};

/* ---- Arguments ---- */

static enum word word_of(struct bytes text, bool sets)
{
    static const char *const names[UNKNOWN] = {"ex",      "px",  "exat", "pxat",  "keepttl",
                                               "persist", "fnx", "fxx",  "fields"};
    const enum word word = (enum word)eval_word(text, names, UNKNOWN);
    const bool only_for_hsetex = word == KEEPTTL || word == FNX || word == FXX;

    return (sets ? word == PERSIST : only_for_hsetex) ? UNKNOWN : word;
}

static enum error_code parse_fields(const struct command_call *call, struct options *o)
{
    int64_t n;

    if (o->first != 0) return ERROR_FIELDS_TWICE;
    if (call->n_args - o->at < 3) return ERROR_FIELDS_MISSING;
    if (!parse_i64(call->args[o->at + 1], &n) || n < 1 || n > INT32_MAX)
        return ERROR_FIELDS_INVALID;
    o->first = o->at + 2;
    if (o->sets) n *= 2;
    if (n > call->n_args - o->first) return ERROR_FIELDS_MISSING;
    o->end = o->first + (uint32_t)n;
    o->at = o->end - 1;
    return ERROR_NONE;
}

static enum error_code parse_ttl(const struct command_call *call, enum word word, struct options *o)
{
    if (o->ttl != FIELD_TTL_DEFAULT) return o->sets ? ERROR_HSETEX_TTL : ERROR_HGETEX_TTL;
    if (word == KEEPTTL || word == PERSIST) {
        o->ttl = word == KEEPTTL ? FIELD_TTL_KEEP : FIELD_TTL_PERSIST;
        return ERROR_NONE;
    }
    o->ttl = FIELD_TTL_SET;
    if (++o->at == call->n_args) return ERROR_EXPIRE_MISSING;
    return field_ttl_parse(call->args[o->at], word == EX || word == EXAT ? 1000 : 1,
                           word == EX || word == PX ? call->now.ms : 0, &o->expiry_ms);
}

static enum error_code parse_options(const struct command_call *call, struct options *o)
{
    *o = (struct options){.sets = call->command->id == COMMAND_HSETEX};
    for (o->at = 2; o->at < call->n_args; o->at++) {
        const enum word word = word_of(call->args[o->at], o->sets);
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

enum field_ttl hash_ex_ttl_option(const struct command_call *call)
{
    struct options o;

    check(parse_options(call, &o) == ERROR_NONE);
    return o.ttl;
}

/* Parses the options and checks that the keyspace supports them. Returns false after
 * replying with an error. */
static bool read_options(const struct command_call *call, struct options *o)
{
    enum { SHOWN_MAX = 128 };
    const enum error_code error = parse_options(call, o);

    if (error == ERROR_ARGUMENT) {
        const struct bytes word = call->args[o->at];
        reply_errorf(call->reply, error_row(error)->text,
                     word.len < SHOWN_MAX ? (int)word.len : SHOWN_MAX, word.at);
        return false;
    }
    if (error != ERROR_NONE) {
        eval_refuse_name(call, error);
        return false;
    }
    if (call->many_write && (o->ttl == FIELD_TTL_SET || o->ttl == FIELD_TTL_PERSIST))
        return eval_refused(call, ERROR_MANY_FIELD_TTL);
    return !o->only_new || eval_knows_absence(call);
}

/* ---- Commands ---- */

/* Applies the TTL option to a field that exists. An expiry time that has passed deletes
 * it. */
static void apply_ttl(struct elements *e, struct bytes name, const struct options *o)
{
    if (o->ttl == FIELD_TTL_SET && o->expiry_ms <= call_expiry_time(e->call).ms)
        elements_remove(e, name);
    else if (o->ttl == FIELD_TTL_SET)
        elements_put_deadline(e, name, o->expiry_ms);
    else if (o->ttl == FIELD_TTL_PERSIST && elements_deadline_ms(e, name) != 0)
        elements_put_deadline(e, name, 0);
}

/* Replies with the value of each field, then applies the TTL option to that field. The
 * size of the reply is checked first, because a command that fails must not change
 * anything. */
static void get_fields(struct elements *e, const struct options *o)
{
    const struct command_call *call = e->call;
    struct element element;
    uint64_t bytes = 0;

    for (uint32_t i = o->first; i < o->end; i++)
        if (elements_find(e, call->args[i], &element)) bytes += element.value.len;
    if (!elements_room(e, call->reply->out->len, bytes)) return;
    reply_array(call->reply, o->end - o->first);
    for (uint32_t i = o->first; i < o->end; i++) {
        if (elements_find(e, call->args[i], &element)) {
            elements_reply(e, call->reply, &element);
            apply_ttl(e, call->args[i], o);
        } else {
            reply_null(call->reply);
        }
    }
}

void eval_hgetex(const struct command_call *call)
{
    struct elements e;
    struct options o;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    if (read_options(call, &o)) get_fields(&e, &o);
    elements_close(&e);
}

/* HGETDEL acts as HGETEX with an expiry time in the past. */
void eval_hgetdel(const struct command_call *call)
{
    const struct options o = {.first = 4, .end = call->n_args, .ttl = FIELD_TTL_SET};
    struct elements e;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    if (elements_check_fields(call, 2, ERROR_FIELDS_NONE)) get_fields(&e, &o);
    elements_close(&e);
}

static bool meets_condition(struct elements *e, const struct options *o)
{
    struct element element;

    if (!o->only_new && !o->only_existing) return true;
    for (uint32_t i = o->first; i < o->end; i += 2)
        if (elements_find(e, e->call->args[i], &element) != o->only_existing) return false;
    return true;
}

static void set_field(struct elements *e, struct bytes name, struct bytes value,
                      const struct options *o)
{
    const int64_t kept_ms = o->ttl == FIELD_TTL_KEEP ? elements_deadline_ms(e, name) : 0;

    elements_put(e, name, value);
    /* With KEEPTTL, restore the field's old expiry time, unless that time has passed. An
     * expired field counts as absent, so its TTL must not apply to the new value. */
    if (kept_ms != 0 && kept_ms >= call_expiry_time(e->call).ms)
        elements_put_deadline(e, name, kept_ms);
    apply_ttl(e, name, o);
}

void eval_hsetex(const struct command_call *call)
{
    struct elements e;
    struct options o;

    if (!read_options(call, &o)) return;
    for (uint32_t i = o.first; i < o.end; i += 2) {
        if (call->args[i].len <= NAME_MAX) continue;
        eval_refuse(call, ERROR_NAME_LONG);
        return;
    }
    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    const bool sets = meets_condition(&e, &o);
    for (uint32_t i = o.first; sets && i < o.end; i += 2)
        set_field(&e, call->args[i], call->args[i + 1], &o);
    elements_close(&e);
    reply_int(call->reply, sets);
}
