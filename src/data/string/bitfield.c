/* SPDX-License-Identifier: Apache-2.0 */
/* Implements BITFIELD and BITFIELD_RO, which access integers of 1 to 64 bits (fields)
 * inside a string. SETBIT and GETBIT use the same code with a width of 1. A step is one
 * GET, SET, INCRBY or OVERFLOW operation. */
#include "base/text.h"
#include "data/string/edit.h"

/* An integer type wide enough to add any increment to any BITFIELD value without
 * overflow. */
__extension__ typedef __int128 wide;

/* Maximum number of SET and INCRBY operations in one BITFIELD command. A long string is
 * stored in chunks, and each operation may copy a whole chunk. */
enum { WRITES_MAX = 16384 };

enum verb { VERB_GET = 0, VERB_SET, VERB_INCRBY, VERB_OVERFLOW, VERB_END };
enum overflow { OVERFLOW_WRAP = 0, OVERFLOW_SAT, OVERFLOW_FAIL, OVERFLOW_END };

struct step {
    enum verb verb;
    enum overflow overflow;
    bool is_signed;
    uint32_t width;
    uint64_t offset; /* Offset of the field in bits. */
    int64_t operand;
};

/* ---- Arguments ---- */

static bool parse_behind_first(struct bytes text, int64_t *out)
{
    return text.len > 0 && parse_i64((struct bytes){text.at + 1, text.len - 1}, out);
}

static bool type_read(struct bytes text, struct step *s)
{
    int64_t width;

    if (!parse_behind_first(text, &width)) return false;
    s->is_signed = text.at[0] == 'i';
    s->width = (uint32_t)width;
    return (s->is_signed || text.at[0] == 'u') && width >= 1 && width <= 63 + s->is_signed;
}

/* Parses a bit offset. If `counts` is set, "#N" means N times the field's width. */
static bool offset_read(struct bytes text, bool counts, struct step *s)
{
    const bool counted = counts && text.len > 0 && text.at[0] == '#';
    int64_t n;

    if (!(counted ? parse_behind_first(text, &n) : parse_i64(text, &n))) return false;
    s->offset = (uint64_t)n * (counted ? s->width : 1);
    return (uint64_t)n / 8 < VALUE_MAX && s->offset / 8 < VALUE_MAX;
}

/* Parses the operation (GET, SET, INCRBY or OVERFLOW) at argument *at, and advances *at
 * past it. The OVERFLOW mode stays in `s` and applies to later operations. */
static enum error_code step_read(const struct command_call *call, uint32_t *at, struct step *s)
{
    static const char *const verbs[VERB_END] = {"get", "set", "incrby", "overflow"};
    static const char *const rules[OVERFLOW_END] = {"wrap", "sat", "fail"};
    static const uint8_t words[VERB_END] = {3, 4, 4, 2};
    const struct bytes *args = call->args + *at;

    s->verb = (enum verb)eval_word(args[0], verbs, VERB_END);
    if (s->verb >= VERB_END || words[s->verb] > call->n_args - *at) return ERROR_SYNTAX;
    *at += words[s->verb];
    if (s->verb == VERB_OVERFLOW) {
        s->overflow = (enum overflow)eval_word(args[1], rules, OVERFLOW_END);
        return s->overflow == OVERFLOW_END ? ERROR_BIT_OVERFLOW : ERROR_NONE;
    }
    if (!type_read(args[1], s)) return ERROR_BIT_TYPE;
    if (!offset_read(args[2], true, s)) return ERROR_BIT_OFFSET;
    return s->verb == VERB_GET || parse_i64(args[3], &s->operand) ? ERROR_NONE : ERROR_NOT_INT;
}

/* ---- Operations on one field ---- */

static uint64_t field_bytes(const struct step *s)
{
    return (s->offset % 8 + s->width + 7) / 8;
}

static int64_t field_load(const struct step *s, const uint8_t *at)
{
    const uint64_t first = s->offset % 8;
    uint64_t v = s->is_signed && (at[0] & 0x80 >> first) != 0 ? UINT64_MAX : 0;

    for (uint64_t i = first; i < first + s->width; i++)
        v = v << 1 | ((at[i / 8] & 0x80 >> i % 8) != 0);
    return (int64_t)v;
}

static void field_store(const struct step *s, uint8_t *at, uint64_t v)
{
    const uint64_t first = s->offset % 8;

    for (uint64_t i = first + s->width; i-- > first; v >>= 1) {
        const unsigned bit = 0x80u >> i % 8;
        at[i / 8] = (uint8_t)((v & 1) != 0 ? at[i / 8] | bit : at[i / 8] & ~bit);
    }
}

/* Executes one BITFIELD operation on the bytes at `at` and writes its reply. Returns
 * whether the bytes changed. */
