/* SPDX-License-Identifier: Apache-2.0 */
/* Implements ZUNION, ZINTER, ZDIFF, their STORE forms and ZINTERCARD. An input may be a
 * plain set, whose members have the score 1. */
#include <math.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/text.h"
#include "data/collection/zset.h"
#include "data/rdb/txdump.h"

/* Maximum number of member reads per command. The limit is lower than ELEMENTS_READ_MAX
 * because the look-ups are in random order. Each member of a reply also counts as a read,
 * because the reply has to be sorted. */
enum { LOOKS_MAX = ELEMENTS_READ_MAX / 3 };

enum aggregate { TAKE_SUM = 0, TAKE_MIN, TAKE_MAX };
enum joining { JOIN_UNION, JOIN_INTER, JOIN_DIFF };

struct join {
    const struct command_call *call;
    enum joining how;
    enum aggregate aggregate;
    bool scores;
    uint32_t n, opened;
    uint64_t looks;
    struct hmap united;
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

static bool next_gathered(struct cursor *in, struct bytes *member, double *score)
{
    struct bytes bytes;

    if (!get_blob(in, member) || !get_bytes(in, sizeof *score, &bytes)) return false;
    memcpy(score, bytes.at, sizeof *score);
    return true;
}

void zset_store(const struct command_call *call, struct bytes all)
{
    struct elements e;
    struct item old;
    struct bytes member;
    double score;
    uint64_t n = 0;

    for (struct cursor in = cursor_of(all); next_gathered(&in, &member, &score);)
        n++;
    if (!elements_may_write(call, call->args[1], n)) return;
    if (call->dumps_result) {
        txresult_reply(call, ITEM_ZSET, all);
        return;
    }
    if (eval_key_find(call, call->args[1], &old))
        eval_key_clear(call, call->args[1], old.type);
    if (!zset_open(&e, call)) return;
    for (struct cursor in = cursor_of(all); next_gathered(&in, &member, &score);)
        zset_put(&e, member, score);
    elements_close(&e);
    reply_int(call->reply, (int64_t)n);
}

struct scored {
    struct bytes member;
    double score;
};

static int by_score(const void *a, const void *b)
{
    const struct scored *x = a, *y = b;

    if (x->score != y->score) return x->score < y->score ? -1 : 1;
    return bytes_compare(x->member, y->member);
}

/* Sorts the `n` members in `all` by score and name, and replies with them. */
static void reply_gathered(const struct join *j, uint64_t n, struct bytes all)
{
    const struct command_call *call = j->call;
    const bool pairs = j->scores && call->reply->version > 2;
    const enum error_code o = eval_reply_room(call, all.len + n * 2 * I64_TEXT_MAX);
    struct cursor in = cursor_of(all);

    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    struct scored *found = mem_alloc(call->reply->out->mem, n * sizeof *found);
    for (uint64_t i = 0; i < n; i++)
        check(next_gathered(&in, &found[i].member, &found[i].score));
    if (n > 0) qsort(found, n, sizeof *found, by_score);
    reply_array(call->reply, j->scores && !pairs ? 2 * n : n);
    for (uint64_t i = 0; i < n; i++) {
        if (pairs) reply_array(call->reply, 2);
        reply_bulk(call->reply, found[i].member);
        if (j->scores) reply_double(call->reply, found[i].score);
    }
    mem_free(call->reply->out->mem, found, n * sizeof *found);
}

/* ---- Combining the inputs ---- */

static void join_close(struct join *j)
{
    while (j->opened > 0)
        elements_close(&j->at[--j->opened].e);
    mem_free(j->call->reply->out->mem, j->at, j->n * sizeof *j->at);
}

static bool join_open(struct join *j, uint32_t first, uint32_t n)
{
    const struct command_call *call = j->call;

    j->at = mem_alloc(call->reply->out->mem, n * sizeof *j->at);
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

/* Adds a member of input number `of` to the union in `out`, aggregating its score if the
 * member is already there. Returns whether the member is new. */
static bool unite(struct join *j, uint32_t of, struct bytes member, double score,
                  struct buf *out)
{
    double v = weighted(&j->at[of], score), before;
    bool known;
    const size_t at = elements_unite(j->call, &j->united, out, member, &known);

    if (known) {
        memcpy(&before, out->at + at, sizeof before);
        v = aggregate(j, before, v);
    } else {
        (void)buf_extend(out, sizeof v);
    }
    memcpy(out->at + at, &v, sizeof v);
    return !known;
}

/* Handles one member of the input set with index `of`. Adds the member to `out` if the
 * member belongs to the union, intersection or difference being computed. Returns whether
 * the result gained a new member. */
static bool joins(struct join *j, uint32_t of, struct bytes member, double score,
                  struct buf *out)
{
    double v = weighted(&j->at[of], score), other;

    if (j->how == JOIN_UNION) return unite(j, of, member, score, out);
    for (uint32_t i = 0; i < j->n; i++) {
        if (i == of) continue;
        j->looks++;
        if (score_in(&j->at[i], member, &other) != (j->how == JOIN_INTER)) return false;
        if (j->how == JOIN_INTER) v = aggregate(j, v, weighted(&j->at[i], other));
    }
    if (out != NULL) zset_gather(out, member, v);
    return true;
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

static uint64_t join_run(struct join *j, uint64_t most, struct buf *out)
{
    const uint32_t first = j->how == JOIN_INTER ? smallest(j) : 0;
    const uint32_t end = j->how == JOIN_UNION ? j->n : first + 1;
    uint64_t n = 0;

    j->united = hmap_new(j->call->reply->out->mem);
    for (uint32_t i = first; i < end; i++) {
        struct elements *e = &j->at[i].e;
        uint64_t left = elements_count(e);
        struct tree_walk w;
        struct element element;

        tree_seek(&w, &e->c.tree, (struct bytes){NULL, 0});
        for (; left > 0 && n < most && j->looks <= LOOKS_MAX; left--) {
            check(tree_next(&w, &element));
            const struct bytes member = part_member(element.key);
            const double score = e->type == ITEM_SET ? 1 : part_score(element.key);
            const bool is_new = joins(j, i, member, score, out);
            n += is_new;
            j->looks += 1U + (is_new && most == UINT64_MAX && out != NULL);
        }
        tree_walk_end(&w);
    }
    hmap_free(&j->united);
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
                if (!zset_score_read(call->args[++at], &j->at[i].weight))
                    return ERROR_WEIGHT;
        } else if (weighs && bytes_equal_nocase(word, "aggregate") &&
                   at + 1 < call->n_args) {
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
    struct join j = {.call = call, .how = how};
    const uint32_t at = stores ? 2 : 1;
    struct buf all = scratch_new(call);

    if (!keys_open(&j, at)) return;
    const enum error_code o = options_read(&j, at + 1 + j.n, stores);
    const uint64_t most = stores ? ELEMENTS_WRITE_MAX + 1 : UINT64_MAX;
    const uint64_t n = o == ERROR_NONE ? join_run(&j, most, &all) : 0;
    join_close(&j);
    if (o != ERROR_NONE || j.looks > LOOKS_MAX)
        eval_refuse(call, o != ERROR_NONE ? o : ERROR_READS_MANY);
    else if (stores)
        zset_store(call, buf_bytes(&all));
    else
        reply_gathered(&j, n, buf_bytes(&all));
    buf_free(&all);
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
    if (eval_limit(call, 2 + j.n, &limit)) {
        const uint64_t n = join_run(&j, limit, NULL);
        if (j.looks > LOOKS_MAX)
            eval_refuse(call, ERROR_READS_MANY);
        else
            reply_int(call->reply, (int64_t)n);
    }
    join_close(&j);
}
