/* SPDX-License-Identifier: Apache-2.0 */
/* Implements GEOSEARCH, GEORADIUS and their variants. A search examines only the members
 * in a few geohash cells that cover the area (geohash.h). */
#include "data/collection/commands/geo.h"
#include "data/rdb/txdump.h"

enum geo_option {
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

struct geo_search {
    const struct command_call *call;
    struct elements e;
    /* The command is a GEORADIUS variant, whose centre and radius are positional
     * arguments. */
    bool is_radius;
    bool has_option[OPTIONS];
    struct geo_area area;
    double unit; /* Length of the distance unit in metres. */
    int64_t count;
    /* Index of the destination key's argument, or 0 if the result is not stored. */
    uint32_t destination_arg;
    uint64_t n_scanned, n;
    struct buf hits, names;
    /* One item per hit, in the order of the result, or NULL if the hits are not sorted. */
    struct sort_item *order;
};

struct geo_hit {
    double distance, score;
    size_t name_at, name_len; /* Position of the member's name in search.names. */
};

/* ---- Arguments (a parser that returns false has replied with an error) ---- */

static uint32_t next_georadius_key(uint32_t after, const struct bytes *args, uint32_t n_args,
                                   uint32_t options_at)
{
    uint32_t target = 0;

    if (after == 0) return 1;
    for (uint32_t i = options_at; after == 1 && i + 1 < n_args; i++) {
        const uint32_t option = eval_match_keyword(args[i], option_names, OPTIONS);
        if (option == STORE || option == STOREDIST) target = ++i;
    }
    return target;
}

uint32_t next_key_of_georadius(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_georadius_key(after, args, n_args, RADIUS_OPTIONS_AT);
}

uint32_t next_key_of_georadiusbymember(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_georadius_key(after, args, n_args, MEMBER_OPTIONS_AT);
}

static bool parse_centre_member(struct geo_search *s, uint32_t at)
{
    return elements_count(&s->e) == 0 ||
           geo_find_member(&s->e, s->call->args[at], &s->area.centre) ||
           eval_fail(s->call, ERROR_GEO_MEMBER);
}

static bool parse_radius(struct geo_search *s, uint32_t at)
{
    double radius;

    if (!zset_parse_score(s->call->args[at], &radius)) return eval_fail(s->call, ERROR_GEO_RADIUS);
    if (radius < 0) return eval_fail(s->call, ERROR_GEO_RADIUS_BELOW);
    if (!geo_parse_unit(s->call, at + 1, &s->unit)) return false;
    s->area.width = s->area.height = 2 * radius * s->unit;
    return true;
}

static bool parse_box(struct geo_search *s, uint32_t at)
{
    double width, height;

    if (!zset_parse_score(s->call->args[at], &width)) return eval_fail(s->call, ERROR_GEO_WIDTH);
    if (!zset_parse_score(s->call->args[at + 1], &height))
        return eval_fail(s->call, ERROR_GEO_HEIGHT);
    if (width < 0 || height < 0) return eval_fail(s->call, ERROR_GEO_BOX_BELOW);
    if (!geo_parse_unit(s->call, at + 2, &s->unit)) return false;
    s->area = (struct geo_area){s->area.centre, true, width * s->unit, height * s->unit};
    return true;
}

/* Returns the number of values that follow the option, or -1 if the option is not allowed
 * in this call. */
static int count_option_values(const struct geo_search *s, uint32_t option)
{
    const bool writes = (s->call->command->flags & CF_WRITE) != 0;

    switch (option) {
    case COUNT: return 1;
    case STORE: return writes && s->is_radius ? 1 : -1;
    case STOREDIST: return writes ? s->is_radius : -1;
    case FROMMEMBER: return s->is_radius || s->has_option[FROMLONLAT] ? -1 : 1;
    case FROMLONLAT: return s->is_radius || s->has_option[FROMMEMBER] ? -1 : 2;
    case BYRADIUS: return s->is_radius || s->has_option[BYBOX] ? -1 : 2;
    case BYBOX: return s->is_radius || s->has_option[BYRADIUS] ? -1 : 3;
    default: return option < OPTIONS ? 0 : -1;
    }
}

static bool parse_geo_option(struct geo_search *s, uint32_t option, uint32_t at)
{
    s->has_option[option] = true;
    switch (option) {
    case ASC: s->has_option[DESC] = false; return true;
    case COUNT:
        return eval_parse_int_arg(s->call, at, &s->count) &&
               (s->count > 0 || eval_fail(s->call, ERROR_GEO_COUNT));
    case STORE:
    case STOREDIST:
        s->has_option[STOREDIST] = option == STOREDIST;
        if (s->is_radius) s->destination_arg = at;
        return true;
    case FROMMEMBER: return parse_centre_member(s, at);
    case FROMLONLAT: return geo_parse_point(s->call, at, &s->area.centre);
    case BYRADIUS: return parse_radius(s, at);
    case BYBOX: return parse_box(s, at);
    default: return true;
    }
}

static uint32_t count_with_options(const struct geo_search *s)
{
    return (uint32_t)(s->has_option[WITHDIST] + s->has_option[WITHHASH] + s->has_option[WITHCOORD]);
}

static bool check_option_conflicts(const struct geo_search *s)
{
    const struct command_call *call = s->call;
    const bool from = s->has_option[FROMMEMBER] || s->has_option[FROMLONLAT];

    if (s->destination_arg != 0 && count_with_options(s) > 0) {
        reply_errorf(call->reply, error_by_code(ERROR_GEO_STORE_WITH)->text,
                     s->is_radius ? "STORE option in GEORADIUS" : "GEOSEARCHSTORE");
        return false;
    }
    if (!s->is_radius && !(from && (s->has_option[BYRADIUS] || s->has_option[BYBOX]))) {
        reply_errorf(call->reply, error_by_code(from ? ERROR_GEO_BY : ERROR_GEO_FROM)->text,
                     BYTES_ARGS(call->args[0]));
        return false;
    }
    return !s->has_option[ANY] || s->has_option[COUNT] || eval_fail(call, ERROR_GEO_ANY);
}

static bool parse_geo_options(struct geo_search *s, uint32_t at)
{
    while (at < s->call->n_args) {
        const uint32_t option = eval_match_keyword(s->call->args[at++], option_names, OPTIONS);
        const int values = count_option_values(s, option);

        if (values < 0 || at + (uint32_t)values > s->call->n_args)
            return eval_fail(s->call, ERROR_SYNTAX);
        if (!parse_geo_option(s, option, at)) return false;
        at += (uint32_t)values;
    }
    return check_option_conflicts(s);
}

static bool parse_geo_search_args(struct geo_search *s)
{
    const enum command_id id = s->call->command->id;

    if (!s->is_radius) return parse_geo_options(s, 2 + s->destination_arg);
    if (id == COMMAND_GEORADIUS || id == COMMAND_GEORADIUS_RO)
        return geo_parse_point(s->call, 2, &s->area.centre) && parse_radius(s, 4) &&
               parse_geo_options(s, RADIUS_OPTIONS_AT);
    if (elements_count(&s->e) > 0 && (!parse_centre_member(s, 2) || !parse_radius(s, 3)))
        return false;
    return parse_geo_options(s, MEMBER_OPTIONS_AT);
}

/* ---- Searching ---- */

static enum error_code add_hit_if_within(struct geo_search *s, struct bytes key)
{
    const struct bytes name = tree_key_member(key);
    struct geo_hit hit = {0, tree_key_score(key), s->names.len, name.len};

