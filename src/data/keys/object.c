/* SPDX-License-Identifier: Apache-2.0 */
/* Implements OBJECT and MEMORY USAGE, which report how a key is stored. */
#include "base/text.h"
#include "data/collection/elements.h"
#include "data/type.h"

/* Looks up the key in args[2]. Replies with null and returns false if the key does not
 * exist. */
static bool lookup_key_or_reply_null(const struct command_call *call, struct item *out)
{
    if (eval_lookup_key(call, call->args[2], out)) return true;
    reply_null(call->reply);
    return false;
}

static const char *string_encoding_name(const struct item *item)
{
    enum { EMBSTR_MAX = 44 };
    int64_t v;

    if (item->type == ITEM_CHUNKED_STRING || item->value.len > EMBSTR_MAX)
        return data_type_of(item->type)->encoding;
    return parse_i64(eval_string_in_memory(item), &v) ? "int" : "embstr";
}

/* Returns the OBJECT ENCODING name of a small collection ("intset" or "listpack"), or
 * NULL for a large collection. sennit stores every collection as a tree, so the name only
 * imitates Redis. A collection counts as small if sennit returns its elements in
 * insertion or numeric order, as those Redis encodings do, or if its tree has only one
 * page. */
static const char *compact_encoding_name(const struct elements *e)
{
    struct ordered_walk w;

    ordered_walk_begin(&w, &e->c, e->type, 0);
    const bool is_sorted = w.n_sorted > 0;
    ordered_walk_end(&w);
    if (is_sorted && e->type == ITEM_SET) return "intset";
    return is_sorted || tree_is_single_page(&e->c.tree) ? "listpack" : NULL;
}

void eval_object_encoding(const struct command_call *call)
{
    struct elements e;
    struct item item;

    if (!lookup_key_or_reply_null(call, &item)) return;
    if (item_is_string(item.type)) {
        reply_bulk_str(call->reply, string_encoding_name(&item));
    } else if (!type_has_flag(item.type, TYPE_HAS_LISTPACK)) {
        reply_bulk_str(call->reply, data_type_of(item.type)->encoding);
    } else if (elements_open(&e, call, call->args[2], item.type)) {
        const char *small = compact_encoding_name(&e);
        reply_bulk_str(call->reply, small != NULL ? small : data_type_of(e.type)->encoding);
        elements_close(&e);
    }
}

/* Implements OBJECT FREQ, IDLETIME and REFCOUNT. */
void eval_object(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool frequency = id == COMMAND_OBJECT_FREQ;
    const struct view *view = call->view;
    struct item item;
    uint64_t value;

    if (!lookup_key_or_reply_null(call, &item)) return;
    if (id == COMMAND_OBJECT_REFCOUNT)
        reply_int(call->reply, 1);
    else if (view->access_stats != NULL &&
             view->access_stats(view->ctx, call->args[2], frequency, false, &value))
        reply_int(call->reply, (int64_t)value);
    else
        eval_reply_error(call, frequency ? ERROR_NO_FREQ : ERROR_NO_IDLE);
}

/* ---- MEMORY USAGE ---- */

static bool parse_samples_option(const struct command_call *call, uint64_t *out)
{
    enum { SAMPLES = 16, SAMPLES_MAX = 4096 };
    int64_t n = SAMPLES;

    for (uint32_t i = 3; i < call->n_args; i += 2) {
        if (!bytes_equal_nocase(call->args[i], "samples") || i + 1 == call->n_args)
            return eval_fail(call, ERROR_SYNTAX);
        if (!eval_parse_int_arg(call, i + 1, &n)) return false;
        if (n < 0) return eval_fail(call, ERROR_SYNTAX);
    }
    *out = n == 0 || n > SAMPLES_MAX ? SAMPLES_MAX : (uint64_t)n;
    return true;
}

/* Estimates the size of a tree in bytes from `samples` evenly spaced elements. */
static uint64_t estimate_tree_bytes(const struct tree *t, uint64_t samples)
{
    /* Estimated overhead per element: the element's length fields, and its share of the
     * tree's inner (non-leaf) pages. */
    enum { ELEMENT_OVERHEAD_BYTES = 4 };
    uint64_t sum = 0;

    if (samples > t->count) samples = t->count;
    for (uint64_t i = 0; i < samples; i++) {
        struct tree_iter w;
        struct tree_element element;

        tree_seek_rank(&w, t, i * t->count / samples);
        if (tree_next(&w, &element))
            sum += element.key.len + element.value.len + ELEMENT_OVERHEAD_BYTES;
        tree_iter_close(&w);
    }
    return samples > 0 ? sum * t->count / samples : 0;
}

/* Implements MEMORY USAGE. The reported bytes are in memory until the next checkpoint,
 * and on disk after that. */
void eval_memory_usage(const struct command_call *call)
{
    /* Bytes stored with each key besides its name and value: the position in the
     * iteration order, type, expiry time and log index of the last change. */
    enum { KEY_OVERHEAD_BYTES = 64 };
    struct elements e;
    struct item item;
    uint64_t samples;

    if (!parse_samples_option(call, &samples) || !lookup_key_or_reply_null(call, &item)) return;
    uint64_t bytes = item.value.len;
    if (item_is_tree_type(item.type)) {
        if (!elements_open(&e, call, call->args[2], item.type)) return;
        if (e.c.tree.last_page_number > 0)
            bytes = estimate_tree_bytes(&e.c.tree, samples) +
                    (item.type == ITEM_HASH ? e.c.head.len : 0);
        eval_charge_script_work(call, samples * EVAL_ELEMENT_BYTES);
        elements_close(&e);
    }
    reply_int(call->reply, (int64_t)(call->args[2].len + bytes + KEY_OVERHEAD_BYTES));
}
