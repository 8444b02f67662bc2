/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FUNCTION LIST, STATS and DUMP from this server's copy of the libraries, and
 * decodes dumps for FUNCTION RESTORE. */
#include "data/script/function.h"

#include "base/glob/glob.h"
#include "data/eval.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "script/execution.h"

enum { QUOTED_ARG_MAX = 128 };

/* ---- LIST, STATS ---- */

struct function_list_options {
    bool with_code;
    const struct bytes *pattern; /* The LIBRARYNAME pattern, or NULL for all libraries. */
};

static bool parse_function_list_options(const struct command_call *call,
                                        struct function_list_options *o)
{
    for (uint32_t i = 2; i < call->n_args; i++) {
        const struct bytes arg = call->args[i];
        if (!o->with_code && bytes_equal_nocase(arg, "withcode")) {
            o->with_code = true;
        } else if (o->pattern != NULL || !bytes_equal_nocase(arg, "libraryname")) {
            reply_errorf(call->reply, "ERR Unknown argument %.*s",
                         arg.len < QUOTED_ARG_MAX ? (int)arg.len : QUOTED_ARG_MAX,
                         (const char *)arg.at);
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

static struct bytes copy_lowercase(struct buf *scratch, struct bytes text)
{
    scratch->len = 0;
    for (size_t i = 0; i < text.len; i++)
        buf_put_u8(scratch,
                   text.at[i] >= 'A' && text.at[i] <= 'Z' ? text.at[i] | 0x20 : text.at[i]);
    return buf_bytes(scratch);
}

static void reply_function(struct reply *r, const struct library_function *f)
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

static void reply_library(struct reply *r, const struct function_library *l, bool with_code)
{
    struct library_function f;

    reply_map(r, with_code ? 4 : 3);
    reply_bulk_str(r, "library_name");
    reply_bulk(r, l->name);
    reply_map_field_str(r, "engine", "LUA");
    reply_bulk_str(r, "functions");
    reply_array(r, l->by_name.count);
    for (struct cursor in = l->functions; function_decode_next(&in, &f);)
        reply_function(r, &f);
    if (!with_code) return;
    reply_bulk_str(r, "library_code");
    reply_bulk(r, l->code);
}

void eval_function_list(const struct command_call *call)
{
    const struct library_set *set = &call->scripts->functions;
    const struct function_library *found[LIBRARIES_MAX];
    struct buf pattern_buf = eval_scratch_buf(call), name_buf = eval_scratch_buf(call);
    struct function_list_options o = {0};
    uint32_t n = 0;

    /* One MULTI could otherwise build a huge reply by requesting all the code many times. */
    if (!parse_function_list_options(call, &o) || !eval_require_reply_space(call, set->bytes))
        return;
    const struct bytes pattern = copy_lowercase(&pattern_buf,
                                                o.pattern != NULL ? *o.pattern : BYTES_OF("*"));
    struct glob glob = glob_compile(pattern_buf.mem, pattern);
    for (uint32_t i = 0; i < set->n; i++)
        if (glob_matches_text(&glob, copy_lowercase(&name_buf, set->libraries[i]->name)))
            found[n++] = set->libraries[i];
    reply_array(call->reply, n);
    for (uint32_t i = 0; i < n; i++)
        reply_library(call->reply, found[i], o.with_code);
    glob_free(&glob);
    buf_free(&pattern_buf);
    buf_free(&name_buf);
}

/* Replies with the function that has run longest. Its keys and arguments are omitted, because they
 * may belong to another user. */
static void reply_running_function(struct reply *r, const struct script_cache *s)
{
    const struct script_execution *oldest = NULL;

    for (const struct script_execution *e = s->executions; e != NULL; e = e->next)
        if (e->fcall_name != NULL) oldest = e;
    if (oldest == NULL) {
        reply_null(r);
        return;
    }
    const struct script_execution copy = *oldest; /* Writing the reply may suspend the caller. */
    reply_map(r, 3);
    reply_map_field_str(r, "name", copy.name);
    reply_bulk_str(r, "command");
    reply_array(r, 2);
    reply_bulk_str(r, copy.fcall_name);
    reply_bulk_str(r, copy.name);
    reply_map_field_uint(r, "duration_ms", copy.run_ns / NS_PER_MS);
}

void eval_function_stats(const struct command_call *call)
{
    const struct library_set *set = &call->scripts->functions;
    struct reply *r = call->reply;
    uint64_t functions = 0;

    for (uint32_t i = 0; i < set->n; i++)
        functions += set->libraries[i]->by_name.count;
    reply_map(r, 2);
    reply_bulk_str(r, "running_script");
    reply_running_function(r, call->scripts);
    reply_bulk_str(r, "engines");
    reply_map(r, 1);
    reply_bulk_str(r, "LUA");
    reply_map(r, 2);
    reply_map_field_uint(r, "libraries_count", set->n);
    reply_map_field_uint(r, "functions_count", functions);
}

/* ---- Dumps ---- */

void eval_function_dump(const struct command_call *call)
{
    const struct library_set *set = &call->scripts->functions;
    struct buf out = eval_scratch_buf(call);

    if (!eval_require_reply_space(call, set->bytes)) return;
    for (uint32_t i = 0; i < set->n; i++)
        rdb_put_function(&out, set->libraries[i]->code);
    dump_put_footer(&out, KIND_STRING, crc64(0, buf_bytes(&out)));
    reply_bulk(call->reply, buf_bytes(&out));
    buf_free(&out);
}

/* Checks the version and checksum of a dump. Unlike the dump of a key, a dump without
 * libraries consists of only those two fields. */
static bool has_valid_dump_footer(struct bytes payload)
{
    if (payload.len != DUMP_FOOTER_BYTES) return dump_footer_is_valid(payload);
    return load_u64le(payload.at + 2) == crc64(0, (struct bytes){payload.at, 2});
}

static bool fail_with_error(struct buf *why, const char *text)
{
    buf_putf(why, "%s", text);
    return false;
}

bool function_restore_libraries(struct script_cache *s, struct bytes payload,
                                struct library_set *set, struct buf *why)
{
    if (payload.len > DUMP_FOOTER_BYTES &&
        !function_check_library_limits(0, payload.len - DUMP_FOOTER_BYTES, why))
        return false;
    if (!has_valid_dump_footer(payload))
        return fail_with_error(why, "DUMP payload version or checksum are wrong");

    struct cursor in = cursor_of((struct bytes){payload.at, payload.len - DUMP_FOOTER_BYTES});
    struct buf scratch = buf_new(s->mem);
    struct bytes code;
    uint8_t kind;
    bool ok = true;
    while (ok && get_u8(&in, &kind)) {
        if (kind != OPCODE_FUNCTION)
            ok = fail_with_error(why, "given type is not a function");
        else if (!dump_read_string(&in, &scratch, &code))
            ok = fail_with_error(why, "Failed loading library payload");
        else
            ok = function_load_library(s, code, set, why);
    }
    buf_free(&scratch);
    return ok;
}
