/* SPDX-License-Identifier: Apache-2.0 */
/* Implements ZUNION, ZINTER, ZDIFF, their STORE forms and ZINTERCARD. An input may be a
 * plain set, whose members have the score 1. */
#include <math.h>

#include "base/check.h"
#include "base/text.h"
#include "data/collection/zset.h"

enum aggregate { TAKE_SUM = 0, TAKE_MIN, TAKE_MAX };
enum joining { JOIN_UNION, JOIN_INTER, JOIN_DIFF };

struct join {
    const struct command_call *call;
    enum joining how;
    enum aggregate aggregate;
    bool scores, stores;
    uint32_t n, opened;
    struct hmap united;
    struct buf key; /* Scratch buffer for the tree key of a member. */
    struct source {
        struct elements e;
        double weight;
    } * at;
};

/* ---- Result buffers ---- */

void zset_gather(struct buf *all, struct bytes member, double score)
{
    buf_put_blob(all, member);
    buf_put(all, &score, sizeof score);
}

bool zset_put_result(struct gathered *g, struct buf *key, struct bytes member, double score)
{
    uint8_t value[SCORE_BYTES];

    key->len = 0;
    part_put_field(key, member);
    score_store(value, score);
    return gathered_put(g, buf_bytes(key), (struct bytes){value, sizeof value});
}

/* A stored score has no negative zero, but Redis returns one if a weight produces it. So
 * a result that is not stored has one more byte after each score: the sign. */
static struct bytes encode_score(const struct join *j, uint8_t room[SCORE_BYTES + 1], double score)
{
    score_store(room, score);
    room[SCORE_BYTES] = signbit(score) != 0;
    return (struct bytes){room, j->stores ? SCORE_BYTES : SCORE_BYTES + 1};
}

static double decode_score(const struct join *j, const uint8_t *at)
{
    const double score = score_load(at);

    return score == 0 && !j->stores && at[SCORE_BYTES] != 0 ? -score : score;
}

/* Sorts the gathered members by score and name, and replies with them. */
static void reply_gathered(const struct join *j, const struct gathered *g)
{
    enum { AHEAD = 16, SCORE_TEXT_BYTES = 24 };
    const struct command_call *call = j->call;
    const bool pairs = j->scores && call->reply->version > 2;
    enum error_code o = g->refusal;
    struct bytes value;

    if (o == ERROR_NONE)
        o = eval_reply_room(call, g->all.len + (j->scores ? g->n * SCORE_TEXT_BYTES : 0));
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    struct sort_item *items = gathered_sort(g, true);
    reply_array(call->reply, j->scores && !pairs ? 2 * g->n : g->n);
    for (uint64_t i = 0; i < g->n; i++) {
        if (i + AHEAD < g->n) mem_prefetch(items[i + AHEAD].at);
        if (pairs) reply_array(call->reply, 2);
        reply_bulk(call->reply, part_member(gathered_at(items[i].at, &value)));
        if (j->scores) reply_double(call->reply, decode_score(j, value.at));
    }
    mem_free(g->all.mem, items, g->n * sizeof *items);
}

/* ---- Combining the inputs ---- */

static void join_close(struct join *j)
{
    while (j->opened > 0)
        elements_close(&j->at[--j->opened].e);
    mem_free(scratch_mem(j->call), j->at, j->n * sizeof *j->at);
}

static bool join_open(struct join *j, uint32_t first, uint32_t n)
{
    const struct command_call *call = j->call;

    j->at = mem_alloc(scratch_mem(call), n * sizeof *j->at);
    j->n = n;
    for (j->opened = 0; j->opened < n; j->opened++) {
        struct source *s = &j->at[j->opened];
        struct item item;
        const struct bytes key = call->args[first + j->opened];
        const bool is_set = eval_key_find(call, key, &item) && item.type == ITEM_SET;

        s->weight = 1;
        if (!elements_open(&s->e, call, key, is_set ? ITEM_SET : ITEM_ZSET)) break;
    }
    if (j->opened == n) return true;
    join_close(j);
    return false;
}

static bool score_in(struct source *s, struct bytes member, double *score)
{
    struct element found;

    *score = 1;
    return s->e.type == ITEM_SET ? elements_find(&s->e, member, &found)
                                 : elements_score(&s->e, member, score);
}

static double weighted(const struct source *s, double score)
{
    const double v = s->weight * score;

    return isnan(v) ? 0 : v;
}

static double aggregate(const struct join *j, double a, double b)
{
    if (j->aggregate == TAKE_MIN) return b < a ? b : a;
    if (j->aggregate == TAKE_MAX) return b > a ? b : a;
    return isnan(a + b) ? 0 : a + b; /* inf + -inf gives 0. */
}

static struct bytes key_of(struct join *j, struct bytes member)
{
    j->key.len = 0;
    part_put_field(&j->key, member);
    return buf_bytes(&j->key);
}

/* Adds a member to the union in `out`, aggregating its score if the member is already
 * there. Returns whether the member is new. */
static bool unite(struct join *j, struct bytes member, double score, struct gathered *out)
{
    uint8_t room[SCORE_BYTES + 1];
    const struct bytes value = encode_score(j, room, score);
    uint8_t *known = gathered_unite(out, &j->united, key_of(j, member), value);

    if (known == NULL) return true;
    encode_score(j, room, aggregate(j, decode_score(j, known), score));
    memcpy(known, room, value.len);
    return false;
}

/* Handles one member of the input set with index `of`. Adds the member to `out` if the
 * member belongs to the union, intersection or difference being computed. Returns whether
 * the result gained a new member. */
