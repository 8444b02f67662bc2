/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FUNCTION LIST, STATS and DUMP from this server's copy of the libraries, and
 * decodes dumps for FUNCTION RESTORE. */
#include "data/script/function.h"

#include "base/glob.h"
#include "base/text.h"
#include "data/eval.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"

enum { SHOWN_MAX = 128 };

/* ---- LIST, STATS ---- */

struct listing {
    bool with_code;
    const struct bytes *pattern; /* The LIBRARYNAME pattern, or NULL for all libraries. */
};

static bool listing_read(const struct command_call *call, struct listing *o)
{
    for (uint32_t i = 2; i < call->n_args; i++) {
        const struct bytes arg = call->args[i];
        if (!o->with_code && bytes_equal_nocase(arg, "withcode")) {
            o->with_code = true;
        } else if (o->pattern != NULL || !bytes_equal_nocase(arg, "libraryname")) {
            reply_errorf(call->reply, "ERR Unknown argument %.*s",
                         arg.len < SHOWN_MAX ? (int)arg.len : SHOWN_MAX, (const char *)arg.at);
            return false;
        } else if (++i == call->n_args) {
            reply_error(call->reply, "ERR library name argument was not given");
            return false;
        } else {
            o->pattern = &call->args[i];
        }
    }
    return true;
}

static struct bytes lower_case(struct buf *room, struct bytes text)
{
    room->len = 0;
    for (size_t i = 0; i < text.len; i++)
        buf_put_u8(room, text.at[i] >= 'A' && text.at[i] <= 'Z' ? text.at[i] | 0x20 : text.at[i]);
    return buf_bytes(room);
}

static void reply_function(struct reply *r, const struct function *f)
{
    const uint32_t flags = f->flags & ((1U << SCRIPT_FLAGS_NAMED) - 1);

    reply_map(r, 3);
    reply_bulk_str(r, "name");
    reply_bulk(r, f->name);
    reply_bulk_str(r, "description");
    if (f->description.at != NULL)
        reply_bulk(r, f->description);
    else
        reply_null(r);
    reply_bulk_str(r, "flags");
    reply_set(r, (uint64_t)__builtin_popcount(flags));
    for (uint32_t bit = 0; bit < SCRIPT_FLAGS_NAMED; bit++)
        if (flags >> bit & 1) reply_simple(r, script_flag_name(bit));
}

static void reply_library(struct reply *r, const struct library *l, bool with_code)
{
    struct function f;

    reply_map(r, with_code ? 4 : 3);
    reply_bulk_str(r, "library_name");
    reply_bulk(r, l->name);
    reply_pair_str(r, "engine", "LUA");
    reply_bulk_str(r, "functions");
    reply_array(r, l->by_name.count);
    for (struct cursor in = l->functions; function_next(&in, &f);)
        reply_function(r, &f);
    if (!with_code) return;
    reply_bulk_str(r, "library_code");
    reply_bulk(r, l->code);
}

/* Returns whether all libraries fit in the reply, and replies with an error if not.
 * Without this check, one MULTI could build a huge reply by requesting all the code many
 * times. */
static bool has_room(const struct command_call *call)
{
    const enum error_code o = eval_reply_room(call, call->scripts->functions.bytes);

    if (o != ERROR_NONE) eval_refuse(call, o);
    return o == ERROR_NONE;
}

void eval_function_list(const struct command_call *call)
{
    const struct functions *set = &call->scripts->functions;
    const struct library *found[LIBRARIES_MAX];
    struct buf pattern_room = scratch_new(call), name_room = scratch_new(call);
    struct listing o = {0};
    uint32_t n = 0;

    if (!listing_read(call, &o) || !has_room(call)) return;
    const struct bytes pattern = lower_case(&pattern_room,
                                            o.pattern != NULL ? *o.pattern : BYTES_OF("*"));
    struct glob glob = glob_open(pattern_room.mem, pattern);
    for (uint32_t i = 0; i < set->n; i++)
        if (glob_test(&glob, lower_case(&name_room, set->libraries[i]->name)))
            found[n++] = set->libraries[i];
    reply_array(call->reply, n);
    for (uint32_t i = 0; i < n; i++)
        reply_library(call->reply, found[i], o.with_code);
    glob_close(&glob);
    buf_free(&pattern_room);
    buf_free(&name_room);
}

void eval_function_stats(const struct command_call *call)
{
    const struct functions *set = &call->scripts->functions;
    struct reply *r = call->reply;
    uint64_t functions = 0;

    for (uint32_t i = 0; i < set->n; i++)
        functions += set->libraries[i]->by_name.count;
    reply_map(r, 2);
    reply_bulk_str(r, "running_script");
    reply_null(r);
    reply_bulk_str(r, "engines");
    reply_map(r, 1);
    reply_bulk_str(r, "LUA");
    reply_map(r, 2);
    reply_pair_uint(r, "libraries_count", set->n);
    reply_pair_uint(r, "functions_count", functions);
}

/* ---- Dumps ---- */

void eval_function_dump(const struct command_call *call)
{
    const struct functions *set = &call->scripts->functions;
    struct buf out = scratch_new(call);

    if (!has_room(call)) return;
    for (uint32_t i = 0; i < set->n; i++) {
        rdb_put_function(&out, set->libraries[i]->code);
    }
    dump_put_tail(&out, KIND_STRING, crc64(0, buf_bytes(&out)));
    reply_bulk(call->reply, buf_bytes(&out));
    buf_free(&out);
}

/* Checks the version and checksum of a dump. Unlike the dump of a key, a dump without
 * libraries consists of only those two fields. */
static bool is_whole(struct bytes payload)
{
    if (payload.len != DUMP_TAIL) return undump_is_whole(payload);
    return load_u64le(payload.at + 2) == crc64(0, (struct bytes){payload.at, 2});
}

static bool refuse(struct buf *why, const char *text)
{
    buf_putf(why, "%s", text);
    return false;
}

bool function_undump(struct scripts *s, struct bytes payload, struct functions *set,
                     struct buf *why)
{
    if (payload.len > DUMP_TAIL && !function_room(0, payload.len - DUMP_TAIL, why)) return false;
    if (!is_whole(payload)) return refuse(why, "DUMP payload version or checksum are wrong");

    struct cursor in = cursor_of((struct bytes){payload.at, payload.len - DUMP_TAIL});
    struct buf room = buf_new(s->mem);
    struct bytes code;
    uint8_t kind;
    bool good = true;
    while (good && get_u8(&in, &kind)) {
        if (kind != OPCODE_FUNCTION)
            good = refuse(why, "given type is not a function");
        else if (!undump_string(&in, &room, &code))
            good = refuse(why, "Failed loading library payload");
        else
            good = function_load(s, code, set, why);
    }
    buf_free(&room);
    return good;
}
