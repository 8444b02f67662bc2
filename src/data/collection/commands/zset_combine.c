/* SPDX-License-Identifier: Apache-2.0 */
/* Implements ZUNION, ZINTER, ZDIFF, their STORE forms and ZINTERCARD. An input may be a
 * plain set, whose members have the score 1. */
#include <math.h>

#include "base/check.h"
#include "data/collection/commands/zset.h"
#include "data/rdb/txdump.h"

enum aggregate { AGGREGATE_SUM = 0, AGGREGATE_MIN, AGGREGATE_MAX, AGGREGATE_END };
enum zset_operation { ZSET_OP_UNION, ZSET_OP_INTER, ZSET_OP_DIFF };

struct zset_combiner {
    const struct command_call *call;
    enum zset_operation op;
    enum aggregate aggregate;
    bool with_scores, stores;
    uint32_t n, n_opened;
    struct hmap union_index;
    struct buf key; /* Scratch buffer for the tree key of a member. */
    struct weighted_input {
        struct elements e;
        double weight;
    } *inputs;
    struct sort_item *order; /* The inputs, in the order in which their scores are combined. */
};

/* ---- Result buffers ---- */

bool zset_add_to_result(struct result_set *g, struct buf *key, struct bytes member, double score)
{
    uint8_t value[SCORE_BYTES];

    key->len = 0;
    tree_key_append_field(key, member);
    score_encode(value, score);
    return result_set_add(g, buf_bytes(key), (struct bytes){value, sizeof value});
}

/* Encodes a score of the result. The stored format has no negative zero, but Redis returns -0 if a
 * weight produces it. So if the result is returned instead of stored, an extra byte after the score
 * holds the sign. */
static struct bytes encode_result_score(const struct zset_combiner *j,
                                        uint8_t scratch[SCORE_BYTES + 1], double score)
{
    score_encode(scratch, score);
    scratch[SCORE_BYTES] = signbit(score) != 0;
    return (struct bytes){scratch, j->stores ? SCORE_BYTES : SCORE_BYTES + 1};
}

static double decode_result_score(const struct zset_combiner *j, const uint8_t *at)
{
    const double score = score_decode(at);

    return score == 0 && !j->stores && at[SCORE_BYTES] != 0 ? -score : score;
}

/* Sorts the members of the result by score and name, and replies with them. */
static void reply_sorted_result(const struct zset_combiner *j, const struct result_set *g)
{
    enum { PREFETCH_DISTANCE = 16, SCORE_TEXT_BYTES = 24 };
    const struct command_call *call = j->call;
    const bool pairs = j->with_scores && call->reply->version > 2;
    struct bytes value;

    if (!eval_require_ok(call, g->error) ||
        !eval_require_reply_space(call,
                                  g->encoded.len + (j->with_scores ? g->n * SCORE_TEXT_BYTES : 0)))
        return;
    struct sort_item *items = result_set_sort(g, true);
    reply_array(call->reply, j->with_scores && !pairs ? 2 * g->n : g->n);
    for (uint64_t i = 0; i < g->n; i++) {
        if (i + PREFETCH_DISTANCE < g->n) mem_prefetch(items[i + PREFETCH_DISTANCE].at);
        eval_count_element(call);
        if (pairs) reply_array(call->reply, 2);
        reply_bulk(call->reply, tree_key_member(result_set_decode_element(items[i].at, &value)));
        if (j->with_scores) reply_double(call->reply, decode_result_score(j, value.at));
    }
    mem_free(g->encoded.mem, items, g->n * sizeof *items);
}

/* ---- Combining the inputs ---- */

static void close_zset_inputs(struct zset_combiner *j)
{
    while (j->n_opened > 0)
        elements_close(&j->inputs[--j->n_opened].e);
    mem_free(eval_scratch_allocator(j->call), j->inputs, j->n * sizeof *j->inputs);
}

