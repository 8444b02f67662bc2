/* SPDX-License-Identifier: Apache-2.0 */
#include "route/request_queue.h"

#include "base/hash.h"
#include "route/request_wait.h"
#include "route/route.h"

/* ---- which lane ---- */

struct lane *lane_find(const struct asker *c, struct group_id group)
{
    struct lane *lane = c->lanes;

    while (lane != NULL && lane->group.v != group.v)
        lane = lane->sibling;
    return lane;
}

/* That two clients share one now and then costs the second some patience. */
static uint64_t key_of(const struct request *r)
{
    uint8_t who[16];

    store_u32le(who, r->peer.v);
    store_u32le(who + 4, r->group.v);
    store_u64le(who + 8, r->peer_id >> FORWARD_COUNT_BITS);
    return hash64((struct bytes){who, sizeof who}) | 1;
}

static struct lane *lane_new(struct server *s, struct request *r)
{
    struct lane *lane = mem_zero(s->mem, sizeof *lane);

    lane->group = r->group;
    lane->asker = request_asker(r);
    if (lane->asker != NULL) {
        lane->sibling = lane->asker->lanes;
        lane->asker->lanes = lane;
    } else if (r->origin == FROM_PEER) {
        lane->key = key_of(r);
        hmap_put(&s->route->peer_lanes, lane->key, lane);
    }
    return lane;
}

static struct lane *lane_of(struct server *s, struct request *r)
{
    const struct asker *c = request_asker(r);
    struct lane *lane = c != NULL ? lane_find(c, r->group)
                        : r->origin == FROM_PEER
                            ? hmap_find(&s->route->peer_lanes, key_of(r))
                            : NULL;

    return lane != NULL ? lane : lane_new(s, r);
}

static void lane_free(struct server *s, struct lane *lane)
{
    if (lane->asker != NULL) {
        struct lane **at = &lane->asker->lanes;
        while (*at != lane)
            at = &(*at)->sibling;
        *at = lane->sibling;
    }
    if (lane->key != 0) hmap_remove(&s->route->peer_lanes, lane->key);
    mem_free(s->mem, lane, sizeof *lane);
}

/* In a line to itself: the shard has the order of these. */
static bool waits_for_keys(const struct lane *lane)
{
    return lane->line->what == lane->next->serial;
}

void lanes_asker_gone(struct asker *c)
{
    while (c->lanes != NULL) {
        struct lane *lane = c->lanes;
        c->lanes = lane->sibling;
        lane->sibling = NULL;
        lane->asker = NULL;
        if (lane->line != NULL && !waits_for_keys(lane))
            request_finish(c->server, lane->next, NULL, OUTCOME_NOLEADER);
    }
}

/* ---- what waits ---- */

static struct line *line_of(struct server *s, struct route_slot *slot, uint64_t what)
{
    struct line *line = what == 0 ? NULL : hmap_find(&slot->lines, what);

    if (line != NULL || what == 0) return line;
    line = mem_zero(s->mem, sizeof *line);
    line->what = what;
    line->end = &line->first;
    hmap_put(&slot->lines, what, line);
    return line;
}

static void enlist(struct server *s, struct route_slot *slot, struct lane *lane)
{
    struct line *line = lane->line = line_of(s, slot, lane->next->parked);
    struct lane ***end = line != NULL ? &line->end : &slot->lanes_end;

    if (line != NULL) {
        line->told.n++;
        s->route->n_parked += !waits_for_keys(lane);
    }
    lane->later = NULL;
    lane->place = *end;
    **end = lane;
    *end = &lane->later;
}

static void delist(struct server *s, struct route_slot *slot, struct lane *lane)
{
    struct line *line = lane->line;
    struct lane ***end = line != NULL ? &line->end : &slot->lanes_end;

    if (slot->upcoming == lane) slot->upcoming = lane->later;
    if (line != NULL) s->route->n_parked -= !waits_for_keys(lane);
    *lane->place = lane->later;
    if (lane->later != NULL)
        lane->later->place = lane->place;
    else
        *end = lane->place;
    lane->line = NULL;
    if (line == NULL) return;
    if (--line->told.n > 0) return;
    hmap_remove(&slot->lines, line->what);
    mem_free(s->mem, line, sizeof *line);
}

