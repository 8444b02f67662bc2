/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the table of keyspace options, and reads, parses and names the value of one option. */
#include "meta/option.h"

#include "base/text.h"
#include "meta/meta.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "script/merge.h"

static const char *const evict_redis_names[OPTION_KEYWORDS_MAX] = {
    [EVICT_NONE] = "noeviction",
    [EVICT_LRU] = "allkeys-lru",
    [EVICT_LFU] = "allkeys-lfu",
    [EVICT_LRM] = "allkeys-lrm",
    [EVICT_RANDOM] = "allkeys-random",
    [EVICT_VOLATILE_LRU] = "volatile-lru",
    [EVICT_VOLATILE_LFU] = "volatile-lfu",
    [EVICT_VOLATILE_LRM] = "volatile-lrm",
    [EVICT_VOLATILE_RANDOM] = "volatile-random",
    [EVICT_VOLATILE_TTL] = "volatile-ttl",
};

#define IN(mode) (1u << MODE_##mode)
#define ANY_MODE .modes = UINT8_MAX
#define ONLY(mask, text) .modes = (mask), .modes_text = (text)
#define FEATURE(feature, option)                                                                   \
    .feature_level = META_FEATURE_##feature,                                                       \
    .feature_error = "BADPOLICY " option " is not available until all servers run a version "      \
                     "that supports it"
#define MEMORY_FEATURE_ERROR                                                                       \
    "BADPOLICY MAXMEMORY and EVICT are not available until all servers run a version that "        \
    "supports them"
#define OPTION(id, info_field, field, value_kind, accepted_modes, ...)                             \
    {.name = #id,                                                                                  \
     .info_name = info_field,                                                                      \
     .offset = offsetof(struct policy, field),                                                     \
     .size = sizeof(((struct policy *)NULL)->field),                                               \
     .kind = OPTION_IS_##value_kind,                                                               \
     accepted_modes,                                                                               \
     __VA_ARGS__},
const struct policy_option policy_options[OPTION_END] = {
#include "meta/option.def"
};

/* ---- values ---- */

/* The machine is little-endian (bytes.h), so a narrow field is the start of a wide number. */
uint64_t policy_option_get(const struct policy *p, enum policy_option_id id)
{
    uint64_t value = 0;

    memcpy(&value, (const char *)p + policy_options[id].offset, policy_options[id].size);
    return value;
}

void policy_option_set(struct policy *p, enum policy_option_id id, uint64_t value)
{
    memcpy((char *)p + policy_options[id].offset, &value, policy_options[id].size);
}

bool policy_option_is_set(const struct policy *p, enum policy_option_id id)
{
    if (id == OPTION_SURVIVE) return p->n_regions > 0;
    if (id == OPTION_DATABASE) return p->is_numbered_db;
    return policy_option_get(p, id) != policy_options[id].initial;
}

bool policy_option_is_shown(const struct policy *p, enum policy_option_id id)
{
    if (policy_options[id].flags & OPTION_SHOWN_IF_SET) return policy_option_is_set(p, id);
    return (policy_options[id].modes & 1u << p->mode) != 0;
}

/* ---- keywords ---- */

static const char *keyword_of_value(enum policy_option_id id, uint64_t value)
{
    check(value < OPTION_KEYWORDS_MAX && policy_options[id].keywords[value] != NULL);
    return policy_options[id].keywords[value];
}

const char *policy_option_keyword(const struct policy *p, enum policy_option_id id)
{
    if (id == OPTION_SURVIVE) return regions_survive_name(p);
    if (id == OPTION_ACK) return p->ack == ACK_ASYNC ? "async" : p->ack == ACK_ALL ? "all" : NULL;
    if (policy_options[id].kind != OPTION_IS_KEYWORD) return NULL;
    return keyword_of_value(id, policy_option_get(p, id));
}

const char *policy_mode_name(enum policy_mode mode)
{
    return keyword_of_value(OPTION_MODE, mode);
}

const char *policy_conflict_name(enum policy_conflict conflict)
{
    return keyword_of_value(OPTION_CONFLICT, conflict);
}

const char *policy_evict_name(enum evict_policy evict)
{
    return keyword_of_value(OPTION_EVICT, evict);
}

const char *policy_evict_redis_name(enum evict_policy evict)
{
    check(evict < EVICT_END);
    return evict_redis_names[evict];
}

