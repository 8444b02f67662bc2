/* SPDX-License-Identifier: Apache-2.0 */
/* Reads, follows and prints one step of a path: a member's name or an element's index. */
#include "base/text.h"
#include "base/utf8.h"
#include "data/json/path/program.h"
#include "data/json/text/token.h"
#include "data/json/text/writer.h"

static bool is_letter(uint8_t c)
{
    return ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') || c == '_';
}

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

bool json_read_bare_name(struct cursor *in, struct bytes *name)
{
    static const char redis_extras[] = "-`~+#%$^/:";
    const uint8_t *start = in->at;
    size_t len = 1;
    uint32_t code;

    for (; in->at < in->end && len > 0; in->at += len) {
        const uint8_t c = *in->at;
        if (c >= 0x80)
            len = utf8_decode((struct bytes){in->at, cursor_remaining(in)}, &code);
        else
            len = is_letter(c) || is_digit(c) || memchr(redis_extras, c, sizeof redis_extras - 1);
    }
    *name = (struct bytes){start, (size_t)(in->at - start)};
    return name->len > 0;
}

static bool is_at_quote(const struct cursor *in)
{
    return in->at < in->end && (*in->at == '"' || *in->at == '\'');
}

bool json_is_at_step(const struct cursor *in)
{
    return is_at_quote(in) || json_is_at_digit(in) || (in->at < in->end && *in->at == '-');
}

const char *json_read_step(struct cursor *in, struct buf *unescaped, struct json_step *step)
{
    const int64_t index_max = ((int64_t)1 << 53) - 1;
    const uint8_t *start = in->at;

    step->is_name = is_at_quote(in);
    if (step->is_name) return json_read_string(in, true, unescaped, &step->name);
    json_skip_byte(in, '-');
    while (json_is_at_digit(in))
        in->at++;
    if (parse_i64((struct bytes){start, (size_t)(in->at - start)}, &step->index) &&
        step->index >= -index_max && step->index <= index_max)
        return NULL;
    in->at = start;
    return "expected an index of at most 53 bits, without leading zeros";
}

bool json_follow_step(struct json_source *source, const struct json_location *parent,
                      const struct json_step *step, struct json_location *child)
{
    if (parent->node.kind != (step->is_name ? JSON_OBJECT : JSON_ARRAY)) return false;
    child->depth = parent->depth + 1;
    child->index = 0;
    if (step->is_name) return source->ops->member(source, &parent->node, step->name, &child->node);

    const uint64_t length = source->ops->length(source, &parent->node);
    child->index = (uint64_t)step->index + (step->index < 0 ? length : 0);
    if (child->index >= length) return false;
    source->ops->elements(source, &parent->node, child->index, 1, &child->node);
    return true;
}

/* Returns whether every implementation of JSONPath accepts the name after a dot. */
static bool is_identifier(struct bytes name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!is_letter(name.at[i]) && (i == 0 || !is_digit(name.at[i]))) return false;
    return name.len > 0;
}

void json_put_step(struct buf *out, const struct json_step *step)
{
    char digits[I64_TEXT_MAX];

    if (step->is_name && is_identifier(step->name)) {
        buf_put_u8(out, '.');
        buf_put(out, step->name.at, step->name.len);
        return;
    }
    buf_put_u8(out, '[');
    if (step->is_name)
        json_put_string(out, step->name);
    else
        buf_put(out, digits, format_i64(digits, step->index));
    buf_put_u8(out, ']');
}
