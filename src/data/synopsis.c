/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the parser for argument synopses and formats the result for COMMAND DOCS. */
#include "data/synopsis.h"

#include <string.h>

#include "base/check.h"

enum { DEPTH_MAX = 8, TOKEN_TEXT_MAX = 32 };

/* A bracketed group in a command's synopsis, such as "[NX | XX]", whose closing bracket
 * has not been parsed yet. `alternative` is the index of the first node after the latest
 * "|" or the opening bracket. */
struct open_group {
    uint32_t from, alternative, alternatives;
    struct bytes token;
    bool repeats;
};

struct synopsis_parser {
    struct synopsis *s;
    const char *at;
    struct open_group frames[DEPTH_MAX];
    uint32_t depth;
};

static bool is_upper(char c)
{
    return c >= 'A' && c <= 'Z';
}

static bool is_delimiter(char c)
{
    return c == 0 || c == ' ' || c == '[' || c == ']' || c == '<' || c == '>' || c == '|';
}

static void skip_spaces(struct synopsis_parser *r)
{
    while (*r->at == ' ')
        r->at++;
}

static struct bytes read_word(struct synopsis_parser *r)
{
    const char *start = r->at;

    while (!is_delimiter(*r->at))
        r->at++;
    const struct bytes word = {(const uint8_t *)start, (size_t)(r->at - start)};
    skip_spaces(r);
    return word;
}

static void insert_node(struct synopsis *s, uint32_t at, const struct synopsis_node *node)
{
    check(s->n < SYNOPSIS_NODES_MAX);
    memmove(&s->nodes[at + 1], &s->nodes[at], (s->n - at) * sizeof *s->nodes);
    s->nodes[at] = *node;
    s->n++;
}

/* Returns the number of top-level items from node `from` to the end, not counting their
 * children. */
static uint32_t count_top_level_items(const struct synopsis *s, uint32_t from)
{
    uint32_t n = 0;

    for (uint32_t i = from; i < s->n; i += s->nodes[i].size)
        n++;
    return n;
}

/* Returns the node index of the last top-level item, counting items from node `from`. */
static uint32_t index_of_last_item(const struct synopsis *s, uint32_t from)
{
    while (from + s->nodes[from].size < s->n)
        from += s->nodes[from].size;
    return from;
}

static void wrap_items_in_parent(struct synopsis *s, uint32_t from, enum synopsis_kind kind)
{
    const struct synopsis_node parent = {
        .kind = kind, .n_children = count_top_level_items(s, from), .size = s->n - from + 1};
    insert_node(s, from, &parent);
}

static void end_alternative(struct synopsis_parser *r)
{
    struct open_group *f = &r->frames[r->depth];

    if (count_top_level_items(r->s, f->alternative) > 1)
        wrap_items_in_parent(r->s, f->alternative, SYNOPSIS_BLOCK);
    f->alternatives++;
    f->alternative = r->s->n;
}

/* Recognizes repetition in a synopsis, as in "x y [x y ...]". If the bracketed group at
 * node index `group` repeats the arguments before it, removes the group, marks those
 * arguments as repeatable and returns true. */
static bool fold_repeated_group(struct synopsis *s, uint32_t from, uint32_t group)
{
    const struct synopsis_node *g = &s->nodes[group];
    const bool block = g->kind == SYNOPSIS_BLOCK;
    const uint32_t k = block ? g->n_children : 1, first = group + block;
    const uint32_t n_group = s->n - first;

    if (n_group > group - from) return false;
    const uint32_t start = group - n_group;
    for (uint32_t i = 0; i < n_group; i++)
        if (!bytes_equal(s->nodes[start + i].name, s->nodes[first + i].name)) return false;

    s->n = group;
    if (k > 1) wrap_items_in_parent(s, start, SYNOPSIS_BLOCK);
    s->nodes[start].multiple = true;
    return true;
}

static void begin_bracket_group(struct synopsis_parser *r, struct bytes token)
{
    check(r->depth + 1 < DEPTH_MAX);
    r->at++;
    skip_spaces(r);
    r->frames[++r->depth] = (struct open_group){
        .from = r->s->n, .alternative = r->s->n, .token = token};
}

static void end_bracket_group(struct synopsis_parser *r, bool optional)
{
    const struct open_group *f = &r->frames[r->depth];
    struct synopsis *s = r->s;

    check(r->depth > 0);
    end_alternative(r);
    if (f->alternatives > 1) wrap_items_in_parent(s, f->from, SYNOPSIS_ONEOF);
    check(f->from < s->n);

    struct synopsis_node *node = &s->nodes[f->from];
    const uint32_t from = f->from;
    const bool repeats = f->repeats;
    if (f->token.len > 0) node->token = f->token;
    r->at++;
    skip_spaces(r);
    r->depth--;
    if (repeats && fold_repeated_group(s, r->frames[r->depth].alternative, from)) return;
    node->multiple |= repeats;
    node->optional |= optional;
}