static void set_next(struct server *s, struct lane *lane, struct request *r)
{
    struct slot *slot = server_slot(s, lane->group);
    const bool was_in = lane->next != NULL, was_parked = lane->line != NULL;
    const uint64_t what = was_parked ? lane->line->what : 0;

    if (was_in && r != NULL && r->parked == what) {
        lane->next = r;
        return;
    }
    if (was_in) delist(s, slot->route, lane);
    lane->next = r;
    if (r == NULL) return;
    enlist(s, slot->route, lane);
    if (was_parked && lane->line == NULL) slot_retry(s, slot);
}

static void pass_next(struct server *s, struct lane *lane)
{
    struct request *r = lane->next->after;

    while (r != NULL && r->state != REQUEST_WAITING)
        r = r->after;
    set_next(s, lane, r);
}

/* By serial, which is the order of asking: nearly always the last place. */
static struct lane *join(struct server *s, struct request *r)
{
    if (r->lane != NULL) return r->lane;

    struct lane *lane = r->lane = lane_of(s, r);
    struct request *before = lane->last;
    while (before != NULL && before->serial > r->serial)
        before = before->before;
    r->before = before;
    r->after = before != NULL ? before->after : lane->first;
    *(before != NULL ? &before->after : &lane->first) = r;
    *(r->after != NULL ? &r->after->before : &lane->last) = r;
    return lane;
}

void lane_put_waiting(struct server *s, struct request *r)
{
    if (s->config.mutant == MUTANT_returned_goes_last && r->lane != NULL) {
        lane_leave(s, r);
        r->serial = ++s->route->next_serial;
    }
    struct lane *lane = join(s, r);

    if (lane->next == NULL || r->serial < lane->next->serial) set_next(s, lane, r);
}

void lane_put_out(struct server *s, struct request *r, bool bulky)
{
    struct lane *lane = join(s, r);

    lane->n_out++;
    lane->n_bulky += bulky;
    lane->way = (struct way){r->target, r->term, r->way};
    if (lane->next == r) pass_next(s, lane);
}

void lane_comes_back(struct server *s, struct request *r, bool bulky)
{
    struct lane *lane = r->lane;

    lane->n_out--;
    lane->n_bulky -= bulky;
    if (lane->n_out == 0 && lane->next != NULL)
        slot_retry(s, server_slot(s, lane->group)); /* it may have waited for this one */
}

void lane_leave(struct server *s, struct request *r)
{
    struct slot *slot = r->claimed ? server_slot(s, r->group) : NULL;
    struct lane *lane = r->lane;

    if (slot != NULL && slot->shard != NULL) {
        shard_wants_no_more(slot->shard, r->serial);
        slot_touch(s, slot);
    }
    if (lane == NULL) return;

    if (lane->next == r) pass_next(s, lane);
    *(r->before != NULL ? &r->before->after : &lane->first) = r->after;
    *(r->after != NULL ? &r->after->before : &lane->last) = r->before;
    r->lane = NULL;
    r->before = r->after = NULL;
    if (lane->first == NULL && !lane->tried) lane_free(s, lane);
}

/* ---- rules ---- */

/* L1, L2 */
bool lane_may_go(const struct lane *lane, const struct request *r, struct way way)
{
    if (lane == NULL) return true;
    if (lane->next != NULL && lane->next != r) return false;
    if (lane->n_bulky > 0) return false;
    if (lane->n_out == 0) return true;
    if (lane->asker != NULL &&
        lane->asker->server->config.mutant == MUTANT_beside_any_way)
        return true;
    /* Sent in no term, an earlier one may be refused, and this one taken by who leads just then. */
    return way.term.v != 0 && lane->way.target.v == way.target.v &&
           lane->way.term.v == way.term.v && lane->way.conn.v == way.conn.v;
}

bool lane_has_earlier(const struct lane *lane, const struct request *r)
{
    return lane != NULL && (lane->n_out > 0 || (lane->next != NULL && lane->next != r));
}

bool lane_is_first(const struct request *r)
{
    return r->lane == NULL || r->lane->first == r;
}

