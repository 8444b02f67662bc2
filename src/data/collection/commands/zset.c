/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands on a single sorted set. A member's rank is its index in score
 * order, and a span (struct rank_span) is a range of consecutive ranks. Every range argument
 * is first converted to spans, which are then read or removed. Only a BYLEX range over
 * unequal scores has more than one span. */
#include "data/collection/commands/zset.h"

#include <math.h>

#include "base/check.h"
#include "base/text.h"
#include "data/feed/change.h"
#include "data/multi/merged.h"
#include "data/number.h"
#include "data/rdb/txdump.h"
#include "data/type.h"

bool zset_open(struct elements *e, const struct command_call *call)
{
    return elements_open(e, call, call->args[1], ITEM_ZSET);
}

bool zset_parse_score(struct bytes text, double *out)
{
    return number_parse_double(text, NUMBER_IN_RANGE, out);
}

double zset_element_score(const struct elements *e, const struct tree_element *element)
{
    if (element->key.at[0] == PART_SCORES) return tree_key_score(element->key);
    return e->type == ITEM_ZSET ? score_decode(element->value.at) : 1;
}

void zset_reply_member_and_score(struct elements *e, struct reply *reply,
                                 const struct tree_element *element)
{
    elements_reply_name(e, reply, element);
    reply_double(reply, zset_element_score(e, element));
}

/* ---- ZADD ---- */

enum { ADD_NX = 1, ADD_XX = 2, ADD_GT = 4, ADD_LT = 8, ADD_CH = 16, ADD_INCR = 32 };

static uint32_t parse_zadd_options(const struct command_call *call, unsigned *flags)
{
    enum { ADD_OPTIONS = 6 };
    /* The names are in the order of the flags. */
    static const char *const names[ADD_OPTIONS] = {"nx", "xx", "gt", "lt", "ch", "incr"};
    uint32_t at = 2;

    *flags = 0;
    /* Options start with a letter, and most scores with a digit. */
    for (; at < call->n_args && call->args[at].len > 0 && call->args[at].at[0] > '9'; at++) {
        const uint32_t option = eval_match_keyword(call->args[at], names, ADD_OPTIONS);

        if (option == ADD_OPTIONS) break;
        *flags |= 1U << option;
    }
    return at;
}

/* Validates the arguments from `first` on, and sets *first_score. */
static enum error_code check_zadd_args(const struct command_call *call, unsigned flags,
                                       uint32_t first, double *first_score)
{
    const uint32_t rest = call->n_args - first;
    const bool gt = (flags & ADD_GT) != 0, lt = (flags & ADD_LT) != 0, nx = (flags & ADD_NX) != 0;

    if (rest == 0 || rest % 2 != 0) return ERROR_SYNTAX;
    if (nx && (flags & ADD_XX) != 0) return ERROR_NX_XX;
    if (gt + lt + nx > 1) return ERROR_GT_LT_NX;
    if ((flags & ADD_INCR) != 0 && rest > 2) return ERROR_INCR_ONE;
    for (uint32_t i = first; i < call->n_args; i += 2) {
        double score;
        if (!zset_parse_score(call->args[i], i == first ? first_score : &score))
            return ERROR_NOT_FLOAT;
    }
    return ERROR_NONE;
}

/* Returns whether the options NX, XX, GT and LT allow giving the member this score. */
static bool zadd_flags_allow(unsigned flags, bool found, double old, double score)
{
    if (!found) return (flags & ADD_XX) == 0;
    if ((flags & ADD_NX) != 0) return false;
    if ((flags & ADD_GT) != 0 && score <= old) return false;
    return (flags & ADD_LT) == 0 || score < old;
}

static void zset_put(struct elements *e, struct bytes member, double score)
{
    uint8_t value[SCORE_BYTES];

    score_encode(value, score);
    elements_put(e, member, (struct bytes){value, sizeof value});
}

static void put_incremented_score(struct elements *e, struct bytes member, double score, double by)
{
    uint8_t value[SCORE_BYTES];

    score_encode(value, score);
    elements_put_increment(e, member, (struct bytes){value, sizeof value}, 0,
                           isinf(score) ? score : by);
}

