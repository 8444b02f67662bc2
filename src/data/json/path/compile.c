/* SPDX-License-Identifier: Apache-2.0 */
/* Compiles a path into a program (program.h).
 *
 * Filters contain paths, which contain filters. The compiler handles this without recursion: it is a
 * state machine with a stack of the constructs that are open. Operators wait on the same stack
 * until their right operand is complete (the shunting-yard algorithm). A second stack holds the
 * types of the operands, for the type rules of RFC 9535. */
#include "data/json/path/program.h"
#include "data/json/text/token.h"
#include "data/json/text/writer.h"

enum { OPEN_MAX = 128 };

/* What the compiler expects next. */
enum state { AT_SEGMENT, AT_SELECTOR, AFTER_SELECTOR, AT_OPERAND, AFTER_OPERAND, AT_END };

/* Bit masks, so that a rule can accept several types. */
enum type {
    TYPE_VALUE = 1,
    TYPE_SINGULAR = 2, /* A path with at most one match. */
    TYPE_NODES = 4,    /* Any other path. */
    TYPE_LOGICAL = 8,

    TYPES_PATH = TYPE_SINGULAR | TYPE_NODES,
    TYPES_VALUE = TYPE_VALUE | TYPE_SINGULAR,
    TYPES_COMPARABLE = TYPES_VALUE | TYPE_NODES,
    TYPES_CONDITION = TYPES_PATH | TYPE_LOGICAL,
};

/* An operator or a function. */
struct operation {
    const char *text;
    enum json_opcode opcode;
    uint8_t precedence; /* 0 for a function. */
    uint8_t operands;
    enum type accepts, result;
    bool is_negated; /* A NOT follows the opcode. */
};