/* Sets `out` to the value whose keyword or alias is `text`. Returns false if there is none. */
static bool find_keyword(const struct policy_option *o, struct bytes text, uint64_t *out)
{
    for (uint32_t i = 0; i < OPTION_KEYWORDS_MAX; i++) {
        const char *alias = o->aliases != NULL ? o->aliases[i] : NULL;

        if ((o->keywords[i] != NULL && bytes_equal_nocase(text, o->keywords[i])) ||
            (alias != NULL && bytes_equal_nocase(text, alias))) {
            *out = i;
            return true;
        }
    }
    return false;
}

/* ---- parsing ---- */

static bool parse_keyword(const struct policy_option *o, struct bytes text, uint64_t *out,
                          struct buf *error_text)
{
    const uint32_t first = o->keywords[0] == NULL;
    uint32_t end = first;

    if (find_keyword(o, text, out)) return true;
    while (end < OPTION_KEYWORDS_MAX && o->keywords[end] != NULL)
        end++;
    buf_putf(error_text, "BADPOLICY %s '%.*s' is not known; use", o->name, meta_printable_len(text),
             (const char *)text.at);
    for (uint32_t i = first; i < end; i++)
        buf_putf(error_text, "%s %s", i == first ? "" : i + 1 == end ? " or" : ",", o->keywords[i]);
    return false;
}

static bool parse_number(const struct policy_option *o, struct bytes text, uint64_t *out,
                         struct buf *error_text)
{
    int64_t v;
    const bool is_parsed = o->kind == OPTION_IS_MILLISECONDS
                               ? parse_count_or_duration(text, 1000000, &v)
                               : parse_i64(text, &v);

    if (is_parsed && v >= o->min && v <= o->max) {
        *out = (uint64_t)v;
        return true;
    }
    buf_putf(error_text, "BADPOLICY %s '%.*s' is not a number %sfrom %lld to %lld", o->name,
             meta_printable_len(text), (const char *)text.at,
             o->kind == OPTION_IS_MILLISECONDS ? "of milliseconds " : "", (long long)o->min,
             (long long)o->max);
    return false;
}

static bool parse_byte_count(const struct policy_option *o, struct bytes text, uint64_t *out,
                             struct buf *error_text)
{
    if (parse_size(text, out)) return true;
    buf_putf(error_text, "BADPOLICY %s '%.*s' is not a size such as 0, 64mb or 2gb", o->name,
             meta_printable_len(text), (const char *)text.at);
    return false;
}

static bool parse_ack(struct policy *p, struct bytes value, struct buf *error_text)
{
    int64_t v;

    if (bytes_equal_nocase(value, "async")) {
        p->ack = ACK_ASYNC;
    } else if (bytes_equal_nocase(value, "all")) {
        p->ack = ACK_ALL;
    } else if (parse_i64(value, &v) && v >= 1 && v < POLICY_REPLICAS_MAX) {
        p->ack = (uint8_t)v;
    } else {
        buf_putf(error_text, "BADPOLICY ACK '%.*s' is not async, all or a number from 1 to %d",
                 meta_printable_len(value), (const char *)value.at, POLICY_REPLICAS_MAX - 1);
        return false;
    }
    return true;
}

static bool parse_script(struct policy *p, struct bytes value, struct buf *error_text)
{
    if (value.len > MERGE_TEXT_MAX) {
        buf_putf(error_text, "BADPOLICY SCRIPT has %zu bytes; at most %d are allowed", value.len,
                 MERGE_TEXT_MAX);
        return false;
    }
    p->script = value;
    return true;
}

bool policy_option_parse(struct policy *p, enum policy_option_id id, struct bytes value,
                         struct buf *error_text)
{
    const struct policy_option *o = &policy_options[id];
    uint64_t n = 0;
    bool ok = false;

    switch (o->kind) {
    case OPTION_IS_KEYWORD: ok = parse_keyword(o, value, &n, error_text); break;
    case OPTION_IS_NUMBER:
    case OPTION_IS_MILLISECONDS: ok = parse_number(o, value, &n, error_text); break;
    case OPTION_IS_SIZE: ok = parse_byte_count(o, value, &n, error_text); break;
    case OPTION_IS_SURVIVE:
        ok = parse_keyword(o, value, &n, error_text);
        /* SURVIVE none is stored as SURVIVE zone. Both assign the same roles to replicas, but
         * `none` accepts any replica counts. */
        if (n == SURVIVE_END) n = SURVIVE_ZONE;
        break;
    case OPTION_IS_ACK: return parse_ack(p, value, error_text);
    case OPTION_IS_REGIONS: return regions_parse(p, value, error_text);
    case OPTION_IS_SCRIPT: return parse_script(p, value, error_text);
    }
    if (!ok) return false;
    policy_option_set(p, id, n);
    if (id == OPTION_DATABASE) p->is_numbered_db = true;
    return true;
}
