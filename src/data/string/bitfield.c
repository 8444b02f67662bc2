/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BITFIELD and BITFIELD_RO, which access integers of 1 to 64 bits (fields) inside a
 * string. SETBIT and GETBIT use the same code with a width of 1. */
#include "base/text.h"
#include "data/string/edit.h"

/* An integer type wide enough to add any increment to any BITFIELD value without
 * overflow. */
__extension__ typedef __int128 wide_int_t;

/* Maximum number of SET and INCRBY operations in one BITFIELD command. A long string is
 * stored in chunks, and each operation may copy a whole chunk. */
enum { WRITES_MAX = 16384 };

enum op_kind { OP_GET = 0, OP_SET, OP_INCRBY, OP_OVERFLOW, OP_KIND_END };
enum overflow { OVERFLOW_WRAP = 0, OVERFLOW_SAT, OVERFLOW_FAIL, OVERFLOW_END };

struct bitfield_op {
    enum op_kind kind;
    enum overflow overflow;
    bool is_signed;
    uint32_t width;
    uint64_t offset; /* Offset of the field in bits. */
    int64_t operand;
};

/* ---- Arguments ---- */

static bool parse_int_after_prefix(struct bytes text, int64_t *out)
{
    return text.len > 0 && parse_i64((struct bytes){text.at + 1, text.len - 1}, out);
}

static bool parse_field_type(struct bytes text, struct bitfield_op *s)
{
    int64_t width;

    if (!parse_int_after_prefix(text, &width)) return false;
    s->is_signed = text.at[0] == 'i';
    s->width = (uint32_t)width;
    return (s->is_signed || text.at[0] == 'u') && width >= 1 && width <= 63 + s->is_signed;
}

/* Parses a bit offset. If `allows_multiple` is set, "#N" means N times the field's width. */
static bool parse_bit_offset(struct bytes text, bool allows_multiple, struct bitfield_op *s)
{
    const bool is_multiple = allows_multiple && text.len > 0 && text.at[0] == '#';
    int64_t n;

    if (!(is_multiple ? parse_int_after_prefix(text, &n) : parse_i64(text, &n))) return false;
    s->offset = (uint64_t)n * (is_multiple ? s->width : 1);
    return (uint64_t)n / 8 < VALUE_MAX && s->offset / 8 < VALUE_MAX;
}

/* Parses the operation (GET, SET, INCRBY or OVERFLOW) at argument *at, and advances *at
 * past it. The OVERFLOW mode stays in `s` and applies to later operations. */
static enum error_code parse_bitfield_op(const struct command_call *call, uint32_t *at,
                                         struct bitfield_op *s)
{
    static const char *const verbs[OP_KIND_END] = {"get", "set", "incrby", "overflow"};
    static const char *const rules[OVERFLOW_END] = {"wrap", "sat", "fail"};
    static const uint8_t words[OP_KIND_END] = {3, 4, 4, 2};
    const struct bytes *args = call->args + *at;

    s->kind = (enum op_kind)eval_match_keyword(args[0], verbs, OP_KIND_END);
    if (s->kind >= OP_KIND_END || words[s->kind] > call->n_args - *at) return ERROR_SYNTAX;
    *at += words[s->kind];
    if (s->kind == OP_OVERFLOW) {
        s->overflow = (enum overflow)eval_match_keyword(args[1], rules, OVERFLOW_END);
        return s->overflow == OVERFLOW_END ? ERROR_BIT_OVERFLOW : ERROR_NONE;
    }
    if (!parse_field_type(args[1], s)) return ERROR_BIT_TYPE;
    if (!parse_bit_offset(args[2], true, s)) return ERROR_BIT_OFFSET;
    return s->kind == OP_GET || parse_i64(args[3], &s->operand) ? ERROR_NONE : ERROR_NOT_INT;
}

/* ---- Operations on one field ---- */

static uint64_t field_bytes(const struct bitfield_op *s)
{
    return (s->offset % 8 + s->width + 7) / 8;
}

static int64_t field_load(const struct bitfield_op *s, const uint8_t *at)
{
    const uint64_t first = s->offset % 8;
    uint64_t v = s->is_signed && (at[0] & 0x80 >> first) != 0 ? UINT64_MAX : 0;

    for (uint64_t i = first; i < first + s->width; i++)
        v = v << 1 | ((at[i / 8] & 0x80 >> i % 8) != 0);
    return (int64_t)v;
}

static void field_store(const struct bitfield_op *s, uint8_t *at, uint64_t v)
{
    const uint64_t first = s->offset % 8;

    for (uint64_t i = first + s->width; i-- > first; v >>= 1) {
        const unsigned bit = 0x80u >> i % 8;
        at[i / 8] = (uint8_t)((v & 1) != 0 ? at[i / 8] | bit : at[i / 8] & ~bit);
    }
}

/* Executes one BITFIELD operation on the bytes at `at` and writes its reply. Returns
 * whether the bytes changed. */
static bool apply_bitfield_op(const struct bitfield_op *s, uint8_t *at, struct reply *reply)
{
    const wide_int_t max = ((wide_int_t)1 << (s->width - s->is_signed)) - 1;
    const wide_int_t min = s->is_signed ? -max - 1 : 0;
    const int64_t old = field_load(s, at);
    wide_int_t v = old;

    if (s->kind == OP_INCRBY) v += s->operand;
    if (s->kind == OP_SET)
        v = s->is_signed ? (wide_int_t)s->operand : (wide_int_t)(uint64_t)s->operand;
    if (s->overflow == OVERFLOW_FAIL && (v < min || v > max)) {
        reply_null(reply);
        return false;
    }
    if (s->overflow == OVERFLOW_SAT) v = v < min ? min : v > max ? max : v;
    field_store(s, at, (uint64_t)v);
    const int64_t new_value = field_load(s, at);
    reply_int(reply, s->kind == OP_INCRBY ? new_value : old);
    return new_value != old;
}

