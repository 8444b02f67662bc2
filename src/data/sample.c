/* SPDX-License-Identifier: Apache-2.0 */
/* HRANDFIELD, SRANDMEMBER, ZRANDMEMBER: elements drawn by their ranks, so each is as likely as the others. */
#include "base/check.h"
#include "base/hmap.h"
#include "data/elements.h"

static bool element_at(const struct elements *e, uint64_t rank, struct tree_walk *w,
                       struct element *out)
{
    tree_seek_rank(w, &e->c.tree, rank);
    return tree_next(w, out);
}

static void reply_name(struct elements *e, struct reply *reply,
                       const struct element *element)
{
    (void)e;
    reply_bulk(reply, part_member(element->key));
}

/* Each set of so many is as likely as any other [FLOYD]: of the ranks up to j, j itself is taken if the one that was
 * drawn is there already. */
static uint64_t draw_another(const struct command_call *call, struct hmap *drawn,
                             uint64_t j)
{
    uint64_t rank = prng_below(call->prng, j + 1);

    if (hmap_find(drawn, rank + 1) != NULL) rank = j;
    hmap_put(drawn, rank + 1, drawn);
    return rank;
}

static void reply_drawn(struct elements *e, elements_give *give, uint64_t n, bool again)
{
    const struct command_call *call = e->call;
    const uint64_t count = elements_count(e);
    const size_t start = call->reply->out->len;
    const bool pairs = give != reply_name && call->reply->version > 2;
    struct hmap drawn = hmap_new(call->reply->out->mem);

    reply_array(call->reply, give != reply_name && !pairs ? 2 * n : n);
    for (uint64_t i = 0; i < n; i++) {
        struct tree_walk w;
        struct element element;
        const uint64_t rank = again ? prng_below(call->prng, count)
                                    : draw_another(call, &drawn, count - n + i);

        check(element_at(e, rank, &w, &element));
        const bool room = elements_room(e, start, element.key.len + element.value.len);
        if (room && pairs) reply_array(call->reply, 2);
        if (room) give(e, call->reply, &element);
        tree_walk_end(&w);
        if (!room) break;
    }
    hmap_free(&drawn);
}

void elements_random(struct elements *e, elements_give *give)
{
    const struct command_call *call = e->call;
    const uint64_t count = elements_count(e);
    struct tree_walk w;
    struct element element;
    int64_t n;

    if (give == NULL) give = reply_name;
    if (call->n_args == 2) {
        if (count == 0) {
            reply_null(call->reply);
            return;
        }
        check(element_at(e, prng_below(call->prng, count), &w, &element));
        give(e, call->reply, &element);
        tree_walk_end(&w);
        return;
    }
    if (!eval_arg_i64(call, 2, &n)) return;
    const int64_t most = give != reply_name ? INT64_MAX / 2 : INT64_MAX;
    if (n < -most || n > most) {
        eval_refuse(call, OUTCOME_RANGE);
        return;
    }
    if (n >= 0)
        reply_drawn(e, give, (uint64_t)n < count ? (uint64_t)n : count, false);
    else
        reply_drawn(e, give, count > 0 ? (uint64_t)-n : 0, true);
}