static void zadd_members(const struct command_call *call, unsigned flags, uint32_t first)
{
    struct elements e;
    int64_t added = 0, changed = 0;
    double score = 0;
    bool done = false;

    if (!eval_require_ok(call, check_zadd_args(call, flags, first, &score))) return;
    if (!zset_open(&e, call)) return;
    if ((flags & (ADD_GT | ADD_LT)) != 0 && (flags & ADD_INCR) == 0)
        eval_set_merge_rule(call, (flags & ADD_GT) != 0 ? MERGE_MAX : MERGE_MIN, NULL);
    for (uint32_t i = first; i < call->n_args; i += 2) {
        double old = 0;
        const bool found = elements_find_score(&e, call->args[i + 1], &old);

        if (i > first) check(zset_parse_score(call->args[i], &score));
        const double by = score;
        if ((flags & (ADD_INCR | ADD_NX)) == ADD_INCR && found) score += old;
        if (isnan(score)) {
            eval_reply_error(call, ERROR_SCORE_NAN);
            elements_close(&e);
            return;
        }
        done = zadd_flags_allow(flags, found, old, score);
        if (!done) continue;
        added += !found;
        changed += found && score != old;
        if (found && score == old && !call->is_multi_master) continue;
        e.is_repetition = found && score == old;
        e.is_last_change = i + 2 == call->n_args;
        if ((flags & ADD_INCR) != 0)
            put_incremented_score(&e, call->args[i + 1], score, by);
        else
            zset_put(&e, call->args[i + 1], score);
    }
    elements_close(&e);
    if ((flags & ADD_INCR) == 0)
        reply_int(call->reply, (flags & ADD_CH) != 0 ? added + changed : added);
    else if (done)
        reply_double(call->reply, score);
    else
        reply_null(call->reply);
}

void eval_zadd(const struct command_call *call)
{
    unsigned flags;
    const uint32_t first = parse_zadd_options(call, &flags);

    zadd_members(call, flags, first);
}

void eval_zincrby(const struct command_call *call)
{
    zadd_members(call, ADD_INCR, 2);
}

/* ---- Single members ---- */

/* Implements ZSCORE and ZMSCORE. */
void eval_zscore(const struct command_call *call)
{
    struct elements e;
    double score;

    if (!zset_open(&e, call)) return;
    if (call->command->id == COMMAND_ZMSCORE) reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args; i++) {
        if (elements_find_score(&e, call->args[i], &score))
            reply_double(call->reply, score);
        else
            reply_null(call->reply);
    }
    elements_close(&e);
}

/* Implements ZRANK and ZREVRANK. */
void eval_zrank(const struct command_call *call)
{
    const bool with_score = call->n_args > 3;
    struct elements e;
    double score;

    if (!eval_require_arity(call, call->n_args <= 4)) return;
    if (with_score &&
        !eval_require(call, bytes_equal_nocase(call->args[3], "withscore"), ERROR_SYNTAX))
        return;
    if (!zset_open(&e, call)) return;
    if (elements_find_score(&e, call->args[2], &score)) {
        struct buf key = eval_scratch_buf(call);
        tree_key_append_score(&key, score);
        buf_put(&key, call->args[2].at, call->args[2].len);
        uint64_t rank = tree_rank(&e.c.tree, buf_bytes(&key));
        buf_free(&key);
        if (call->command->id == COMMAND_ZREVRANK) rank = elements_count(&e) - 1 - rank;
        if (with_score) reply_array(call->reply, 2);
        reply_int(call->reply, (int64_t)rank);
        if (with_score) reply_double(call->reply, score);
    } else if (with_score) {
        reply_null_array(call->reply);
    } else {
        reply_null(call->reply);
    }
    elements_close(&e);
}

/* Writes a member and its score for ZSCAN, which returns scores as strings even in
 * RESP3. */
static void reply_zscan_member(struct elements *e, struct reply *reply,
                               const struct tree_element *element)
{
    zset_reply_member_and_score(e, &(struct reply){reply->out, 2}, element);
}