/* An operator that starts with the text of another one comes first. */
static const struct operation binary_operators[] = {
    {"||", JSON_OP_OR, 1, 2, TYPES_CONDITION, TYPE_LOGICAL, false},
    {"&&", JSON_OP_AND, 2, 2, TYPES_CONDITION, TYPE_LOGICAL, false},
    {"==", JSON_OP_EQUAL, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"!=", JSON_OP_EQUAL, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, true},
    {"<=", JSON_OP_LESS_EQUAL, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"<", JSON_OP_LESS, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {">=", JSON_OP_GREATER_EQUAL, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {">", JSON_OP_GREATER, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"=~", JSON_OP_REGEX, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"in", JSON_OP_IN, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"nin", JSON_OP_IN, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, true},
    {"subsetof", JSON_OP_SUBSET_OF, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"anyof", JSON_OP_ANY_OF, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"noneof", JSON_OP_ANY_OF, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, true},
    {"sizeof", JSON_OP_SIZE, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"size", JSON_OP_SIZE, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"empty", JSON_OP_EMPTY, 4, 2, TYPES_COMPARABLE, TYPE_LOGICAL, false},
    {"+", JSON_OP_ADD, 5, 2, TYPES_VALUE, TYPE_VALUE, false},
    {"-", JSON_OP_SUBTRACT, 5, 2, TYPES_VALUE, TYPE_VALUE, false},
    {"*", JSON_OP_MULTIPLY, 6, 2, TYPES_VALUE, TYPE_VALUE, false},
    {"/", JSON_OP_DIVIDE, 6, 2, TYPES_VALUE, TYPE_VALUE, false},
    {"%", JSON_OP_REMAINDER, 6, 2, TYPES_VALUE, TYPE_VALUE, false},
    {0},
};

static const struct operation prefixes[] = {
    {"!", JSON_OP_NOT, 3, 1, TYPES_CONDITION, TYPE_LOGICAL, false},
    {"-", JSON_OP_NEGATE, 7, 1, TYPES_VALUE, TYPE_VALUE, false},
    {"length(", JSON_OP_LENGTH, 0, 1, TYPES_VALUE, TYPE_VALUE, false},
    {"count(", JSON_OP_COUNT, 0, 1, TYPES_PATH, TYPE_VALUE, false},
    {"value(", JSON_OP_VALUE, 0, 1, TYPES_PATH, TYPE_VALUE, false},
    {"match(", JSON_OP_MATCH, 0, 2, TYPES_VALUE, TYPE_LOGICAL, false},
    {"search(", JSON_OP_SEARCH, 0, 2, TYPES_VALUE, TYPE_LOGICAL, false},
    {0},
};

struct open_construct {
    enum { OPEN_SEGMENT, OPEN_FILTER, OPEN_PARENTHESIS, OPEN_FUNCTION, OPEN_OPERATOR } kind;
    const struct operation *operation;
    size_t start;       /* The instruction whose target is the end of the construct. */
    uint32_t arguments; /* The complete arguments of a function. */
};

struct compiler {
    struct cursor *in;
    struct buf *code, *unescaped;
    enum state state;
    bool omits_dot;
    size_t open_count, type_count;
    struct open_construct open[OPEN_MAX];
    /* An open construct holds at most one complete operand, and a function's last argument. */
    enum type types[2 * OPEN_MAX + 2];
};

static const char TOO_DEEP[] = "the path is nested too deeply: at most 128 levels";

static bool skip_text(struct cursor *in, const char *text)
{
    if (!bytes_start_with((struct bytes){in->at, cursor_remaining(in)}, text)) return false;
    in->at += strlen(text);
    return true;
}

static const struct operation *read_operation(struct cursor *in, const struct operation *table)
{
    for (; table->text != NULL; table++)
        if (skip_text(in, table->text)) return table;
    return NULL;
}

static size_t next_position(const struct compiler *c)
{
    return c->code->len / sizeof(struct json_instruction);
}

static struct json_instruction *emit(struct compiler *c, enum json_opcode opcode)
{
    struct json_instruction *instruction = (void *)buf_extend(c->code, sizeof *instruction);

    *instruction = (struct json_instruction){.opcode = opcode};
    return instruction;
}

/* Makes the instruction at `position` jump to the next instruction that will be emitted. */
static void set_target(struct compiler *c, size_t position)
{
    ((struct json_instruction *)c->code->at)[position].target = next_position(c);
}

static const char *open_construct(struct compiler *c, struct open_construct construct)
{
    if (c->open_count == OPEN_MAX) return TOO_DEEP;
    construct.start = next_position(c);
    c->open[c->open_count++] = construct;
    return NULL;
}

static struct open_construct *innermost(struct compiler *c)
{
    return &c->open[c->open_count - 1];
}

/* Ends the innermost construct, which is a segment or a filter. */
static void close_loop(struct compiler *c, enum json_opcode end)
{
    emit(c, end);
    set_target(c, c->open[--c->open_count].start);
}

/* Records that the current path can have several matches. */
static void set_plural(struct compiler *c)
{
    c->types[c->type_count - 1] = TYPE_NODES;
}

static void start_path(struct compiler *c, enum json_opcode opcode)
{
    emit(c, opcode);
    c->types[c->type_count++] = TYPE_SINGULAR;
    c->state = AT_SEGMENT;
}

/* ---- segments and selectors ---- */

static const char *compile_segment(struct compiler *c)
{
    struct cursor start = *c->in;
    struct bytes name;

    if (!c->omits_dot) json_skip_space(c->in);
    const bool has_dot = c->omits_dot || json_skip_byte(c->in, '.');
    c->omits_dot = false;
    if (has_dot && json_skip_byte(c->in, '.')) {
        emit(c, JSON_OP_DESCEND);
        set_plural(c);
    }
    const bool has_bracket = json_skip_byte(c->in, '[');
    if (!has_dot && !has_bracket) {
        *c->in = start;
        c->state = c->open_count > 0 ? AFTER_OPERAND : AT_END;
        return c->open_count > 0 || start.at == start.end ? NULL : "expected . or [";
    }
    if (open_construct(c, (struct open_construct){.kind = OPEN_SEGMENT}) != NULL) return TOO_DEEP;
    emit(c, JSON_OP_SEGMENT);
    if (has_bracket) {
        c->state = AT_SELECTOR;
        return NULL;
    }
    if (json_skip_byte(c->in, '*')) {
        emit(c, JSON_OP_WILDCARD);
        set_plural(c);
    } else if (json_read_bare_name(c->in, &name)) {
        emit(c, JSON_OP_STEP)->step = (struct json_step){.is_name = true, .name = name};
    } else {
        return "expected a name, * or [";
    }
    close_loop(c, JSON_OP_SEGMENT_END);
    return NULL;
}

/* Reads the end or the step of a slice, if there is one. */
static const char *read_slice_number(struct compiler *c, int64_t *number, bool *is_present)
{
    struct json_step step = {0};

    json_skip_space(c->in);
    *is_present = json_is_at_step(c->in);
    if (!*is_present) return NULL;
    const char *problem = json_read_step(c->in, c->unescaped, &step);
    if (problem != NULL) return problem;
    if (step.is_name) return "expected an integer";
    *number = step.index;
    json_skip_space(c->in);
    return NULL;
}

/* Compiles a slice whose first colon has just been read. */
static const char *compile_slice(struct compiler *c, bool has_start, int64_t start)
{
    struct json_slice slice = {.start = start, .has_start = has_start, .step = 1};
    const char *problem = read_slice_number(c, &slice.end, &slice.has_end);
    bool has_step;

    if (problem == NULL && json_skip_byte(c->in, ':'))
        problem = read_slice_number(c, &slice.step, &has_step);
    emit(c, JSON_OP_SLICE)->slice = slice;
    set_plural(c);
    return problem;
}

static const char *compile_selector(struct compiler *c)
{
    struct json_step step;

    json_skip_space(c->in);
    c->state = AFTER_SELECTOR;
    if (json_skip_byte(c->in, '?')) {
        if (open_construct(c, (struct open_construct){.kind = OPEN_FILTER}) != NULL)
            return TOO_DEEP;
        emit(c, JSON_OP_FILTER);
        set_plural(c);
        c->state = AT_OPERAND;
        return NULL;
    }
    if (json_skip_byte(c->in, '*')) {
        emit(c, JSON_OP_WILDCARD);
        set_plural(c);
        return NULL;
    }
    if (json_skip_byte(c->in, ':')) return compile_slice(c, false, 0);
    if (!json_is_at_step(c->in)) return "expected a quoted name, an index, a slice, * or a filter";
    const char *problem = json_read_step(c->in, c->unescaped, &step);
    if (problem != NULL) return problem;
    json_skip_space(c->in);
    if (!step.is_name && json_skip_byte(c->in, ':')) return compile_slice(c, true, step.index);
    emit(c, JSON_OP_STEP)->step = step;
    return NULL;
}

static const char *compile_after_selector(struct compiler *c)
{
    json_skip_space(c->in);
    if (json_skip_byte(c->in, ',')) {
        set_plural(c);
        c->state = AT_SELECTOR;
        return NULL;
    }
    if (!json_skip_byte(c->in, ']')) return "expected , or ]";
    close_loop(c, JSON_OP_SEGMENT_END);
    c->state = AT_SEGMENT;
    return NULL;
}

/* ---- filters ---- */

/* Copies one token of a constant as JSON text. Only the strings of paths differ from JSON. `*depth`
 * counts the open brackets. */
static const char *copy_literal_token(struct compiler *c, struct buf *out, size_t *depth)
{
    struct cursor *in = c->in;
    const uint8_t *start = in->at;
    const char *problem = NULL;
    struct json_node token;

    if (in->at == in->end) return "expected a value, @ or $";
    if (*start == '"' || *start == '\'') {
        problem = json_read_string(in, true, c->unescaped, &token.string);
        if (problem == NULL) json_put_string(out, token.string);
        return problem;
    }
    if (*start == '-' || json_is_at_digit(in))
        problem = json_read_number(in, out->mem, &token);
    else if (json_skip_byte(in, '[') || json_skip_byte(in, '{'))
        ++*depth;
    else if (*depth > 0 && (json_skip_byte(in, ']') || json_skip_byte(in, '}')))
        --*depth;
    else if (*depth > 0)
        in->at++;
    else if (!skip_text(in, "true") && !skip_text(in, "false") && !skip_text(in, "null"))
        problem = "expected a value, @, $, or one of length, count, value, match and search";
    buf_put(out, start, (size_t)(in->at - start));
    return problem;
}

static const char *compile_literal(struct compiler *c)
{
    struct mem *mem = c->code->mem;
    struct json_literal *literal = mem_alloc_zeroed(mem, sizeof *literal);
    struct json_error error;
    const char *problem;
    size_t depth = 0;

    literal->text = buf_new(mem);
    emit(c, JSON_OP_LITERAL)->literal = literal;
    c->types[c->type_count++] = TYPE_VALUE;
    c->state = AFTER_OPERAND;
    do
        problem = copy_literal_token(c, &literal->text, &depth);
    while (problem == NULL && depth > 0);
    if (problem == NULL && !json_parse(&literal->value, buf_bytes(&literal->text), mem, &error))
        problem = "the array or object is not valid JSON";
    return problem;
}

static const char *compile_operand(struct compiler *c)
{
    json_skip_space(c->in);
    struct cursor after_sign = *c->in;
    if (json_skip_byte(&after_sign, '-') && json_is_at_digit(&after_sign))
        return compile_literal(c);

    const struct operation *prefix = read_operation(c->in, prefixes);
    if (prefix != NULL)
        return open_construct(c, (struct open_construct){
                                     .kind = prefix->precedence > 0 ? OPEN_OPERATOR : OPEN_FUNCTION,
                                     .operation = prefix});
    if (json_skip_byte(c->in, '('))
        return open_construct(c, (struct open_construct){.kind = OPEN_PARENTHESIS});
    if (json_skip_byte(c->in, '@'))
        start_path(c, JSON_OP_CURRENT);
    else if (json_skip_byte(c->in, '$'))
        start_path(c, JSON_OP_ROOT);
    else
        return compile_literal(c);
    return NULL;
}

/* Removes the type of the last operand, and checks that the type is one of `accepted`. */
static const char *pop_type(struct compiler *c, enum type accepted)
{
    const enum type type = c->types[--c->type_count];

    if ((type & accepted) != 0) return NULL;
    if (accepted == TYPES_CONDITION) return "a value is not a condition; compare the value";
    if (accepted == TYPES_PATH) return "the function needs a path as its argument";
    return type == TYPE_LOGICAL ? "a condition cannot be used as a value"
                                : "the path can have several matches, but one value is needed";
}

static bool is_jump(const struct operation *operation)
{
    return operation->opcode == JSON_OP_AND || operation->opcode == JSON_OP_OR;
}

/* Ends the innermost construct, which is an operator or a function with all its operands. */
static const char *close_operation(struct compiler *c)
{
    const struct open_construct *open = &c->open[--c->open_count];

    for (int i = 0; i < open->operation->operands; i++) {
        const char *problem = pop_type(c, open->operation->accepts);
        if (problem != NULL) return problem;
    }
    c->types[c->type_count++] = open->operation->result;
    if (is_jump(open->operation))
        set_target(c, open->start);
    else
        emit(c, open->operation->opcode);
    if (open->operation->is_negated) emit(c, JSON_OP_NOT);
    return NULL;
}

/* Handles the end of an expression inside a filter, a parenthesis or a function's arguments. */
static const char *end_expression(struct compiler *c)
{
    struct open_construct *open = innermost(c);

    if (open->kind == OPEN_FILTER) {
        close_loop(c, JSON_OP_FILTER_END);
        c->state = AFTER_SELECTOR;
        return pop_type(c, TYPES_CONDITION);
    }
    if (open->kind == OPEN_FUNCTION && ++open->arguments < open->operation->operands) {
        c->state = AT_OPERAND;
        return json_skip_byte(c->in, ',') ? NULL : "expected a comma and another argument";
    }
    if (!json_skip_byte(c->in, ')')) return "expected an operator or )";
    if (open->kind == OPEN_FUNCTION) return close_operation(c);
    c->open_count--;
    return NULL;
}

static const char *compile_after_operand(struct compiler *c)
{
    const char *problem = NULL;

    json_skip_space(c->in);
    const struct operation *next = read_operation(c->in, binary_operators);
    while (problem == NULL && innermost(c)->kind == OPEN_OPERATOR &&
           (next == NULL || innermost(c)->operation->precedence >= next->precedence))
        problem = close_operation(c);
    if (problem != NULL) return problem;
    if (next == NULL) return end_expression(c);
    problem = open_construct(c, (struct open_construct){.kind = OPEN_OPERATOR, .operation = next});
    if (is_jump(next)) emit(c, next->opcode);
    c->state = AT_OPERAND;
    return problem;
}

const char *json_program_compile(struct json_path *path, struct cursor *in, bool omits_dot)
{
    struct mem *mem = path->unescaped.mem;
    const char *problem = NULL;

    path->program = mem_alloc(mem, sizeof *path->program);
    path->program->instructions = buf_new(mem);
    struct compiler c = {.in = in,
                         .code = &path->program->instructions,
                         .unescaped = &path->unescaped,
                         .omits_dot = omits_dot};

    start_path(&c, JSON_OP_ROOT);
    while (problem == NULL && c.state != AT_END) {
        switch (c.state) {
        case AT_SEGMENT: problem = compile_segment(&c); break;
        case AT_SELECTOR: problem = compile_selector(&c); break;
        case AFTER_SELECTOR: problem = compile_after_selector(&c); break;
        case AT_OPERAND: problem = compile_operand(&c); break;
        case AFTER_OPERAND: problem = compile_after_operand(&c); break;
        case AT_END: break;
        }
    }
    return problem;
}

void json_program_free(struct json_program *program)
{
    struct mem *mem = program->instructions.mem;
    const struct json_instruction *code = (const void *)program->instructions.at;

    for (size_t i = 0; i < program->instructions.len / sizeof *code; i++) {
        if (code[i].opcode != JSON_OP_LITERAL) continue;
        json_value_free(&code[i].literal->value);
        buf_free(&code[i].literal->text);
        mem_free(mem, code[i].literal, sizeof *code[i].literal);
    }
    buf_free(&program->instructions);
    mem_free(mem, program, sizeof *program);
}