static bool step_run(const struct step *s, uint8_t *at, struct reply *reply)
{
    const wide max = ((wide)1 << (s->width - s->is_signed)) - 1;
    const wide min = s->is_signed ? -max - 1 : 0;
    const int64_t old = field_load(s, at);
    wide v = old;

    if (s->verb == VERB_INCRBY) v += s->operand;
    if (s->verb == VERB_SET) v = s->is_signed ? (wide)s->operand : (wide)(uint64_t)s->operand;
    if (s->overflow == OVERFLOW_FAIL && (v < min || v > max)) {
        reply_null(reply);
        return false;
    }
    if (s->overflow == OVERFLOW_SAT) v = v < min ? min : v > max ? max : v;
    field_store(s, at, (uint64_t)v);
    const int64_t now = field_load(s, at);
    reply_int(reply, s->verb == VERB_INCRBY ? now : old);
    return now != old;
}

/* ---- Executing all steps of a command ---- */

struct run {
    const struct command_call *call;
    uint64_t end;    /* Byte offset just past the last field that is written. */
    uint64_t writes; /* Number of SET and INCRBY operations. */
    size_t start;    /* Offset of this command's reply in the output buffer. */
    struct item item;
    struct edit edit;
    /* Whether `edit` is in use. Editing begins at the first change, so that a command
     * that changes nothing logs nothing. */
    bool edits;
};

static void run_plan(struct run *r, const struct step *s)
{
    const uint64_t end = s->offset / 8 + field_bytes(s);

    if (s->verb == VERB_GET) return;
    r->writes++;
    if (r->end < end) r->end = end;
}

/* Begins editing the string. On failure, the error replaces the replies to the command's
 * earlier operations. */
static bool run_edit(struct run *r)
{
    struct buf *out = r->call->reply->out;
    const size_t len = out->len;

    out->len = r->start;
    r->edits = edit_begin(&r->edit, r->call, &r->item, r->end, r->writes * sizeof(uint64_t));
    if (r->edits) out->len = len;
    return r->edits;
}

static bool run_begin(struct run *r)
{
    r->start = r->call->reply->out->len;
    eval_key_find(r->call, r->call->args[1], &r->item);
    if (!eval_is_string(r->call, &r->item)) return false;
    if (r->end <= eval_value_len(r->call, &r->item)) return true;
    /* The command writes past the end of the string, so the string must grow even if no
     * bit changes. MODE multi merges concurrent edits by the bit ranges that each edit
     * changed. Report an empty range for the growth, so that the growth overwrites no
     * concurrent edit. */
    eval_merge_by(r->call, MERGE_BITS, &(struct bit_range){0, 0, true});
    return run_edit(r);
}

static bool run_step(struct run *r, const struct step *s)
{
    struct buf bytes = scratch_new(r->call);

    if (r->edits)
        edit_read(&r->edit, s->offset / 8, field_bytes(s), &bytes);
    else
        edit_read_item(r->call, &r->item, s->offset / 8, field_bytes(s), &bytes);
    const bool changed = step_run(s, bytes.at, r->call->reply);
    const bool good = !changed || r->edits || run_edit(r);
    if (changed && good) {
        const bool sets = s->width == 1 && field_load(s, bytes.at) != 0;
        eval_merge_by(r->call, MERGE_BITS, &(struct bit_range){s->offset, s->width, sets});
        edit_write(&r->edit, s->offset / 8, buf_bytes(&bytes));
    }
    buf_free(&bytes);
    return good;
}

/* Implements BITFIELD and BITFIELD_RO. */
void eval_bitfield(const struct command_call *call)
{
    struct run r = {.call = call};
    struct step s = {0};
    enum error_code o = ERROR_NONE;
    uint64_t n = 0;

    for (uint32_t at = 2; at < call->n_args && o == ERROR_NONE;) {
        o = step_read(call, &at, &s);
        if (s.verb == VERB_OVERFLOW) continue;
        run_plan(&r, &s);
        n++;
    }
    if (o == ERROR_NONE && r.writes > 0 && call->command->id == COMMAND_BITFIELD_RO)
        o = ERROR_BIT_READS_ONLY;
    if (o == ERROR_NONE && r.writes > WRITES_MAX) o = ERROR_BIT_MANY;
    if (o != ERROR_NONE) eval_refuse(call, o);
    if (o != ERROR_NONE || !run_begin(&r)) return;

    reply_array(call->reply, n);
    s.overflow = OVERFLOW_WRAP;
    for (uint32_t at = 2; at < call->n_args;) {
        check(step_read(call, &at, &s) == ERROR_NONE);
        if (s.verb != VERB_OVERFLOW && !run_step(&r, &s)) return;
    }
    if (r.edits) edit_end(&r.edit);
}

/* Implements SETBIT and GETBIT. */
void eval_bit(const struct command_call *call)
{
    const bool sets = call->command->id == COMMAND_SETBIT;
    struct step s = {.verb = sets ? VERB_SET : VERB_GET, .width = 1};
    struct run r = {.call = call};

    if (!offset_read(call->args[2], false, &s)) {
        eval_refuse(call, ERROR_BIT_OFFSET);
    } else if (sets && (!parse_i64(call->args[3], &s.operand) || (uint64_t)s.operand > 1)) {
        eval_refuse(call, ERROR_BIT_VALUE);
    } else {
        run_plan(&r, &s);
        if (run_begin(&r) && run_step(&r, &s) && r.edits) edit_end(&r.edit);
    }
}