void eval_zscan(const struct command_call *call)
{
    elements_scan(call, ITEM_ZSET, reply_zscan_member, 2);
}

void eval_zrandmember(const struct command_call *call)
{
    elements_reply_random(call, ITEM_ZSET, "withscores", zset_reply_member_and_score);
}

/* ---- Ranges ---- */

/* Parses one bound of a score range, such as "1.5" or "(1.5", and returns false if the
 * text is invalid. `is_upper` is true for the upper bound and false for the lower bound.
 *
 * Writes to `key` a search key for the sorted set's tree (not a Redis key). The members
 * in the range are those that sort at or after the search key of the lower bound, and
 * before that of the upper bound. */
static bool parse_score_bound(struct bytes text, bool is_upper, uint8_t key[1 + SCORE_BYTES])
{
    const bool is_exclusive = text.len > 0 && text.at[0] == '(';
    double score;

    if (is_exclusive) text = (struct bytes){text.at + 1, text.len - 1};
    if (!number_parse_double(number_trim_for_strtod(text), NUMBER_ANY_SIZE, &score)) return false;
    key[0] = PART_SCORES;
    score_encode(key + 1, score);
    if (is_exclusive != is_upper) store_u64be(key + 1, load_u64be(key + 1) + 1);
    return true;
}

/* The bounds of a range by rank or by score. */
struct range_bounds {
    int64_t first, last;
    uint8_t low[1 + SCORE_BYTES], high[1 + SCORE_BYTES];
};

static enum error_code parse_range_bounds(enum zset_range_type by, struct bytes low,
                                          struct bytes high, struct range_bounds *b)
{
    if (by == BY_RANK)
        return parse_i64(low, &b->first) && parse_i64(high, &b->last) ? ERROR_NONE : ERROR_NOT_INT;
    if (by == BY_LEX)
        return zset_is_lex_bound(low) && zset_is_lex_bound(high) ? ERROR_NONE : ERROR_RANGE_STRING;
    return parse_score_bound(low, false, b->low) && parse_score_bound(high, true, b->high)
               ? ERROR_NONE
               : ERROR_RANGE_FLOAT;
}

static uint64_t count_members(struct rank_spans spans)
{
    uint64_t n = 0;

    for (size_t i = 0; i < spans.n; i++)
        n += spans.at[i].to - spans.at[i].from;
    return n;
}

/* An open sorted set, and the rank ranges (spans) that a command selects in it. */
struct zset_selection {
    struct elements set;
    struct buf spans;
};

static void selection_close(struct zset_selection *s)
{
    buf_free(&s->spans);
    elements_close(&s->set);
}

/* Opens the key in argument `at` and finds the range given by the next two arguments.
 * With `reverse`, the upper bound comes first, and ranks count from the end. Returns false after
 * replying with an error. */
static bool selection_open(struct zset_selection *s, const struct command_call *call, uint32_t at,
                           enum zset_range_type by, bool reverse)
{
    const bool swaps = reverse && by != BY_RANK;
    const struct bytes low = call->args[at + 1 + swaps], high = call->args[at + 2 - swaps];
    struct range_bounds b = {0};

    if (!eval_require_ok(call, parse_range_bounds(by, low, high, &b))) return false;
    if (!elements_open(&s->set, call, call->args[at], ITEM_ZSET)) return false;
    s->spans = eval_scratch_buf(call);
    if (by == BY_RANK) {
        const struct rank_span span = elements_clamp_range(&s->set, b.first, b.last);
        const uint64_t n = elements_count(&s->set);

        rank_spans_add(&s->spans, reverse ? (struct rank_span){n - span.to, n - span.from} : span);
    } else if (by == BY_SCORE) {
        const uint64_t from = tree_rank(&s->set.c.tree, (struct bytes){b.low, sizeof b.low});
        const uint64_t to = tree_rank(&s->set.c.tree, (struct bytes){b.high, sizeof b.high});

        rank_spans_add(&s->spans, (struct rank_span){from, to});
    } else {
        zset_find_lex_spans(&s->set, low, high, &s->spans);
    }
    return true;
}