/* ---- Executing all operations of a command ---- */

struct bitfield_command {
    const struct command_call *call;
    uint64_t end;       /* Byte offset just past the last field that is written. */
    uint64_t n_writes;  /* Number of SET and INCRBY operations. */
    size_t reply_start; /* Offset of this command's reply in the output buffer. */
    struct item item;
    struct string_edit edit;
    /* Whether `edit` is in use. Editing begins at the first change, so that a command
     * that changes nothing logs nothing. */
    bool is_editing;
};

static void update_write_extent(struct bitfield_command *r, const struct bitfield_op *s)
{
    const uint64_t end = s->offset / 8 + field_bytes(s);

    if (s->kind == OP_GET) return;
    r->n_writes++;
    if (r->end < end) r->end = end;
}

/* Begins editing the string. On failure, the error replaces the replies to the command's
 * earlier operations. */
static bool begin_string_edit(struct bitfield_command *r)
{
    struct buf *out = r->call->reply->out;
    const size_t len = out->len;

    out->len = r->reply_start;
    if (r->end <= VALUE_MAX && !string_edit_may_extend(r->call, &r->item, r->end))
        return eval_fail(r->call, ERROR_BIT_OFFSET);
    r->is_editing = string_edit_begin(&r->edit, r->call, &r->item, r->end,
                                      r->n_writes * sizeof(uint64_t));
    if (r->is_editing) out->len = len;
    return r->is_editing;
}

static bool open_bitfield_key(struct bitfield_command *r)
{
    r->reply_start = r->call->reply->out->len;
    eval_lookup_key(r->call, r->call->args[1], &r->item);
    if (!eval_require_string(r->call, &r->item)) return false;
    if (r->end <= eval_string_len(r->call, &r->item)) return true;
    /* The command writes past the end of the string, so the string must grow even if no
     * bit changes. MODE multi merges concurrent edits by the bit ranges that each edit
     * changed. Report an empty range for the growth, so that the growth overwrites no
     * concurrent edit. */
    eval_set_merge_rule(r->call, MERGE_BITS, &(struct bit_range){0, 0, true});
    return begin_string_edit(r);
}

static bool execute_op_on_key(struct bitfield_command *r, const struct bitfield_op *s)
{
    struct buf bytes = eval_scratch_buf(r->call);

    if (r->is_editing)
        string_edit_read(&r->edit, s->offset / 8, field_bytes(s), &bytes);
    else
        string_read_zero_padded(r->call, &r->item, s->offset / 8, field_bytes(s), &bytes);
    const bool changed = apply_bitfield_op(s, bytes.at, r->call->reply);
    const bool ok = !changed || r->is_editing || begin_string_edit(r);
    if (changed && ok) {
        const bool sets = s->width == 1 && field_load(s, bytes.at) != 0;
        eval_set_merge_rule(r->call, MERGE_BITS, &(struct bit_range){s->offset, s->width, sets});
        string_edit_write(&r->edit, s->offset / 8, buf_bytes(&bytes));
    }
    buf_free(&bytes);
    return ok;
}

/* Implements BITFIELD and BITFIELD_RO. */
void eval_bitfield(const struct command_call *call)
{
    struct bitfield_command r = {.call = call};
    struct bitfield_op s = {0};
    enum error_code error = ERROR_NONE;
    uint64_t n = 0;

    for (uint32_t at = 2; at < call->n_args && error == ERROR_NONE;) {
        error = parse_bitfield_op(call, &at, &s);
        eval_count_element(call);
        if (s.kind == OP_OVERFLOW) continue;
        update_write_extent(&r, &s);
        n++;
    }
    if (error == ERROR_NONE && r.n_writes > 0 && call->command->id == COMMAND_BITFIELD_RO)
        error = ERROR_BIT_READS_ONLY;
    if (error == ERROR_NONE && r.n_writes > WRITES_MAX) error = ERROR_BIT_MANY;
    if (!eval_require_ok(call, error) || !open_bitfield_key(&r)) return;

    reply_array(call->reply, n);
    s.overflow = OVERFLOW_WRAP;
    for (uint32_t at = 2; at < call->n_args;) {
        check(parse_bitfield_op(call, &at, &s) == ERROR_NONE);
        eval_count_element(call);
        if (s.kind != OP_OVERFLOW && !execute_op_on_key(&r, &s)) return;
    }
    if (r.is_editing) string_edit_end(&r.edit);
}

/* Implements SETBIT and GETBIT. */
void eval_setbit_or_getbit(const struct command_call *call)
{
    const bool sets = call->command->id == COMMAND_SETBIT;
    struct bitfield_op s = {.kind = sets ? OP_SET : OP_GET, .width = 1};
    struct bitfield_command r = {.call = call};

    if (!parse_bit_offset(call->args[2], false, &s)) {
        eval_reply_error(call, ERROR_BIT_OFFSET);
    } else if (sets && (!parse_i64(call->args[3], &s.operand) || (uint64_t)s.operand > 1)) {
        eval_reply_error(call, ERROR_BIT_VALUE);
    } else {
        update_write_extent(&r, &s);
        if (open_bitfield_key(&r) && execute_op_on_key(&r, &s) && r.is_editing)
            string_edit_end(&r.edit);
    }
}
