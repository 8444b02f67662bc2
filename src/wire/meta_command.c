/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes meta commands, the internal requests that change cluster metadata.
 * The layout tables are generated from meta_command.def. */
#include "wire/meta_command.h"

enum { NUMBERS_MAX = 4, ARGUMENTS_MAX = 7 };

/* Offset and size of an integer field in struct meta_command. The field has the same
 * bytes in memory as on the wire. */
struct number_field {
    uint16_t offset, bytes;
};

/* Maps one argument of an encoded cluster metadata command to fields of struct
 * meta_command. A zeroed struct ends the list of arguments. */
struct argument_layout {
    /* Offset of a text field in struct meta_command, or 0 if the argument consists of
     * numbers. */
    uint16_t text_offset;
    /* The argument is repeated once for each element of the array meta_command.rows. The
     * offsets in `numbers` refer to rows[0]. */
    bool is_per_row;
    struct number_field numbers[NUMBERS_MAX];
};

/* Describes an integer field. If the field's size is not `bytes_`, the array size is -1
 * and compilation fails. */
#define NUMBER(field_, bytes_)                                                                     \
    {offsetof(struct meta_command, field_),                                                        \
     sizeof(char[sizeof(((struct meta_command *)0)->field_) == (bytes_) ? (bytes_) : -1])},
#define U32(field_) NUMBER(field_, 4)
#define U64(field_) NUMBER(field_, 8)
#define TEXT(field_) {.text_offset = offsetof(struct meta_command, field_)},
#define NUMBERS(...) {.numbers = {__VA_ARGS__}},
#define EACH(...) {.is_per_row = true, .numbers = {__VA_ARGS__}},
#define META_COMMAND(name_, from_, does_, ...) [META_COMMAND_##name_] = {#name_, {__VA_ARGS__}},
static const struct command_layout {
    const char *name;
    struct argument_layout arguments[ARGUMENTS_MAX];
} layouts[META_COMMAND_KIND_END] = {
#include "wire/meta_command.def"
};

static size_t numbers_size(const struct argument_layout *a)
{
    size_t size = 0;

    for (uint32_t i = 0; i < NUMBERS_MAX; i++)
        size += a->numbers[i].bytes;
    return size;
}

static bool is_terminator(const struct argument_layout *a)
{
    return a->text_offset == 0 && numbers_size(a) == 0;
}

static void put_argument(struct buf *out, const struct argument_layout *a, const uint8_t *from)
{
    struct bytes text;

    if (a->text_offset != 0) {
        memcpy(&text, from + a->text_offset, sizeof text);
        buf_put_blob(out, text);
        return;
    }
    buf_put_varint(out, numbers_size(a));
    for (uint32_t i = 0; i < NUMBERS_MAX; i++)
        buf_put(out, from + a->numbers[i].offset, a->numbers[i].bytes);
}

void meta_command_encode(struct buf *out, const struct meta_command *o)
{
    check(o->kind > META_COMMAND_NONE && o->kind < META_COMMAND_KIND_END);
    check(o->n_rows <= META_COMMAND_ROWS_MAX);

    const struct command_layout *l = &layouts[o->kind];
    uint32_t n = 1;
    for (const struct argument_layout *a = l->arguments; !is_terminator(a); a++)
        n += a->is_per_row ? o->n_rows : 1;
    buf_put_varint(out, n);
    buf_put_blob(out, bytes_of_str(l->name));
    for (const struct argument_layout *a = l->arguments; !is_terminator(a); a++)
        for (uint32_t i = 0; i < (a->is_per_row ? o->n_rows : 1); i++)
            put_argument(out, a, (const uint8_t *)o + i * sizeof o->rows[0]);
}

static bool get_argument(struct meta_command *o, const struct argument_layout *a, struct bytes in)
{
    uint8_t *to = (uint8_t *)o;

    if (is_terminator(a) || o->n_rows == META_COMMAND_ROWS_MAX) return false;
    if (a->text_offset != 0) {
        memcpy(to + a->text_offset, &in, sizeof in);
        return true;
    }
    if (in.len != numbers_size(a)) return false;
    if (a->is_per_row) to += o->n_rows++ * sizeof o->rows[0];
    for (uint32_t i = 0; i < NUMBERS_MAX; i++) {
        memcpy(to + a->numbers[i].offset, in.at, a->numbers[i].bytes);
        in.at += a->numbers[i].bytes;
    }
    return true;
}

bool meta_command_decode(const struct bytes *args, uint32_t n_args, struct meta_command *out)
{
    struct meta_command o = {.kind = META_COMMAND_KIND_END - 1};

    while (o.kind != META_COMMAND_NONE && !bytes_equal(args[0], bytes_of_str(layouts[o.kind].name)))
        o.kind--;
    const struct argument_layout *a = layouts[o.kind].arguments;
    for (uint32_t i = 1; i < n_args && o.kind != META_COMMAND_NONE; i++) {
        if (!get_argument(&o, a, args[i])) return false;
        a += !a->is_per_row;
    }
    if (!is_terminator(a) && o.n_rows == 0) return false;
    *out = o;
    return true;
}