static void parse_argument_or_token(struct synopsis_parser *r)
{
    const bool token = is_upper(*r->at) || strspn(r->at, "=~*$") > 0;
    struct synopsis_node node = {
        .kind = token ? SYNOPSIS_TOKEN : SYNOPSIS_ARG, .name = read_word(r), .size = 1};

    if (token) {
        node.token = node.name;
        node.name = (struct bytes){NULL, 0};
        if (*r->at == '<') {
            begin_bracket_group(r, node.token);
            return;
        }
        if (!is_delimiter(*r->at) && !is_upper(*r->at) && *r->at != '.') {
            node.kind = SYNOPSIS_ARG;
            node.name = read_word(r);
        }
    }
    insert_node(r->s, r->s->n, &node);
}

static void parse_ellipsis(struct synopsis_parser *r)
{
    struct open_group *f = &r->frames[r->depth];

    read_word(r);
    if (*r->at == ']') {
        f->repeats = true;
        return;
    }
    check(f->alternative < r->s->n);
    r->s->nodes[index_of_last_item(r->s, f->alternative)].multiple = true;
}

void synopsis_parse(struct synopsis *s, const char *text)
{
    struct synopsis_parser r = {.s = s, .at = text};

    s->n = 0;
    skip_spaces(&r);
    while (*r.at != 0) {
        switch (*r.at) {
        case '[':
        case '<': begin_bracket_group(&r, (struct bytes){NULL, 0}); break;
        case ']': end_bracket_group(&r, true); break;
        case '>': end_bracket_group(&r, false); break;
        case '.': parse_ellipsis(&r); break;
        case '|':
            end_alternative(&r);
            r.at++;
            skip_spaces(&r);
            break;
        default: parse_argument_or_token(&r); break;
        }
    }
    check(r.depth == 0);
}

/* ---- The COMMAND DOCS reply ---- */

struct arg_type {
    const char *name, *type;
};

/* Maps argument names to types. The first entry that is a prefix of the name applies. All
 * other arguments are strings. */
static const struct arg_type arg_types[] = {
    {"unix-time", "unix-time"},
    {"pattern", "pattern"},
    {"seconds", "integer"},
    {"milliseconds", "integer"},
    {"start", "integer"},
    {"end", "integer"},
    {"offset", "integer"},
    {"cursor", "integer"},
    {"count", "integer"},
    {"destination-db", "integer"},
    {"index", "integer"},
    {"numreplicas", "integer"},
    {"timeout", "integer"},
    {"protover", "integer"},
    {"client-id", "integer"},
    {"keyspace", "string"},
    {"key", "key"},
    {"newkey", "key"},
    {"source", "key"},
    {"destination", "key"},
    {"decrement", "integer"},
};

static const char *argument_type_name(const struct synopsis_node *node)
{
    if (node->kind == SYNOPSIS_TOKEN) return "pure-token";
    if (node->kind == SYNOPSIS_ONEOF) return "oneof";
    if (node->kind == SYNOPSIS_BLOCK) return "block";
    for (size_t i = 0; i < sizeof arg_types / sizeof *arg_types; i++)
        if (bytes_start_with(node->name, arg_types[i].name)) return arg_types[i].type;
    return "string";
}

static void reply_argument_name(struct reply *r, const struct synopsis_node *node)
{
    /* A bracketed group of arguments has no name of its own. Use the group's keyword
     * (token), or else the name of its first child. */
    while (node->name.len == 0 && node->token.len == 0)
        node++;
    if (node->name.len > 0) {
        reply_bulk(r, node->name);
        return;
    }
    uint8_t text[TOKEN_TEXT_MAX];
    check(node->token.len <= sizeof text);
    for (size_t i = 0; i < node->token.len; i++) {
        const uint8_t c = node->token.at[i];
        text[i] = is_upper((char)c) ? (uint8_t)(c - 'A' + 'a') : c;
    }
    reply_bulk(r, (struct bytes){text, node->token.len});
}

static void reply_argument_node(struct reply *r, const struct synopsis_node *node)
{
    const char *type = argument_type_name(node);
    const bool key = strcmp(type, "key") == 0;
    const bool second = key && node->name.at[0] != 'k' && node->name.at[0] != 's';
    const bool has_flags = node->optional || node->multiple;

    reply_map(r, 2u + key + (node->token.len > 0) + has_flags + (node->n_children > 0));
    reply_bulk_str(r, "name");
    reply_argument_name(r, node);
    reply_map_field_str(r, "type", type);
    if (key) reply_map_field_int(r, "key_spec_index", second);
    if (node->token.len > 0) {
        reply_bulk_str(r, "token");
        reply_bulk(r, node->token);
    }
    if (has_flags) {
        reply_bulk_str(r, "flags");
        reply_set(r, (uint64_t)node->optional + node->multiple);
        if (node->optional) reply_simple(r, "optional");
        if (node->multiple) reply_simple(r, "multiple");
    }
    if (node->n_children > 0) {
        reply_bulk_str(r, "arguments");
        reply_array(r, node->n_children);
    }
}

/* Writing the nodes in preorder nests them correctly, because the children ("arguments")
 * are the last field of each map. */
void synopsis_reply(struct reply *r, const struct synopsis *s)
{
    reply_array(r, count_top_level_items(s, 0));
    for (uint32_t i = 0; i < s->n; i++)
        reply_argument_node(r, &s->nodes[i]);
}