bool lane_waits(const struct server *s, const struct request *r)
{
    const struct lane *lane = hmap_find(&s->route->peer_lanes, key_of(r));

    if (lane == NULL || s->config.mutant == MUTANT_passes_at_leader) return false;
    return lane->next != NULL || (lane->n_out > 0 && lane->way.conn.v == WAY_ASKS);
}

void lane_answered(struct request *r)
{
    if (r->serial > r->lane->answered) r->lane->answered = r->serial;
}

bool lane_in_line(const struct request *r)
{
    const struct lane *lane = r->lane;

    return lane != NULL && lane->next == r && lane->line != NULL && !waits_for_keys(lane);
}

/* L3 */
bool lane_has_passed(const struct request *r)
{
    return r->lane->answered > r->serial;
}

/* The first that waits.  False: it waits on, perhaps for something else. */
static bool try_next(struct server *s, struct slot *slot, struct lane *lane)
{
    struct request *r = lane->next;

    r->state = 0;
    r->parked = 0;
    if (request_go(s, slot, r)) return true;
    r->state = REQUEST_WAITING;
    set_next(s, lane, r);
    return false;
}

uint64_t lanes_waiting(const struct slot *slot)
{
    uint64_t n = 0;

    for (const struct lane *lane = slot->route->lanes; lane != NULL; lane = lane->later)
        for (const struct request *r = lane->next; r != NULL; r = r->after)
            n++;
    return n;
}

void lanes_try(struct server *s, struct slot *slot)
{
    struct lane *lane = slot->route->lanes;

    while (lane != NULL) {
        slot->route->upcoming = lane->later;
        lane->tried = true;
        while (lane->next != NULL && try_next(s, slot, lane))
            ;
        lane->tried = false;
        if (lane->first == NULL) lane_free(s, lane);
        lane = slot->route->upcoming;
    }
}

/* ---- lines ---- */

/* The server that has sent it can't hear of what it would be given. */
static bool is_forlorn(struct server *s, const struct request *r)
{
    return r->origin == FROM_PEER && !peer_reachable(s, r->peer);
}

void lanes_freed(struct server *s, struct slot *slot, uint64_t what)
{
    const struct line *line;
    bool again = false;

    while (!again && (line = hmap_find(&slot->route->lines, what)) != NULL) {
        struct lane *lane = line->first;
        if (is_forlorn(s, lane->next)) {
            request_finish(s, lane->next, NULL, OUTCOME_NOLEADER);
            continue;
        }
        lane->tried = true;
        again = !try_next(s, slot, lane) && lane->next->parked == what;
        lane->tried = false;
        if (lane->first == NULL) lane_free(s, lane);
    }
}

void lane_unpark(struct server *s, struct request *r)
{
    r->parked = 0;
    set_next(s, r->lane, r);
}

/* Nothing was given to them, and another leader may not know how long they have waited. */
void lines_end(struct server *s, struct slot *slot)
{
    struct hmap lines = slot->route->lines;
    uint64_t at = 0, what;
    void *value;

    if (lines.count == 0) return;
    slot->route->lines = hmap_new(s->mem);
    while (hmap_next(&lines, &at, &what, &value)) {
        const struct line *line = value;
        for (uint32_t n = line->told.n; n > 0; n--)
            request_finish(s, line->first->next, NULL, OUTCOME_NOLEADER);
    }
    hmap_free(&lines);
}

void lanes_verify(const struct slot *slot)
{
    for (const struct lane *lane = slot->route->lanes; lane != NULL; lane = lane->later) {
        const struct request *waits = NULL;
        uint32_t n_out = 0;
        for (const struct request *r = lane->first; r != NULL; r = r->after) {
            check(r->lane == lane && r->group.v == lane->group.v);
            check(r->after == NULL || r->after->serial > r->serial);
            check(r->timer.place != 0); /* R1 */
            n_out += r->state != REQUEST_WAITING;
            if (waits == NULL && r->state == REQUEST_WAITING) waits = r;
        }
        check(waits != NULL && lane->next == waits);
        check(lane->n_out == n_out);
    }
}
