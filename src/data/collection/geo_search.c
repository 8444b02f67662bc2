/* SPDX-License-Identifier: Apache-2.0 */
/* Implements GEOSEARCH, GEORADIUS and their variants. A search examines only the members
 * in a few geohash cells that cover the area (geohash.h). */
#include "data/collection/geo.h"

enum option {
    WITHDIST = 0,
    WITHHASH,
    WITHCOORD,
    ANY,
    ASC,
    DESC,
    COUNT,
    STORE,
    STOREDIST,
    FROMMEMBER,
    FROMLONLAT,
    BYRADIUS,
    BYBOX,
    OPTIONS,
};

static const char *const option_names[OPTIONS] = {
    "withdist", "withhash",  "withcoord",  "any",        "asc",      "desc",  "count",
    "store",    "storedist", "frommember", "fromlonlat", "byradius", "bybox",
};

enum { RADIUS_OPTIONS_AT = 6, MEMBER_OPTIONS_AT = 5 };

struct search {
    const struct command_call *call;
    struct elements e;
    /* The command is a GEORADIUS variant, whose centre and radius are positional
     * arguments. */
    bool is_radius;
    bool said[OPTIONS];
    struct area area;
    double unit; /* Length of the distance unit in metres. */
    int64_t count;
    /* Index of the destination key's argument, or 0 if the result is not stored. */
    uint32_t target;
    uint64_t looked, n;
    struct buf hits, names;
    /* One item per hit, in the order of the result, or NULL if the hits are not sorted. */
    struct sort_item *order;
};

struct hit {
    double distance, score;
    size_t name_at, name_len; /* Position of the member's name in search.names. */
};

/* ---- Arguments (a parser that returns false has replied with an error) ---- */

static uint32_t next_key(uint32_t after, const struct bytes *args, uint32_t n_args,
                         uint32_t options_at)
{
    uint32_t target = 0;

    if (after == 0) return 1;
    for (uint32_t i = options_at; after == 1 && i + 1 < n_args; i++) {
        const uint32_t option = eval_word(args[i], option_names, OPTIONS);
        if (option == STORE || option == STOREDIST) target = ++i;
    }
    return target;
}

uint32_t eval_next_radius(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_key(after, args, n_args, RADIUS_OPTIONS_AT);
}

uint32_t eval_next_radius_member(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_key(after, args, n_args, MEMBER_OPTIONS_AT);
}

static bool member_read(struct search *s, uint32_t at)
{
    return elements_count(&s->e) == 0 || geo_find(&s->e, s->call->args[at], &s->area.centre) ||
           eval_refused(s->call, ERROR_GEO_MEMBER);
}

static bool radius_read(struct search *s, uint32_t at)
{
    double radius;

    if (!zset_score_read(s->call->args[at], &radius))
        return eval_refused(s->call, ERROR_GEO_RADIUS);
    if (radius < 0) return eval_refused(s->call, ERROR_GEO_RADIUS_BELOW);
    if (!geo_unit_read(s->call, at + 1, &s->unit)) return false;
    s->area.width = s->area.height = 2 * radius * s->unit;
    return true;
}

static bool box_read(struct search *s, uint32_t at)
{
    double width, height;

    if (!zset_score_read(s->call->args[at], &width)) return eval_refused(s->call, ERROR_GEO_WIDTH);
    if (!zset_score_read(s->call->args[at + 1], &height))
        return eval_refused(s->call, ERROR_GEO_HEIGHT);
    if (width < 0 || height < 0) return eval_refused(s->call, ERROR_GEO_BOX_BELOW);
    if (!geo_unit_read(s->call, at + 2, &s->unit)) return false;
    s->area = (struct area){s->area.centre, true, width * s->unit, height * s->unit};
    return true;
}

/* Returns the number of values that follow the option, or -1 if the option is not allowed
 * in this call. */
static int option_values(const struct search *s, uint32_t option)
{
    const bool writes = (s->call->command->flags & CF_WRITE) != 0;

    switch (option) {
    case COUNT: return 1;
    case STORE: return writes && s->is_radius ? 1 : -1;
    case STOREDIST: return writes ? s->is_radius : -1;
    case FROMMEMBER: return s->is_radius || s->said[FROMLONLAT] ? -1 : 1;
    case FROMLONLAT: return s->is_radius || s->said[FROMMEMBER] ? -1 : 2;
    case BYRADIUS: return s->is_radius || s->said[BYBOX] ? -1 : 2;
    case BYBOX: return s->is_radius || s->said[BYRADIUS] ? -1 : 3;
    default: return option < OPTIONS ? 0 : -1;
    }
}

