/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the members of a sorted set that lie in a lexicographic range (BYLEX).
 *
 * A sorted set is ordered by score, then by member. If all scores are equal, the range is
 * one span of ranks, and two searches find its ends. Otherwise each score can contribute
 * a span. Redis leaves the result undefined in that case. Here the result is exactly the
 * members in the range, in the order of the set, because ZREMRANGEBYLEX must not delete
 * any other. */
#include "base/check.h"
#include "data/collection/commands/zset.h"

/* After this many consecutive members with the same score, a tree search is cheaper than
 * comparing the remaining ones individually. */
enum { LINEAR_SCAN_MAX = 32 };

struct lex_bound {
    int infinite; /* -1 for "-", 1 for "+", and 0 for a finite bound. */
    struct bytes member;
    bool after; /* The bound lies just after `member` instead of just before it. */
};

struct lex_search {
    const struct elements *set;
    struct lex_bound low, high;
    struct buf key;
    struct buf *spans;
};

bool zset_is_lex_bound(struct bytes text)
{
    if (text.len == 1 && (text.at[0] == '-' || text.at[0] == '+')) return true;
    return text.len > 0 && (text.at[0] == '[' || text.at[0] == '(');
}

static struct lex_bound parse_lex_bound(struct bytes text, bool is_high)
{
    return (struct lex_bound){.infinite = (text.at[0] == '+') - (text.at[0] == '-'),
                              .member = {text.at + 1, text.len - 1},
                              .after = (text.at[0] == '(') != is_high};
}

static bool is_before_lex_bound(struct bytes member, const struct lex_bound *b)
{
    if (b->infinite != 0) return b->infinite > 0;
    const int order = bytes_compare(member, b->member);
    return order < 0 || (order == 0 && b->after);
}

/* Returns the score as an integer that sorts in the same order. */
static uint64_t score_bits(struct bytes key)
{
    return load_u64be(key.at + 1);
}

static uint64_t score_bits_at_rank(const struct elements *set, uint64_t rank)
{
    struct tree_iter w;
    const uint64_t score = score_bits(elements_at_rank(set, rank, &w).key);

    tree_iter_close(&w);
    return score;
}

/* Finds where the BYLEX bound `b` falls among the members that have this score. Returns
 * that point as a rank (index) in the whole sorted set. */
static uint64_t lex_bound_rank(struct lex_search *s, uint64_t score, const struct lex_bound *b)
{
    s->key.len = 0;
    buf_put_u8(&s->key, PART_SCORES);
    store_u64be(buf_extend(&s->key, SCORE_BYTES), score + (b->infinite > 0));
    if (b->infinite == 0) {
        buf_put(&s->key, b->member.at, b->member.len);
        if (b->after) buf_put_u8(&s->key, 0);
    }
    return tree_rank(&s->set->c.tree, buf_bytes(&s->key));
}

/* Adds to the result those members of `run` that are within the BYLEX range. `run` is a
 * range of ranks whose members all have this score. */
static void search_equal_scores(struct lex_search *s, uint64_t score, struct rank_span run)
{
    const uint64_t low = s->low.infinite < 0 ? run.from : lex_bound_rank(s, score, &s->low);
    const uint64_t high = s->high.infinite > 0 ? run.to : lex_bound_rank(s, score, &s->high);

    rank_spans_add(s->spans, (struct rank_span){low > run.from ? low : run.from, high});
}

/* Finds the members within the BYLEX range when the scores differ. Compares the members
 * one by one, but uses a tree search where many members share a score. */
static void search_mixed_scores(struct lex_search *s)
{
    const uint64_t count = elements_count(s->set);
    uint64_t rank = 0, score = 0, run = 0;
    struct tree_iter w;
    struct tree_element element;

    tree_seek_rank(&w, &s->set->c.tree, 0);
    while (rank < count) {
        check(tree_next(&w, &element));
        run = score_bits(element.key) == score ? run + 1 : 1;
        score = score_bits(element.key);
        if (run > LINEAR_SCAN_MAX) {
            const uint64_t end = lex_bound_rank(s, score, &(struct lex_bound){.infinite = 1});
            search_equal_scores(s, score, (struct rank_span){rank, end});
            rank = end;
            tree_iter_close(&w);
            tree_seek_rank(&w, &s->set->c.tree, rank);
            continue;
        }
        const struct bytes member = tree_key_member(element.key);
        if (!is_before_lex_bound(member, &s->low) && is_before_lex_bound(member, &s->high))
            rank_spans_add(s->spans, (struct rank_span){rank, rank + 1});
        rank++;
    }
    tree_iter_close(&w);
}

void zset_find_lex_spans(const struct elements *set, struct bytes low, struct bytes high,
                         struct buf *spans)
{
    struct lex_search s = {set, parse_lex_bound(low, false), parse_lex_bound(high, true),
                           eval_scratch_buf(set->call), spans};
    const uint64_t count = elements_count(set);

    if (count == 0 || s.low.infinite > 0 || s.high.infinite < 0) return;
    if (s.low.infinite < 0 && s.high.infinite > 0) {
        rank_spans_add(spans, (struct rank_span){0, count});
        return;
    }
    const uint64_t score = score_bits_at_rank(set, 0);
    if (LIKELY(score == score_bits_at_rank(set, count - 1)))
        search_equal_scores(&s, score, (struct rank_span){0, count});
    else
        search_mixed_scores(&s);
    buf_free(&s.key);
}

bool zset_lex_range_is_undefined(const struct elements *set, struct bytes low, struct bytes high)
{
    const uint64_t count = elements_count(set);

    if (count == 0 || (low.at[0] == '-' && high.at[0] == '+')) return false;
    return score_bits_at_rank(set, 0) != score_bits_at_rank(set, count - 1);
}

bool zset_lex_range_contains(struct bytes low, struct bytes high, struct bytes member)
{
    const struct lex_bound from = parse_lex_bound(low, false), to = parse_lex_bound(high, true);

    return !is_before_lex_bound(member, &from) && is_before_lex_bound(member, &to);
}