    s->n_scanned++;
    eval_count_element(s->call);
    if (!geohash_is_within(&s->area, geohash_decode(hit.score), &hit.distance)) return ERROR_NONE;
    hit.distance /= s->unit;
    buf_put(&s->hits, &hit, sizeof hit);
    buf_put(&s->names, name.at, name.len);
    s->n++;
    /* The hits need as much memory again for sorting and for the result. */
    const uint64_t bytes = s->names.len + s->hits.len;
    return bytes <= REPLY_UNCHECKED_BYTES || mem_has_space(s->hits.mem, bytes) ? ERROR_NONE
                                                                               : ERROR_REPLY_MEMORY;
}

static enum error_code scan_score_range(struct geo_search *s, struct score_range range)
{
    const uint64_t enough = s->has_option[ANY] ? (uint64_t)s->count : UINT64_MAX;
    uint8_t from[1 + SCORE_BYTES] = {PART_SCORES};
    enum error_code error = ERROR_NONE;
    struct tree_iter w;
    struct tree_element element;

    score_encode(from + 1, range.from);
    tree_seek(&w, &s->e.c.tree, (struct bytes){from, sizeof from});
    while (error == ERROR_NONE && s->n < enough && tree_next(&w, &element) &&
           element.key.at[0] == PART_SCORES && tree_key_score(element.key) < range.to)
        error = add_hit_if_within(s, element.key);
    tree_iter_close(&w);
    return error;
}

/* Sorts the hits by distance. Hits at the same distance keep their order. */
static void sort_hits(struct geo_search *s)
{
    const struct geo_hit *hits = (const void *)s->hits.at;
    uint8_t head[SCORE_BYTES];

    s->order = mem_alloc(s->hits.mem, s->n * sizeof *s->order);
    for (uint64_t i = 0; i < s->n; i++) {
        eval_count_element(s->call);
        score_encode(head, s->has_option[DESC] ? -hits[i].distance : hits[i].distance);
        s->order[i] = (struct sort_item){load_u64be(head), &hits[i]};
    }
    sort_items(s->order, s->n, NULL, s->hits.mem);
}

static bool find_hits(struct geo_search *s)
{
    struct score_range ranges[GEOHASH_RANGES_MAX];
    const uint32_t n = geohash_covering_ranges(&s->area, ranges);
    enum error_code error = ERROR_NONE;

    for (uint32_t i = 0; i < n && error == ERROR_NONE; i++)
        error = scan_score_range(s, ranges[i]);
    eval_charge_script_work(s->call, s->n_scanned * EVAL_ELEMENT_BYTES);
    if (error != ERROR_NONE) return eval_fail(s->call, error);
    if (s->n > 1 && (s->has_option[ASC] || s->has_option[DESC] ||
                     (s->has_option[COUNT] && !s->has_option[ANY])))
        sort_hits(s);
    if (s->has_option[COUNT] && s->n > (uint64_t)s->count) s->n = (uint64_t)s->count;
    return true;
}

/* ---- Results ---- */

static struct bytes hit_at(const struct geo_search *s, uint64_t i, struct geo_hit *out)
{
    memcpy(out, s->order != NULL ? s->order[i].at : s->hits.at + i * sizeof *out, sizeof *out);
    if (out->name_len == 0) return BYTES_OF("");
    return (struct bytes){s->names.at + out->name_at, out->name_len};
}

static void reply_hits(const struct geo_search *s)
{
    enum { DETAIL_BYTES = 64 };
    struct reply *reply = s->call->reply;
    const size_t start = reply->out->len;
    struct geo_hit hit;

    reply_array(reply, s->n);
    for (uint64_t i = 0; i < s->n; i++) {
        const struct bytes name = hit_at(s, i, &hit);

        if (!elements_check_reply_space(&s->e, start,
                                        name.len + DETAIL_BYTES * count_with_options(s)))
            return;
        if (count_with_options(s) > 0) reply_array(reply, 1 + count_with_options(s));
        reply_bulk(reply, name);
        if (s->has_option[WITHDIST]) geo_reply_distance(reply, hit.distance);
        if (s->has_option[WITHHASH]) reply_int(reply, (int64_t)hit.score);
        if (s->has_option[WITHCOORD]) geo_reply_point(reply, geohash_decode(hit.score));
    }
}

static void store_hits(const struct geo_search *s)
{
    struct result_set g = result_set_new(s->call);
    struct buf key = eval_scratch_buf(s->call);
    struct geo_hit hit;

    for (uint64_t i = 0; i < s->n && g.error == ERROR_NONE; i++) {
        const struct bytes name = hit_at(s, i, &hit);
        zset_add_to_result(&g, &key, name, s->has_option[STOREDIST] ? hit.distance : hit.score);
    }
    store_result_and_reply(&g, s->call->args[s->destination_arg], ITEM_ZSET);
    buf_free(&g.encoded);
    buf_free(&key);
}

void eval_geosearch(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    struct geo_search s = {
        .call = call,
        .is_radius = id != COMMAND_GEOSEARCH && id != COMMAND_GEOSEARCHSTORE,
        .destination_arg = id == COMMAND_GEOSEARCHSTORE,
        .hits = eval_scratch_buf(call),
        .names = eval_scratch_buf(call),
    };

    if (!elements_open(&s.e, call, call->args[1 + s.destination_arg], ITEM_ZSET)) return;
    const bool ok = parse_geo_search_args(&s) && find_hits(&s);
    elements_close(&s.e);
    if (ok && s.destination_arg != 0)
        store_hits(&s);
    else if (ok)
        reply_hits(&s);
    if (s.order != NULL)
        mem_free(s.hits.mem, s.order, s.hits.len / sizeof(struct geo_hit) * sizeof *s.order);
    buf_free(&s.hits);
    buf_free(&s.names);
}