static bool option_read(struct search *s, uint32_t option, uint32_t at)
{
    s->said[option] = true;
    switch (option) {
    case ASC: s->said[DESC] = false; return true;
    case COUNT:
        return eval_arg_i64(s->call, at, &s->count) &&
               (s->count > 0 || eval_refused(s->call, ERROR_GEO_COUNT));
    case STORE:
    case STOREDIST:
        s->said[STOREDIST] = option == STOREDIST;
        if (s->is_radius) s->target = at;
        return true;
    case FROMMEMBER: return member_read(s, at);
    case FROMLONLAT: return geo_point_read(s->call, at, &s->area.centre);
    case BYRADIUS: return radius_read(s, at);
    case BYBOX: return box_read(s, at);
    default: return true;
    }
}

static uint32_t details(const struct search *s)
{
    return (uint32_t)(s->said[WITHDIST] + s->said[WITHHASH] + s->said[WITHCOORD]);
}

static bool options_agree(const struct search *s)
{
    const struct command_call *call = s->call;
    const bool from = s->said[FROMMEMBER] || s->said[FROMLONLAT];

    if (s->target != 0 && details(s) > 0) {
        reply_errorf(call->reply, error_row(ERROR_GEO_STORE_WITH)->text,
                     s->is_radius ? "STORE option in GEORADIUS" : "GEOSEARCHSTORE");
        return false;
    }
    if (!s->is_radius && !(from && (s->said[BYRADIUS] || s->said[BYBOX]))) {
        reply_errorf(call->reply, error_row(from ? ERROR_GEO_BY : ERROR_GEO_FROM)->text,
                     (int)call->args[0].len, (const char *)call->args[0].at);
        return false;
    }
    return !s->said[ANY] || s->said[COUNT] || eval_refused(call, ERROR_GEO_ANY);
}

static bool options_read(struct search *s, uint32_t at)
{
    while (at < s->call->n_args) {
        const uint32_t option = eval_word(s->call->args[at++], option_names, OPTIONS);
        const int values = option_values(s, option);

        if (values < 0 || at + (uint32_t)values > s->call->n_args)
            return eval_refused(s->call, ERROR_SYNTAX);
        if (!option_read(s, option, at)) return false;
        at += (uint32_t)values;
    }
    return options_agree(s);
}

static bool arguments_read(struct search *s)
{
    const enum command_id id = s->call->command->id;

    if (!s->is_radius) return options_read(s, 2 + s->target);
    if (id == COMMAND_GEORADIUS || id == COMMAND_GEORADIUS_RO)
        return geo_point_read(s->call, 2, &s->area.centre) && radius_read(s, 4) &&
               options_read(s, RADIUS_OPTIONS_AT);
    if (elements_count(&s->e) > 0 && (!member_read(s, 2) || !radius_read(s, 3))) return false;
    return options_read(s, MEMBER_OPTIONS_AT);
}

/* ---- Searching ---- */

static enum error_code look_at(struct search *s, struct bytes key)
{
    const struct bytes name = part_member(key);
    struct hit hit = {0, part_score(key), s->names.len, name.len};

    s->looked++;
    if (!geohash_is_within(&s->area, geohash_point(hit.score), &hit.distance)) return ERROR_NONE;
    hit.distance /= s->unit;
    buf_put(&s->hits, &hit, sizeof hit);
    buf_put(&s->names, name.at, name.len);
    s->n++;
    /* The hits need as much memory again for sorting and for the result. */
    const uint64_t bytes = s->names.len + s->hits.len;
    return bytes <= REPLY_BYTES_FREE || mem_room(s->hits.mem, bytes) ? ERROR_NONE
                                                                     : ERROR_REPLY_MEMORY;
}

static enum error_code look_through(struct search *s, struct score_range range)
{
    const uint64_t enough = s->said[ANY] ? (uint64_t)s->count : UINT64_MAX;
    uint8_t from[1 + SCORE_BYTES] = {PART_SCORES};
    enum error_code o = ERROR_NONE;
    struct tree_walk w;
    struct element element;