/* Implements ZCOUNT and ZLEXCOUNT. */
void eval_zcount(const struct command_call *call)
{
    const enum zset_range_type by = call->command->id == COMMAND_ZCOUNT ? BY_SCORE : BY_LEX;
    struct zset_selection s;

    if (!selection_open(&s, call, 1, by, false)) return;
    reply_int(call->reply, (int64_t)count_members(rank_spans_of(&s.spans)));
    selection_close(&s);
}

static bool is_in_lex_range(const void *ctx, struct bytes member, const uint8_t *score)
{
    const struct command_call *call = ctx;

    (void)score;
    return zset_lex_range_contains(call->args[2], call->args[3], member);
}

/* Removes the members that ZREMRANGEBYLEX has selected in several spans. Returns false, with
 * nothing removed, if their names do not fit into a log entry. */
static bool remove_lex_spans_by_scan(struct elements *e, struct rank_spans spans)
{
    struct rank_bitmap m = {.bits = eval_scratch_buf(e->call)};
    struct tree_iter w;
    struct tree_element element;
    uint64_t bytes = 0;

    for (size_t i = 0; i < spans.n; i++) {
        tree_seek_rank(&w, &e->c.tree, spans.at[i].from);
        for (uint64_t rank = spans.at[i].from; rank < spans.at[i].to; rank++) {
            check(tree_next(&w, &element));
            bytes += element.key.len;
            rank_bitmap_add(&m, rank);
        }
        tree_iter_close(&w);
    }
    const bool fits = bulk_check_removal(e, m.n, bytes) == ERROR_NONE;
    if (fits) bulk_remove_members(e, &m, is_in_lex_range, e->call);
    buf_free(&m.bits);
    return fits;
}

static size_t tree_key_len_at_rank(const struct elements *e, uint64_t rank)
{
    struct tree_iter w;
    struct tree_element element;

    tree_seek_rank(&w, &e->c.tree, rank);
    const size_t len = tree_next(&w, &element) ? element.key.len : 0;
    tree_iter_close(&w);
    return len;
}

/* Removes the `n` members in `spans`. Returns an error, with nothing removed, if the log
 * entry would be too large. */
static enum error_code remove_spans(struct elements *e, struct rank_spans spans, uint64_t n)
{
    if (spans.n > 1 && bulk_should_scan_members(e, n) && remove_lex_spans_by_scan(e, spans))
        return ERROR_NONE;
    struct bulk_size size = {.n_effects = spans.n, .only_removes = true};
    /* The effect for a span holds the tree keys at both ends of the span. */
    for (size_t i = 0; spans.n > 1 && i < spans.n; i++)
        size.bytes += tree_key_len_at_rank(e, spans.at[i].from) +
                      tree_key_len_at_rank(e, spans.at[i].to);
    const enum error_code error = spans.n > 1 ? bulk_check_limits(e->call, e->key, size)
                                              : ERROR_NONE;
    /* Remove the spans from last to first, so that the ranks of the spans still to be
     * removed do not shift. */
    for (size_t i = spans.n; error == ERROR_NONE && i-- > 0;)
        elements_remove_range(e, spans.at[i].from, spans.at[i].to);
    return error;
}

/* Implements ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX. */
void eval_zremrange(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const enum zset_range_type by = id == COMMAND_ZREMRANGEBYRANK    ? BY_RANK
                                    : id == COMMAND_ZREMRANGEBYSCORE ? BY_SCORE
                                                                     : BY_LEX;
    struct zset_selection s;

    if (!selection_open(&s, call, 1, by, false)) return;
    if (UNLIKELY(call->is_import) && by == BY_LEX &&
        zset_lex_range_is_undefined(&s.set, call->args[2], call->args[3])) {
        eval_reply_error(call, ERROR_AMBIGUOUS);
        selection_close(&s);
        return;
    }
    const struct rank_spans spans = rank_spans_of(&s.spans);
    const uint64_t n = count_members(spans);
    uint64_t bytes = 0;
    for (size_t i = 0; i < spans.n; i++)
        bytes += elements_range_log_bytes(&s.set, spans.at[i].from, spans.at[i].to);
    /* If the command may not remove that many members, elements_check_removal() replies with an
     * error and closes the set. Only s.spans is then left to free. */
    if (!elements_check_removal(&s.set, n, bytes)) {
        buf_free(&s.spans);
        return;
    }
    if (eval_require_ok(call, remove_spans(&s.set, spans, n))) reply_int(call->reply, (int64_t)n);
    selection_close(&s);
}

