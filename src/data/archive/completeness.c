/* SPDX-License-Identifier: Apache-2.0 */
/* Combines, formats and parses statements of completeness. See completeness.h. */
#include "data/archive/completeness.h"

#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"

/* Removes the text up to the next separator, and the separator. Returns that text. */
static struct bytes pop_item(struct bytes *rest, char separator)
{
    struct bytes item = *rest;

    if (!bytes_pop_until(rest, separator, &item)) *rest = BYTES_OF("");
    return item;
}

static void drop_empty_exception(struct completeness *c)
{
    if (!completeness_has_exception(c) || c->except_ms >= c->time_ms)
        *c = (struct completeness){.time_ms = c->time_ms};
}

void completeness_limit(struct completeness *c, int64_t time_ms)
{
    c->time_ms = min_i64(c->time_ms, time_ms);
    drop_empty_exception(c);
}

void completeness_raise(struct completeness *c, int64_t floor_ms)
{
    c->time_ms = max_i64(c->time_ms, floor_ms);
    c->except_ms = max_i64(c->except_ms, floor_ms);
    drop_empty_exception(c);
}

bool completeness_excepts(const struct completeness *c, struct bytes server)
{
    for (struct bytes rest = bytes_of_str(c->servers); rest.len > 0;)
        if (bytes_equal(pop_item(&rest, ','), server)) return true;
    return strcmp(c->servers, COMPLETENESS_ANY_SERVER) == 0;
}

void completeness_except(struct completeness *c, struct bytes server, int64_t time_ms)
{
    const size_t len = strlen(c->servers);

    if (time_ms >= c->time_ms) return;
    c->except_ms = min_i64(completeness_floor_ms(c), time_ms);
    if (completeness_excepts(c, server)) return;
    if (len + 1 + server.len >= sizeof c->servers ||
        bytes_equal(server, BYTES_OF(COMPLETENESS_ANY_SERVER)))
        memcpy(c->servers, COMPLETENESS_ANY_SERVER, sizeof COMPLETENESS_ANY_SERVER);
    else
        snprintf(c->servers + len, sizeof c->servers - len, "%s%.*s", len > 0 ? "," : "",
                 BYTES_ARGS(server));
}

void completeness_merge(struct completeness *c, const struct completeness *other)
{
    completeness_limit(c, other->time_ms);
    for (struct bytes rest = bytes_of_str(other->servers); rest.len > 0;)
        completeness_except(c, pop_item(&rest, ','), other->except_ms);
}

struct bytes completeness_format(const struct completeness *c, char out[COMPLETENESS_TEXT_SIZE])
{
    if (completeness_has_exception(c))
        snprintf(out, COMPLETENESS_TEXT_SIZE, "%lld %lld %s", (long long)c->time_ms,
                 (long long)c->except_ms, c->servers);
    else
        snprintf(out, COMPLETENESS_TEXT_SIZE, "%lld", (long long)c->time_ms);
    return bytes_of_str(out);
}

bool completeness_parse(struct bytes text, struct completeness *out)
{
    struct completeness c = {0};

    if (!parse_i64(pop_item(&text, ' '), &c.time_ms) || c.time_ms < 0) return false;
    if (text.len > 0 && (!parse_i64(pop_item(&text, ' '), &c.except_ms) || c.except_ms < 0 ||
                         c.except_ms >= c.time_ms || text.len == 0 || text.len >= sizeof c.servers))
        return false;
    for (size_t i = 0; i < text.len; i++) {
        if (text.at[i] <= ' ' || text.at[i] > '~' || (i == 0 && text.at[i] == ',')) return false;
        c.servers[i] = (char)text.at[i];
    }
    *out = c;
    return true;
}
