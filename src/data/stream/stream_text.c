/* SPDX-License-Identifier: Apache-2.0 */
/* Parses stream IDs and other arguments, and writes stream IDs and entries to replies. */
#include <stdckdint.h>

#include "data/stream/stream.h"

enum { ID_TEXT_MAX = 127, U64_DIGITS = 20 };

bool stream_reply_subcommand_error(const struct command_call *call, const char *container)
{
    reply_errorf(call->reply, error_by_code(ERROR_X_SUBCOMMAND)->text, BYTES_ARGS(call->args[1]),
                 container);
    return false;
}

/* ---- Arguments ---- */

/* Parses one number of a stream ID. Like Redis, it accepts leading spaces, a plus sign
 * and leading zeros. */
static bool parse_id_number(struct cursor *in, uint64_t *v)
{
    while (cursor_remaining(in) > 0 && *in->at == ' ')
        in->at++;
    if (cursor_remaining(in) > 0 && *in->at == '+') in->at++;
    const uint8_t *first = in->at;
    for (*v = 0; cursor_remaining(in) > 0 && *in->at >= '0' && *in->at <= '9'; in->at++)
        if (ckd_mul(v, *v, 10) || ckd_add(v, *v, *in->at - '0')) return false;
    return in->at != first;
}

/* Parses "ms-seq" or "ms". The parameter `seq` is the default sequence number. */
static bool parse_id_with_default_seq(struct bytes text, uint64_t seq, struct stream_id *id)
{
    struct cursor in = cursor_of(text);
    uint8_t dash;

    id->seq = seq;
    if (text.len > ID_TEXT_MAX || !parse_id_number(&in, &id->ms)) return false;
    return !get_u8(&in, &dash) ||
           (dash == '-' && parse_id_number(&in, &id->seq) && cursor_remaining(&in) == 0);
}

bool stream_id_parse(struct bytes text, struct stream_id *id)
{
    return parse_id_with_default_seq(text, 0, id);
}

bool stream_parse_id_arg(const struct command_call *call, uint32_t at, struct stream_id *id)
{
    return stream_id_parse(call->args[at], id) || eval_fail(call, ERROR_X_ID);
}

bool stream_parse_range_arg(const struct command_call *call, uint32_t at, bool is_end,
                            struct stream_id *id)
{
    struct bytes text = call->args[at];
    const bool excluded = text.len > 1 && text.at[0] == '(';

    if (text.len == 1 && (text.at[0] == '-' || text.at[0] == '+')) {
        *id = text.at[0] == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
        return true;
    }
    if (excluded) text = (struct bytes){text.at + 1, text.len - 1};
    if (!parse_id_with_default_seq(text, is_end ? UINT64_MAX : 0, id))
        return eval_fail(call, ERROR_X_ID);
    if (!excluded || (is_end ? stream_id_decrement(id) : stream_id_increment(id))) return true;
    return eval_fail(call, is_end ? ERROR_X_END : ERROR_X_START);
}

bool stream_check_name_arg(const struct command_call *call, uint32_t at)
{
    return call->args[at].len <= STREAM_NAME_MAX || eval_fail(call, ERROR_X_NAME_LONG);
}

bool stream_is_option(const struct command_call *call, uint32_t at, const char *word)
{
    return at + 1 < call->n_args && bytes_equal_nocase(call->args[at], word);
}

/* ---- Replies ---- */

static uint8_t *prepend_digits(uint8_t *end, uint64_t v)
{
    do {
        *--end = (uint8_t)('0' + v % 10);
        v /= 10;
    } while (v > 0);
    return end;
}

void stream_reply_id(struct reply *r, struct stream_id id)
{
    uint8_t text[2 * U64_DIGITS + 1];
    uint8_t *const end = text + sizeof text, *at = prepend_digits(end, id.seq);

    *--at = '-';
    at = prepend_digits(at, id.ms);
    reply_bulk(r, (struct bytes){at, (size_t)(end - at)});
}

bool stream_check_reply_space(struct stream *s, uint64_t bytes)
{
    eval_count_element(s->call);
    if (s->reply_error == ERROR_NONE) s->reply_error = eval_check_reply_capacity(s->call, bytes);
    return s->reply_error == ERROR_NONE;
}

bool stream_reply_entry(struct stream *s, struct stream_id id, const struct tree_element *entry)
{
    struct reply *r = s->call->reply;
    struct bytes name, value = entry->value;
    struct stream_fields f;

    if (!stream_check_reply_space(s, value.len)) return false;
    if (value.at == NULL) {
        s->value.len = 0;
        elements_read_value(&s->e, entry, &s->value);
        value = buf_bytes(&s->value);
    }
    stream_fields_open(&f, s->head.shapes, value);
    reply_array(r, 2);
    stream_reply_id(r, id);
    reply_array(r, 2 * f.n);
    while (stream_fields_next(&f, &name, &value)) {
        reply_bulk(r, name);
        reply_bulk(r, value);
    }
    return true;
}

static bool next_in_range(struct stream_walk *w, const struct stream_range *range)
{
    return range->backwards ? stream_walk_prev(w) && !stream_id_less(w->key.id, range->from)
                            : stream_walk_next(w) && !stream_id_less(range->to, w->key.id);
}

uint64_t stream_reply_range(struct stream *s, const struct stream_range *range)
{
    const struct stream_key key = {.part = PART_ENTRIES,
                                   .id = range->backwards ? range->to : range->from};
    struct stream_walk w;
    uint64_t n = 0;

    if (range->backwards)
        stream_seek_after(&w, s->tree, &key);
    else
        stream_seek(&w, s->tree, &key);
    while (n < range->max_entries && next_in_range(&w, range) &&
           stream_reply_entry(s, w.key.id, &w.element))
        n++;
    stream_walk_end(&w);
    return n;
}

void stream_reply_move_tail(struct reply *r, size_t from, size_t to)
{
    struct buf *out = r->out;
    const size_t len = out->len - from;

    buf_reserve(out, len);
    memmove(out->at + to + len, out->at + to, out->len - to);
    memcpy(out->at + to, out->at + out->len, len);
}

void stream_reply_insert_array(struct reply *r, size_t at, uint64_t n)
{
    const size_t end = r->out->len;

    reply_array(r, n);
    stream_reply_move_tail(r, end, at);
}

void stream_reply_finish(const struct stream *s, size_t start)
{
    if (s->reply_error == ERROR_NONE) return;
    s->call->reply->out->len = start;
    eval_reply_error(s->call, s->reply_error);
}