/* ---- ZRANGE and its variants ---- */

struct zrange_options {
    enum zset_range_type by;
    bool reverse, with_scores, has_limit;
    int64_t offset, count;
};

static enum error_code parse_zrange_options(const struct command_call *call, uint32_t at,
                                            bool plain, struct zrange_options *r)
{
    r->count = -1;
    for (; at < call->n_args; at++) {
        const struct bytes word = call->args[at];

        if (bytes_equal_nocase(word, "withscores")) {
            r->with_scores = true;
        } else if (bytes_equal_nocase(word, "limit") && at + 2 < call->n_args) {
            if (!parse_i64(call->args[at + 1], &r->offset) ||
                !parse_i64(call->args[at + 2], &r->count))
                return ERROR_NOT_INT;
            r->has_limit = true;
            at += 2;
        } else if (plain && !r->reverse && bytes_equal_nocase(word, "rev")) {
            r->reverse = true;
        } else if (plain && r->by == BY_RANK && bytes_equal_nocase(word, "byscore")) {
            r->by = BY_SCORE;
        } else if (plain && r->by == BY_RANK && bytes_equal_nocase(word, "bylex")) {
            r->by = BY_LEX;
        } else {
            return ERROR_SYNTAX;
        }
    }
    if (r->count != -1 && r->by == BY_RANK) return ERROR_LIMIT_WITH;
    return r->with_scores && r->by == BY_LEX ? ERROR_SCORES_WITH : ERROR_NONE;
}

/* Shrinks the rank ranges in `spans` to the members that the LIMIT option selects. A
 * range may become empty. */
static void apply_limit_option(const struct zrange_options *r, struct rank_spans spans)
{
    uint64_t skip = r->offset < 0 ? UINT64_MAX : (uint64_t)r->offset;
    uint64_t take = r->count < 0 ? UINT64_MAX : (uint64_t)r->count;

    if (!r->has_limit || r->by == BY_RANK) return;
    for (size_t i = 0; i < spans.n; i++) {
        struct rank_span *span = &spans.at[r->reverse ? spans.n - 1 - i : i];
        const uint64_t n = span->to - span->from, skipped = skip < n ? skip : n;
        const uint64_t taken = take < n - skipped ? take : n - skipped;

        span->from = r->reverse ? span->to - skipped - taken : span->from + skipped;
        span->to = span->from + taken;
        skip -= skipped;
        take -= taken;
    }
}

/* Replies with the members in the rank ranges `spans`, in descending order if `reverse`
 * is set. With `scores`, each member is followed by its score. With `pairs`, each member
 * and its score form a nested array. */
static void reply_spans(struct elements *e, struct rank_spans spans, bool reverse, bool scores,
                        bool pairs)
{
    const struct command_call *call = e->call;
    const size_t start = call->reply->out->len;
    const uint64_t n = count_members(spans);
    struct tree_iter w;
    struct tree_element element;
    bool fits = true;

    reply_array(call->reply, scores && !pairs ? 2 * n : n);
    for (size_t i = 0; i < spans.n && fits; i++) {
        const struct rank_span span = spans.at[reverse ? spans.n - 1 - i : i];

        if (span.from == span.to) continue;
        tree_seek_rank(&w, &e->c.tree, reverse ? span.to : span.from);
        for (uint64_t rank = span.from; rank < span.to; rank++) {
            check(reverse ? tree_prev(&w, &element) : tree_next(&w, &element));
            fits = elements_check_reply_space(e, start, element.key.len);
            if (!fits) break;
            if (pairs) reply_array(call->reply, 2);
            if (scores)
                zset_reply_member_and_score(e, call->reply, &element);
            else
                reply_bulk(call->reply, tree_key_member(element.key));
        }
        tree_iter_close(&w);
    }
}