static bool open_zset_inputs(struct zset_combiner *j, uint32_t first, uint32_t n)
{
    const struct command_call *call = j->call;

    j->inputs = mem_alloc(eval_scratch_allocator(call), n * sizeof *j->inputs);
    j->n = n;
    for (j->n_opened = 0; j->n_opened < n; j->n_opened++) {
        struct weighted_input *s = &j->inputs[j->n_opened];
        struct item item;
        const struct bytes key = call->args[first + j->n_opened];
        const bool is_set = eval_lookup_key(call, key, &item) && item.type == ITEM_SET;

        s->weight = 1;
        if (!elements_open(&s->e, call, key, is_set ? ITEM_SET : ITEM_ZSET)) break;
    }
    if (j->n_opened == n) return true;
    close_zset_inputs(j);
    return false;
}

static bool find_input_score(struct weighted_input *s, struct bytes member, double *score)
{
    struct tree_element found;

    *score = 1;
    return s->e.type == ITEM_SET ? elements_find(&s->e, member, &found)
                                 : elements_find_score(&s->e, member, score);
}

static double weighted_score(const struct weighted_input *s, double score)
{
    const double v = s->weight * score;

    return isnan(v) ? 0 : v;
}

static double aggregate_scores(const struct zset_combiner *j, double a, double b)
{
    if (j->aggregate == AGGREGATE_MIN) return b < a ? b : a;
    if (j->aggregate == AGGREGATE_MAX) return b > a ? b : a;
    return isnan(a + b) ? 0 : a + b; /* inf + -inf gives 0. */
}

static struct bytes member_tree_key(struct zset_combiner *j, struct bytes member)
{
    j->key.len = 0;
    tree_key_append_field(&j->key, member);
    return buf_bytes(&j->key);
}

/* Adds a member to the union in `out`, aggregating its score if the member is already
 * there. Returns whether the member is new. */
static bool add_to_union(struct zset_combiner *j, struct bytes member, double score,
                         struct result_set *out)
{
    uint8_t scratch[SCORE_BYTES + 1];
    const struct bytes value = encode_result_score(j, scratch, score);
    uint8_t *known = result_set_add_unique(out, &j->union_index, member_tree_key(j, member), value);

    if (known == NULL) return true;
    encode_result_score(j, scratch, aggregate_scores(j, decode_result_score(j, known), score));
    memcpy(known, scratch, value.len);
    return false;
}

static struct weighted_input *input_at(const struct zset_combiner *j, uint32_t i)
{
    return j->inputs + ((const struct weighted_input *)j->order[i].at - j->inputs);
}

/* Handles one member of the input set with index `source`. Adds the member to `out` if the
 * member belongs to the union, intersection or difference being computed. Returns whether
 * the result gained a new member. */
static bool combine_member(struct zset_combiner *j, uint32_t source, struct bytes member,
                           double score, struct result_set *out)
{
    double v = weighted_score(input_at(j, source), score), other;
    uint8_t scratch[SCORE_BYTES + 1];

    if (j->op == ZSET_OP_UNION && j->n > 1) return add_to_union(j, member, v, out);
    for (uint32_t i = 0; i < j->n; i++) {
        if (i == source) continue;
        if (find_input_score(input_at(j, i), member, &other) != (j->op == ZSET_OP_INTER))
            return false;
        /* As in Redis, 0 times infinity does not count as 0 here. */
        if (j->op == ZSET_OP_INTER) v = aggregate_scores(j, v, input_at(j, i)->weight * other);
    }
    return out == NULL ||
           result_set_add(out, member_tree_key(j, member), encode_result_score(j, scratch, v));
}

/* Orders the inputs of a union or an intersection by their size, as Redis does. The order
 * determines how a sum of scores is rounded. An intersection only iterates over the first input. */
static void order_inputs(struct zset_combiner *j)
{
    struct mem *mem = eval_scratch_allocator(j->call);

    j->order = mem_alloc(mem, j->n * sizeof *j->order);
    for (uint32_t i = 0; i < j->n; i++)
        j->order[i] = (struct sort_item){elements_count(&j->inputs[i].e), &j->inputs[i]};
    if (j->op != ZSET_OP_DIFF) sort_items(j->order, j->n, NULL, mem);
}

/* Adds at most `max_members` members of the result to `out`, unless `out` is NULL, and returns
 * their number. A large sorted set is read through its index by name, so that the
 * look-ups in the other inputs go through their pages in order. */
