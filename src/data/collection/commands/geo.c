/* SPDX-License-Identifier: Apache-2.0 */
/* Implements GEOADD, GEOPOS, GEOHASH and GEODIST. A position is stored as the score of a
 * sorted set member (geohash.h). */
#include "data/collection/commands/geo.h"

#include <stdio.h>

#include "base/text.h"
#include "data/number.h"

bool geo_parse_point(const struct command_call *call, uint32_t at, struct geo_point *out)
{
    if (!zset_parse_score(call->args[at], &out->longitude) ||
        !zset_parse_score(call->args[at + 1], &out->latitude))
        return eval_fail(call, ERROR_NOT_FLOAT);
    if (geohash_can_encode(*out)) return true;
    reply_errorf(call->reply, error_by_code(ERROR_GEO_POINT)->text, out->longitude, out->latitude);
    return false;
}

bool geo_parse_unit(const struct command_call *call, uint32_t at, double *metres)
{
    enum { UNITS = 4 };
    static const char *const names[UNITS] = {"m", "km", "ft", "mi"};
    static const double lengths[UNITS] = {1, 1000, 0.3048, 1609.34};
    const uint32_t unit = eval_match_keyword(call->args[at], names, UNITS);

    if (unit >= UNITS) return eval_fail(call, ERROR_GEO_UNIT);
    *metres = lengths[unit];
    return true;
}

bool geo_find_member(struct elements *e, struct bytes member, struct geo_point *out)
{
    double score;

    if (!elements_find_score(e, member, &score)) return false;
    *out = geohash_decode(score);
    return true;
}

/* Replies with a coordinate. As in Redis, it has up to 17 decimal places instead of the
 * shortest form. */
static void reply_degrees(struct reply *reply, double degrees)
{
    char text[NUMBER_TEXT_MAX];
    const size_t len = number_format(text, (long double)degrees);

    if (reply->version > 2)
        buf_putf(reply->out, ",%.*s\r\n", (int)len, text);
    else
        reply_bulk(reply, (struct bytes){(const uint8_t *)text, len});
}

void geo_reply_point(struct reply *reply, struct geo_point p)
{
    reply_array(reply, 2);
    reply_degrees(reply, p.longitude);
    reply_degrees(reply, p.latitude);
}

void geo_reply_distance(struct reply *reply, double distance)
{
    char text[32];

    snprintf(text, sizeof text, "%.4f", distance);
    reply_bulk_str(reply, text);
}

/* Returns the index of the first argument after the options of GEOADD, or 0 on a syntax
 * error. */
static uint32_t first_point_arg_index(const struct command_call *call)
{
    enum { NX, XX, CH, OPTIONS };
    static const char *const names[OPTIONS] = {"nx", "xx", "ch"};
    bool has_option[OPTIONS] = {false};

    for (uint32_t at = 2; at < call->n_args; at++) {
        const uint32_t option = eval_match_keyword(call->args[at], names, OPTIONS);
        if (option >= OPTIONS)
            return (call->n_args - at) % 3 != 0 || (has_option[NX] && has_option[XX]) ? 0 : at;
        has_option[option] = true;
    }
    return 0;
}

/* Implements GEOADD as a ZADD in which each position is replaced by its score. */
void eval_geoadd(const struct command_call *call)
{
    enum { WORK_PER_POINT = 16 };
    const uint32_t first = first_point_arg_index(call);
    struct command_call zadd = *call;
    struct geo_point p;

    if (!eval_require(call, first != 0, ERROR_SYNTAX)) return;
    struct buf scores = eval_scratch_buf(call);
    struct bytes *args = mem_alloc(scores.mem, call->n_args * sizeof *args);
    uint32_t at = first;

    /* Reserve all space now. `args` will point into this buffer, so the buffer must not
     * be reallocated later. */
    buf_reserve(&scores, (size_t)call->n_args / 3 * I64_TEXT_MAX);
    memcpy(args, call->args, first * sizeof *args);
    zadd.args = args;
    zadd.n_args = first;
    for (; at < call->n_args && geo_parse_point(call, at, &p); at += 3) {
        uint8_t *text = buf_extend(&scores, I64_TEXT_MAX);
        args[zadd.n_args++] = (struct bytes){text, format_i64((char *)text, geohash_encode(p))};
        args[zadd.n_args++] = call->args[at + 2];
        coroutine_charge(scores.mem, WORK_PER_POINT);
    }
    if (at == call->n_args) eval_zadd(&zadd);
    mem_free(scores.mem, args, call->n_args * sizeof *args);
    buf_free(&scores);
}

/* Implements GEOPOS and GEOHASH. */
void eval_geopos(const struct command_call *call)
{
    const bool as_text = call->command->id == COMMAND_GEOHASH;
    uint8_t text[GEOHASH_TEXT_LEN];
    struct elements e;
    struct geo_point p;

    if (!zset_open(&e, call)) return;
    reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args; i++) {
        if (!geo_find_member(&e, call->args[i], &p)) {
            (as_text ? reply_null : reply_null_array)(call->reply);
        } else if (as_text) {
            geohash_format(p, text);
            reply_bulk(call->reply, (struct bytes){text, sizeof text});
        } else {
            geo_reply_point(call->reply, p);
        }
    }
    elements_close(&e);
}

void eval_geodist(const struct command_call *call)
{
    struct elements e;
    struct geo_point a, b;
    double unit = 1;

    if (!eval_require(call, call->n_args <= 5, ERROR_SYNTAX)) return;
    if (call->n_args == 5 && !geo_parse_unit(call, 4, &unit)) return;
    if (!zset_open(&e, call)) return;
    if (geo_find_member(&e, call->args[2], &a) && geo_find_member(&e, call->args[3], &b))
        geo_reply_distance(call->reply, geohash_distance(a, b) / unit);
    else
        reply_null(call->reply);
    elements_close(&e);
}