static bool joins(struct join *j, uint32_t of, struct bytes member, double score,
                  struct gathered *out)
{
    double v = weighted(&j->at[of], score), other;
    uint8_t room[SCORE_BYTES + 1];

    if (j->how == JOIN_UNION && j->n > 1) return unite(j, member, v, out);
    for (uint32_t i = 0; i < j->n; i++) {
        if (i == of) continue;
        if (score_in(&j->at[i], member, &other) != (j->how == JOIN_INTER)) return false;
        if (j->how == JOIN_INTER) v = aggregate(j, v, weighted(&j->at[i], other));
    }
    return out == NULL || gathered_put(out, key_of(j, member), encode_score(j, room, v));
}

/* Returns the index of the smallest input. An intersection only needs to iterate over
 * that input. */
static uint32_t smallest(const struct join *j)
{
    uint32_t best = 0;

    for (uint32_t i = 1; i < j->n; i++)
        if (elements_count(&j->at[i].e) < elements_count(&j->at[best].e)) best = i;
    return best;
}

static double score_of(const struct elements *e, const struct element *element)
{
    if (e->type == ITEM_SET) return 1;
    return e->c.both ? score_load(element->value.at) : part_score(element->key);
}

/* Adds at most `most` members of the result to `out`, unless `out` is NULL, and returns
 * their number. A large sorted set is read through its index by name, so that the
 * look-ups in the other inputs go through their pages in order. */
static uint64_t join_run(struct join *j, uint64_t most, struct gathered *out)
{
    const uint32_t first = j->how == JOIN_INTER ? smallest(j) : 0;
    const uint32_t end = j->how == JOIN_UNION ? j->n : first + 1;
    uint64_t n = 0;

    j->united = hmap_new(scratch_mem(j->call));
    j->key = scratch_new(j->call);
    for (uint32_t i = first; i < end; i++) {
        struct elements *e = &j->at[i].e;
        uint64_t left = elements_count(e);
        struct tree_walk w;
        struct element element;

        tree_seek_rank(&w, &e->c.tree, e->c.both ? left : 0);
        for (; left > 0 && n < most && (out == NULL || out->refusal == ERROR_NONE); left--) {
            check(tree_next(&w, &element));
            n += joins(j, i, part_member(element.key), score_of(e, &element), out);
        }
        tree_walk_end(&w);
    }
    hmap_free(&j->united);
    buf_free(&j->key);
    return n;
}

/* ---- Commands ---- */

static enum error_code options_read(struct join *j, uint32_t at, bool stores)
{
    const struct command_call *call = j->call;
    const bool weighs = j->how != JOIN_DIFF;

    for (; at < call->n_args; at++) {
        const struct bytes word = call->args[at];

        if (weighs && bytes_equal_nocase(word, "weights") && at + j->n < call->n_args) {
            for (uint32_t i = 0; i < j->n; i++)
                if (!zset_score_read(call->args[++at], &j->at[i].weight)) return ERROR_WEIGHT;
        } else if (weighs && bytes_equal_nocase(word, "aggregate") && at + 1 < call->n_args) {
            const struct bytes how = call->args[++at];
            if (bytes_equal_nocase(how, "sum"))
                j->aggregate = TAKE_SUM;
            else if (bytes_equal_nocase(how, "min"))
                j->aggregate = TAKE_MIN;
            else if (bytes_equal_nocase(how, "max"))
                j->aggregate = TAKE_MAX;
            else
                return ERROR_SYNTAX;
        } else if (!stores && bytes_equal_nocase(word, "withscores")) {
            j->scores = true;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return ERROR_NONE;
}

/* Parses "numkeys key [key ...]" starting at argument `at`, and opens the keys. Returns
 * false after replying with an error. */
static bool keys_open(struct join *j, uint32_t at)
{
    const struct command_call *call = j->call;
    int64_t n;

    if (!eval_arg_i64(call, at, &n)) return false;
    if (n >= 1 && n < call->n_args - at) return join_open(j, at + 1, (uint32_t)n);
    eval_refuse_name(call, n < 1 ? ERROR_NO_INPUT : ERROR_SYNTAX);
    return false;
}

static void run(const struct command_call *call, enum joining how, bool stores)
{
    struct join j = {.call = call, .how = how, .stores = stores};
    const uint32_t at = stores ? 2 : 1;
    struct gathered g = gathered_new(call);

    if (!keys_open(&j, at)) return;
    const enum error_code o = options_read(&j, at + 1 + j.n, stores);
    if (o == ERROR_NONE) join_run(&j, UINT64_MAX, &g);
    join_close(&j);
    if (o != ERROR_NONE)
        eval_refuse(call, o);
    else if (stores)
        bulk_store_and_reply(&g, call->args[1], ITEM_ZSET);
    else
        reply_gathered(&j, &g);
    buf_free(&g.all);
}

void eval_zunion(const struct command_call *call)
{
    run(call, JOIN_UNION, call->command->id == COMMAND_ZUNIONSTORE);
}

void eval_zinter(const struct command_call *call)
{
    run(call, JOIN_INTER, call->command->id == COMMAND_ZINTERSTORE);
}

void eval_zdiff(const struct command_call *call)
{
    run(call, JOIN_DIFF, call->command->id == COMMAND_ZDIFFSTORE);
}

void eval_zintercard(const struct command_call *call)
{
    struct join j = {.call = call, .how = JOIN_INTER};
    uint64_t limit;

    if (!keys_open(&j, 1)) return;
    if (eval_limit(call, 2 + j.n, &limit))
        reply_int(call->reply, (int64_t)join_run(&j, limit, NULL));
    join_close(&j);
}