static uint64_t combine_zsets(struct zset_combiner *j, uint64_t max_members, struct result_set *out)
{
    const uint32_t end = j->op == ZSET_OP_UNION ? j->n : 1;
    uint64_t n = 0;

    order_inputs(j);
    j->union_index = hmap_new(eval_scratch_allocator(j->call));
    j->key = eval_scratch_buf(j->call);
    for (uint32_t i = 0; i < end; i++) {
        struct elements *e = &input_at(j, i)->e;
        uint64_t left = elements_count(e);
        struct tree_iter w;
        struct tree_element element;

        tree_seek_rank(&w, &e->c.tree, e->c.has_name_index ? left : 0);
        for (; left > 0 && n < max_members && (out == NULL || out->error == ERROR_NONE); left--) {
            check(tree_next(&w, &element));
            n += combine_member(j, i, tree_key_member(element.key), zset_element_score(e, &element),
                                out);
        }
        tree_iter_close(&w);
    }
    mem_free(eval_scratch_allocator(j->call), j->order, j->n * sizeof *j->order);
    hmap_free(&j->union_index);
    buf_free(&j->key);
    return n;
}

/* ---- Commands ---- */

static enum error_code parse_combine_options(struct zset_combiner *j, uint32_t at)
{
    static const char *const aggregates[AGGREGATE_END] = {"sum", "min", "max"};
    const struct command_call *call = j->call;
    const bool weighs = j->op != ZSET_OP_DIFF;

    for (; at < call->n_args; at++) {
        const struct bytes word = call->args[at];

        if (weighs && bytes_equal_nocase(word, "weights") && at + j->n < call->n_args) {
            for (uint32_t i = 0; i < j->n; i++)
                if (!zset_parse_score(call->args[++at], &j->inputs[i].weight)) return ERROR_WEIGHT;
        } else if (weighs && bytes_equal_nocase(word, "aggregate") && at + 1 < call->n_args) {
            j->aggregate = eval_match_keyword(call->args[++at], aggregates, AGGREGATE_END);
            if (j->aggregate == AGGREGATE_END) return ERROR_SYNTAX;
        } else if (!j->stores && bytes_equal_nocase(word, "withscores")) {
            j->with_scores = true;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return ERROR_NONE;
}

/* Parses "numkeys key [key ...]" starting at argument `at`, and opens the keys. Returns
 * false after replying with an error. */
static bool parse_and_open_keys(struct zset_combiner *j, uint32_t at)
{
    const struct command_call *call = j->call;
    int64_t n;

    if (!eval_parse_int_arg(call, at, &n)) return false;
    if (n >= 1 && n < call->n_args - at) return open_zset_inputs(j, at + 1, (uint32_t)n);
    eval_reply_error_with_command(call, n < 1 ? ERROR_NO_INPUT : ERROR_SYNTAX);
    return false;
}

/* Implements ZUNION, ZINTER, ZDIFF and their STORE forms. */
void eval_zcombine(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const enum zset_operation op = id == COMMAND_ZINTER || id == COMMAND_ZINTERSTORE ? ZSET_OP_INTER
                                   : id == COMMAND_ZDIFF || id == COMMAND_ZDIFFSTORE
                                       ? ZSET_OP_DIFF
                                       : ZSET_OP_UNION;
    const bool stores = (call->command->flags & CF_WRITE) != 0;
    struct zset_combiner j = {.call = call, .op = op, .stores = stores};
    const uint32_t at = stores ? 2 : 1;
    struct result_set g = result_set_new(call);

    if (!parse_and_open_keys(&j, at)) return;
    const enum error_code error = parse_combine_options(&j, at + 1 + j.n);
    if (error == ERROR_NONE) combine_zsets(&j, UINT64_MAX, &g);
    close_zset_inputs(&j);
    if (error != ERROR_NONE)
        eval_reply_error(call, error);
    else if (stores)
        store_result_and_reply(&g, call->args[1], ITEM_ZSET);
    else
        reply_sorted_result(&j, &g);
    buf_free(&g.encoded);
}

void eval_zintercard(const struct command_call *call)
{
    struct zset_combiner j = {.call = call, .op = ZSET_OP_INTER};
    uint64_t limit;

    if (!parse_and_open_keys(&j, 1)) return;
    if (eval_parse_limit(call, 2 + j.n, &limit))
        reply_int(call->reply, (int64_t)combine_zsets(&j, limit, NULL));
    close_zset_inputs(&j);
}