/* Stores the members in the rank ranges `spans` as a sorted set at the destination key,
 * args[1]. */
static void store_spans(const struct elements *e, struct rank_spans spans)
{
    const struct command_call *call = e->call;
    struct result_set g = result_set_new(call);
    struct buf key = eval_scratch_buf(call);
    struct tree_iter w;
    struct tree_element element;

    for (size_t i = 0; i < spans.n; i++) {
        const struct rank_span span = spans.at[i];

        if (span.from == span.to) continue;
        tree_seek_rank(&w, &e->c.tree, span.from);
        for (uint64_t rank = span.from; rank < span.to && g.error == ERROR_NONE; rank++) {
            check(tree_next(&w, &element));
            zset_add_to_result(&g, &key, tree_key_member(element.key), tree_key_score(element.key));
        }
        tree_iter_close(&w);
    }
    store_result_and_reply(&g, call->args[1], ITEM_ZSET);
    buf_free(&g.encoded);
    buf_free(&key);
}

/* Implements ZRANGE, ZREVRANGE, ZRANGEBYSCORE, ZREVRANGEBYSCORE, ZRANGEBYLEX,
 * ZREVRANGEBYLEX and ZRANGESTORE. */
void eval_zrange(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool stores = id == COMMAND_ZRANGESTORE;
    const uint32_t key = stores ? 2 : 1;
    struct zrange_options r = {
        .by = id == COMMAND_ZRANGEBYSCORE || id == COMMAND_ZREVRANGEBYSCORE ? BY_SCORE
              : id == COMMAND_ZRANGEBYLEX || id == COMMAND_ZREVRANGEBYLEX   ? BY_LEX
                                                                            : BY_RANK,
        .reverse = id == COMMAND_ZREVRANGE || id == COMMAND_ZREVRANGEBYSCORE ||
                   id == COMMAND_ZREVRANGEBYLEX,
    };
    struct zset_selection s;

    enum error_code error = parse_zrange_options(call, key + 3, stores || id == COMMAND_ZRANGE, &r);
    if (error == ERROR_NONE && stores && r.with_scores) error = ERROR_SYNTAX;
    if (!eval_require_ok(call, error)) return;
    if (!selection_open(&s, call, key, r.by, r.reverse)) return;
    const struct rank_spans spans = rank_spans_of(&s.spans);
    apply_limit_option(&r, spans);
    if (stores)
        store_spans(&s.set, spans);
    else
        reply_spans(&s.set, spans, r.reverse, r.with_scores,
                    r.with_scores && call->reply->version > 2);
    selection_close(&s);
}

/* ---- Popping ---- */

/* Implements ZPOPMIN and ZPOPMAX. In RESP3, the reply is an array of pairs only if a
 * count is given. */
void eval_zpop(const struct command_call *call)
{
    const bool highest = call->command->id == COMMAND_ZPOPMAX, has_count = call->n_args == 3;
    struct elements e;
    uint64_t n;

    if (!eval_parse_pop_count(call, ERROR_SYNTAX, &n) || !zset_open(&e, call)) return;
    zset_pop_and_reply(&e, highest, n, has_count && call->reply->version > 2);
    elements_close(&e);
}

bool zset_pop_and_reply(struct elements *e, bool highest, uint64_t n, bool pairs)
{
    const struct buf *out = e->call->reply->out;
    const size_t start = out->len;
    const uint64_t count = elements_count(e);

    if (n > count) n = count;
    if (!elements_check_pop(e, n)) return false;
    struct rank_span span = highest ? (struct rank_span){count - n, count}
                                    : (struct rank_span){0, n};
    reply_spans(e, (struct rank_spans){&span, 1}, highest, true, pairs);
    if (out->at[start] == '-') return false;
    elements_remove_range(e, span.from, span.to);
    return true;
}

/* ---- The data type ---- */

static bool accepts_effect(const struct collection *c, const struct effect *e)
{
    (void)c;
    return tree_key_is_name(e->field) && (e->kind != EFFECT_PUT || score_is_valid(e->value.at));
}