    score_store(from + 1, range.from);
    tree_seek(&w, &s->e.c.tree, (struct bytes){from, sizeof from});
    while (o == ERROR_NONE && s->n < enough && tree_next(&w, &element) &&
           element.key.at[0] == PART_SCORES && part_score(element.key) < range.to)
        o = look_at(s, element.key);
    tree_walk_end(&w);
    return o;
}

/* Sorts the hits by distance. Hits at the same distance keep their order. */
static void sort_hits(struct search *s)
{
    const struct hit *hits = (const void *)s->hits.at;
    uint8_t head[SCORE_BYTES];

    s->order = mem_alloc(s->hits.mem, s->n * sizeof *s->order);
    for (uint64_t i = 0; i < s->n; i++) {
        score_store(head, s->said[DESC] ? -hits[i].distance : hits[i].distance);
        s->order[i] = (struct sort_item){load_u64be(head), &hits[i]};
    }
    sort_items(s->order, s->n, NULL, s->hits.mem);
}

static bool find(struct search *s)
{
    struct score_range ranges[GEOHASH_RANGES_MAX];
    const uint32_t n = geohash_cover(&s->area, ranges);
    enum error_code o = ERROR_NONE;

    for (uint32_t i = 0; i < n && o == ERROR_NONE; i++)
        o = look_through(s, ranges[i]);
    eval_spend(s->call, s->looked * EVAL_ELEMENT_BYTES);
    if (o != ERROR_NONE) return eval_refused(s->call, o);
    if (s->n > 1 && (s->said[ASC] || s->said[DESC] || (s->said[COUNT] && !s->said[ANY])))
        sort_hits(s);
    if (s->said[COUNT] && s->n > (uint64_t)s->count) s->n = (uint64_t)s->count;
    return true;
}

/* ---- Results ---- */

static struct bytes hit_at(const struct search *s, uint64_t i, struct hit *out)
{
    memcpy(out, s->order != NULL ? s->order[i].at : s->hits.at + i * sizeof *out, sizeof *out);
    if (out->name_len == 0) return BYTES_OF("");
    return (struct bytes){s->names.at + out->name_at, out->name_len};
}

static void answer(const struct search *s)
{
    enum { DETAIL_BYTES = 64 };
    struct reply *reply = s->call->reply;
    const size_t start = reply->out->len;
    struct hit hit;

    reply_array(reply, s->n);
    for (uint64_t i = 0; i < s->n; i++) {
        const struct bytes name = hit_at(s, i, &hit);

        if (!elements_room(&s->e, start, name.len + DETAIL_BYTES * details(s))) return;
        if (details(s) > 0) reply_array(reply, 1 + details(s));
        reply_bulk(reply, name);
        if (s->said[WITHDIST]) geo_reply_distance(reply, hit.distance);
        if (s->said[WITHHASH]) reply_int(reply, (int64_t)hit.score);
        if (s->said[WITHCOORD]) geo_reply_point(reply, geohash_point(hit.score));
    }
}

static void store(const struct search *s)
{
    struct gathered g = gathered_new(s->call);
    struct buf key = scratch_new(s->call);
    struct hit hit;

    for (uint64_t i = 0; i < s->n && g.refusal == ERROR_NONE; i++) {
        const struct bytes name = hit_at(s, i, &hit);
        zset_put_result(&g, &key, name, s->said[STOREDIST] ? hit.distance : hit.score);
    }
    bulk_store_and_reply(&g, s->call->args[s->target], ITEM_ZSET);
    buf_free(&g.all);
    buf_free(&key);
}

void eval_geosearch(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    struct search s = {
        .call = call,
        .is_radius = id != COMMAND_GEOSEARCH && id != COMMAND_GEOSEARCHSTORE,
        .target = id == COMMAND_GEOSEARCHSTORE,
        .hits = scratch_new(call),
        .names = scratch_new(call),
    };

    if (!elements_open(&s.e, call, call->args[1 + s.target], ITEM_ZSET)) return;
    const bool good = arguments_read(&s) && find(&s);
    elements_close(&s.e);
    if (good && s.target != 0)
        store(&s);
    else if (good)
        answer(&s);
    if (s.order != NULL)
        mem_free(s.hits.mem, s.order, s.hits.len / sizeof(struct hit) * sizeof *s.order);
    buf_free(&s.hits);
    buf_free(&s.names);
}
