/* SPDX-License-Identifier: Apache-2.0 */
/* Implements JSON.GET and JSON.MGET, which reply with JSON text. */
#include "base/hash.h"
#include "data/json/commands/request.h"

/* Writes the first match if `is_legacy` is set, and otherwise an array of all matches. */
static bool write_matches(struct json_request *q, struct json_writer *w, bool is_legacy)
{
    if (is_legacy) {
        if (q->matches.count == 0) return json_fail_no_match(q, NULL);
        if (!json_request_may_read_match(q)) return false;
        json_write_node(w, q->source, json_request_node(q, 0));
        return true;
    }
    json_write_open(w, JSON_ARRAY);
    for (size_t i = 0; i < q->matches.count && !w->is_full; i++) {
        if (!json_request_may_read_match(q)) return false;
        json_write_element(w);
        json_write_node(w, q->source, json_request_node(q, i));
    }
    json_write_close(w, JSON_ARRAY);
    return true;
}

/* Replies with the matches of the request's current path. */
static bool reply_matches(struct json_request *q, struct json_format format)
{
    size_t text_at;
    struct json_writer w = json_reply_text_begin(q, format, &text_at);

    return write_matches(q, &w, q->path.is_legacy) && json_reply_text_end(q, &w, text_at);
}

/* ---- JSON.GET ---- */

struct get_args {
    struct json_format format;
    uint32_t n_paths, first_path; /* `first_path` is an index of the arguments. */
    bool is_legacy;               /* No path is a JSONPath. */
};

/* Returns the number of arguments of the option at args[at], or 0 if that argument is a path. Sets
 * the option in `format` if its value is present. */
static uint32_t parse_option(const struct command_call *call, uint32_t at,
                             struct json_format *format)
{
    static const char *const names[] = {"indent", "newline", "space", "noescape"};
    struct bytes *const values[] = {&format->indent, &format->newline, &format->space};
    const struct bytes arg = call->args[at];

    if (arg.len == 0 || arg.at[0] == '$' || arg.at[0] == '.') return 0;
    const uint32_t i = eval_match_keyword(arg, names, 4);
    if (i >= 3) return i == 3;
    if (at + 1 < call->n_args) *values[i] = call->args[at + 1];
    return 2;
}

static bool parse_get_args(const struct command_call *call, struct get_args *a)
{
    uint32_t at = 2;

    *a = (struct get_args){.is_legacy = true};
    while (at < call->n_args) {
        const uint32_t n = parse_option(call, at, &a->format);

        if (n == 0 && a->n_paths++ == 0) a->first_path = at;
        if (n == 0 && call->args[at].len > 0 && call->args[at].at[0] == '$') a->is_legacy = false;
        at += n > 0 ? n : 1;
    }
    return eval_require_arity(call, at == call->n_args);
}

/* Returns whether `path` was passed to this function before. */
static bool is_repeated(struct hmap *seen, const struct bytes *path)
{
    const struct bytes *earlier = hmap_put(seen, hash64(*path), (void *)(uintptr_t)path);

    return earlier != NULL && bytes_equal(*earlier, *path);
}

/* Replies with an object that has a member for each path. */
static void reply_several_paths(struct json_request *q, struct get_args *a)
{
    const struct command_call *call = q->call;
    struct hmap seen = hmap_new(q->mem);
    size_t text_at;
    struct json_writer w = json_reply_text_begin(q, a->format, &text_at);
    bool ok = true;

    json_write_open(&w, JSON_OBJECT);
    for (uint32_t at = a->first_path; ok && !w.is_full && at < call->n_args;) {
        const uint32_t n = parse_option(call, at, &a->format);

        if (n == 0 && !is_repeated(&seen, &call->args[at]) &&
            (ok = json_request_find(q, call->args[at]))) {
            json_write_member(&w, call->args[at]);
            ok = write_matches(q, &w, a->is_legacy);
        }
        at += n > 0 ? n : 1;
    }
    hmap_free(&seen);
    if (!ok) return;
    json_write_close(&w, JSON_OBJECT);
    (void)!json_reply_text_end(q, &w, text_at);
}

void eval_json_get(const struct command_call *call)
{
    struct json_request q;
    struct get_args a;

    if (!parse_get_args(call, &a) || !json_request_open(&q, call, call->args[1])) return;
    if (!q.exists)
        reply_null(call->reply);
    else if (a.n_paths > 1)
        reply_several_paths(&q, &a);
    else if (json_request_find(&q, a.n_paths == 1 ? call->args[a.first_path] : BYTES_OF(".")))
        reply_matches(&q, a.format);
    json_request_close(&q);
}

/* ---- JSON.MGET ---- */

/* Appends the reply for one key. After an error, the error is all that follows `reply_at`. */
static bool reply_for_key(const struct command_call *call, struct bytes key, size_t reply_at,
                          uint64_t *work)
{
    struct json_request q;
    struct item item;

    if (!eval_lookup_key(call, key, &item) || item.type != ITEM_JSON) {
        reply_null(call->reply);
        return true;
    }
    /* The key is a document, so opening it cannot fail. */
    check(json_request_open(&q, call, key));
    q.reply_at = reply_at;
    q.work = *work;
    bool ok = json_request_find(&q, call->args[call->n_args - 1]);
    if (ok && q.path.is_legacy && q.matches.count == 0)
        reply_null(call->reply);
    else if (ok)
        ok = reply_matches(&q, (struct json_format){0});
    *work = q.work;
    json_request_close(&q);
    return ok;
}

void eval_json_mget(const struct command_call *call)
{
    const size_t reply_at = call->reply->out->len;
    uint64_t work = 0;

    if (!eval_require_ok(call, eval_check_collection_allowed(call, ITEM_JSON, 0))) return;
    reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 1; i + 1 < call->n_args; i++)
        if (!reply_for_key(call, call->args[i], reply_at, &work)) return;
}