/* JSON has no number for infinity, so an infinite score is a string. */
static void put_feed_score(struct buf *out, uint8_t before, double score)
{
    char text[DOUBLE_TEXT_MAX];

    double_format(text, score);
    buf_put_u8(out, before);
    buf_put(out, "\"score\":", strlen("\"score\":"));
    if (!isfinite(score)) buf_put_u8(out, '"');
    buf_put(out, text, strlen(text));
    if (!isfinite(score)) buf_put_u8(out, '"');
}

static bool put_feed_tree_key(struct buf *out, struct bytes key)
{
    if (key.len <= SCORE_BYTES || key.at[0] != PART_SCORES) return false;
    put_feed_score(out, '{', tree_key_score(key));
    feed_put_string_member(out, ",\"member", tree_key_member(key));
    buf_put_u8(out, '}');
    return true;
}

static enum feed_value put_feed_members(struct buf *out, const struct feed_change *c)
{
    put_feed_score(out, ',', c->score);
    return FEED_VALUE_NONE;
}

static bool is_valid_crdt_value(struct bytes value)
{
    return value.len == SCORE_BYTES && !isnan(score_decode(value.at));
}

static struct bytes merge_scores(const struct bitmap_versions *unexpired, enum merge_rule rule,
                                 struct bytes latest, struct buf *scratch)
{
    (void)scratch;
    if (rule != MERGE_MAX && rule != MERGE_MIN) return latest;
    struct bytes best = unexpired->at[unexpired->n - 1]->value;

    for (uint32_t i = 0; i < unexpired->n; i++) {
        const double score = score_decode(unexpired->at[i]->value.at);

        if (rule == MERGE_MAX ? score > score_decode(best.at) : score < score_decode(best.at))
            best = unexpired->at[i]->value;
    }
    return best;
}

static struct bytes add_increments_to_score(const struct cell *c,
                                            const struct visible_state *visible, struct bytes base,
                                            int64_t now_ms, struct buf *scratch)
{
    const struct bytes result = cell_float_result(c, now_ms);

    if (is_valid_crdt_value(result)) return result;
    /* The sum of the increments is finite, so adding that sum to an infinite score cannot
     * give NaN. */
    const double score = base.len > 0 ? score_decode(base.at) : 0;
    score_encode(buf_extend(scratch, SCORE_BYTES), score + visible->sum.floating);
    return buf_bytes(scratch);
}

const struct data_type zset_type = {
    "zset",        /* name */
    "SORTED SETS", /* heading */
    "skiplist",    /* encoding */
    "ZCARD",       /* length_command */
    TYPE_HAS_NAMES | TYPE_HAS_SCORES | TYPE_REMOVES_BATCHES | TYPE_HAS_LISTPACK, /* flags */
    KIND_ZSET,                                                                   /* dump_kind */
    ERROR_NONE, /* leaderless_error */
    0,          /* feature_level */
    {
        PART_BIT(PART_SCORES) | PART_BIT(PART_FIELDS), /* parts */
        PART_SCORES,                                   /* range_part */
        collection_is_valid,                           /* is_valid_record */
        collection_plain_effect_is_valid,              /* is_valid_effect */
        accepts_effect,                                /* accepts_effect */
        collection_apply_scored,                       /* apply */
        bulk_gather_elements,                          /* copy */
        dump_elements_payload,                         /* dump */
        rdb_decode_elements,                           /* decode */
        restore_has_element,                           /* has_element */
        rdb_split_elements,                            /* split */
        &elements_backup,                              /* backup */
    },
    {
        feed_translate_named_element, /* translate */
        1 + SCORE_BYTES,              /* range_key_bytes_min */
        put_feed_tree_key,            /* put_tree_key */
        put_feed_members,             /* put_members */
        NULL,                         /* edits */
    },
    {
        crdt_is_valid_named_field, /* is_valid_field */
        is_valid_crdt_value,       /* is_valid_value */
        merge_scores,              /* merge_versions */
        add_increments_to_score,   /* add_increments */
    },
};
