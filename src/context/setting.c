/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the table of settings from setting.def, and parses and formats their values. See
 * setting.h. */
#include "context/setting.h"

#include "context/action.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "context/rdb_host.h"
#include "data/event.h"
#include "meta/meta.h"
#include "meta/policy.h"

/* The log levels. Redis' names for them are accepted too. */
static const struct setting_word log_levels[] = {
    {"debug", LOG_DEBUG},   {"info", LOG_INFO},   {"warn", LOG_WARNING},    {"error", LOG_ERROR},
    {"verbose", LOG_DEBUG}, {"notice", LOG_INFO}, {"warning", LOG_WARNING}, {NULL, 0},
};
static const struct setting_word present_modes[] = {
    {"auto", PRESENT_AUTO},
    {"single", PRESENT_SINGLE},
    {"cluster", PRESENT_CLUSTER},
    {"sentinel", PRESENT_SENTINEL},
    {NULL, 0},
};
static const struct setting_word rdb_formats[] = {
    {"auto", RDB_FORMAT_AUTO},
    {"redis-7.0", RDB_FORMAT_REDIS_7_0},
    {"redis-7.4", RDB_FORMAT_REDIS_7_4},
    {"valkey-9", RDB_FORMAT_VALKEY_9},
    {NULL, 0},
};
static const struct setting_word compress_modes[] = {
    {"auto", COMPRESS_AUTO}, {"yes", COMPRESS_YES}, {"no", COMPRESS_NO}, {NULL, 0}};
static const struct setting_word evict_policies[] = {
    {"noeviction", EVICT_NONE},
    {"allkeys-lru", EVICT_LRU},
    {"allkeys-lfu", EVICT_LFU},
    {"allkeys-lrm", EVICT_LRM},
    {"allkeys-random", EVICT_RANDOM},
    {"volatile-lru", EVICT_VOLATILE_LRU},
    {"volatile-lfu", EVICT_VOLATILE_LFU},
    {"volatile-lrm", EVICT_VOLATILE_LRM},
    {"volatile-random", EVICT_VOLATILE_RANDOM},
    {"volatile-ttl", EVICT_VOLATILE_TTL},
    {NULL, 0},
};
static const struct setting_word tls_modes[] = {
    {"off", TLS_OFF}, {"allow", TLS_ALLOW}, {"require", TLS_REQUIRE}, {NULL, 0}};
static const struct setting_word tls_client_auths[] = {
    {"yes", TLS_AUTH_YES},
    {"optional", TLS_AUTH_OPTIONAL},
    {"no", TLS_AUTH_NO},
    {NULL, 0},
};
static const struct setting_word tls_user_fields[] = {
    {"CN", TLS_USER_CN}, {"URI", TLS_USER_URI}, {"off", TLS_USER_OFF}, {NULL, 0}};
static const struct setting_word tls_protocol_sets[] = {
    {"TLSv1.2", TLS_1_2_ONLY},
    {"TLSv1.3", TLS_1_3_ONLY},
    {"TLSv1.2 TLSv1.3", TLS_1_2_AND_1_3},
    {"TLSv1.3 TLSv1.2", TLS_1_2_AND_1_3},
    {NULL, 0},
};
static const struct setting_word audit_classes[] = {
    {"connection", AUDIT_CONNECTION},
    {"admin", AUDIT_ADMIN},
    {"write", AUDIT_WRITE},
    {"read", AUDIT_READ},
    {NULL, 0},
};
static const struct setting_word switches[] = {{"yes", 1}, {"no", 0}, {NULL, 0}};

#define LIMIT_OF(field, unit)                                                                      \
    .limit_offset = offsetof(struct server_limits, field),                                         \
    .limit_bytes = sizeof(((struct server_limits *)0)->field), .limit_unit = (unit)
#define LIMIT(field) LIMIT_OF(field, 1)
#define LIMIT_MS(field) LIMIT_OF(field, NS_PER_MS)
#define FLAG(id, field, ...) [SETTING_##id] = {.is_flag = true, __VA_ARGS__},
#define SETTING(id, ...) [SETTING_##id] = {__VA_ARGS__},
const struct setting settings[SETTINGS] = {
#include "context/setting.def"
};
#undef FLAG
#undef SETTING

const struct setting *setting_find(struct bytes name)
{
    for (size_t i = 0; i < SETTINGS; i++) {
        const struct setting *setting = &settings[i];
        if (bytes_equal_nocase(name, setting->name)) return setting;
        if (setting->redis_name != NULL && bytes_equal_nocase(name, setting->redis_name))
            return setting;
        if (setting->old_name != NULL && bytes_equal_nocase(name, setting->old_name))
            return setting;
    }
    return NULL;
}

bool setting_is_number(const struct setting *setting)
{
    return setting->kind >= SETTING_IS_SIZE;
}

static const struct setting_word *accepted_words(const struct setting *setting)
{
    return setting->kind == SETTING_IS_SWITCH ? switches : setting->words;
}

static bool parse_word(const struct setting *setting, struct bytes text, uint64_t *out)
{
    for (const struct setting_word *w = accepted_words(setting); w->word != NULL; w++) {
        if (!bytes_equal_nocase(text, w->word)) continue;
        *out = w->value;
        return true;
    }
    return false;
}

static bool parse_word_set(const struct setting *setting, struct bytes text, uint64_t *out)
{
    uint64_t set = 0, bit;

    for (size_t start = 0, end = 0; end <= text.len; end++) {
        if (end < text.len && text.at[end] != ',' && text.at[end] != ' ') continue;
        if (end > start) {
            if (!parse_word(setting, (struct bytes){text.at + start, end - start}, &bit)) break;
            set |= bit;
        }
        start = end + 1;
        if (end < text.len || set == 0) continue;
        *out = set;
        return true;
    }
    if (!bytes_equal_nocase(text, "none")) return false;
    *out = 0;
    return true;
}

/* Parses a time. A number without a unit is in milliseconds, as in CONFIG GET, whereas
 * parse_duration() would assume seconds. */
static bool parse_time_ms(struct bytes text, uint64_t *out)
{
    const uint8_t last = text.len > 0 ? text.at[text.len - 1] : 0;
    uint64_t ms;

    if (last < '0' || last > '9') return parse_duration(text, out);
    if (!parse_size(text, &ms) || ms > UINT64_MAX / NS_PER_MS) return false;
    *out = ms * NS_PER_MS;
    return true;
}

static bool parse_micros(struct bytes text, uint64_t *out)
{
    int64_t us;

    if (!parse_count_or_duration(text, 1000, &us) || us < 0 || (uint64_t)us > UINT64_MAX / 1000)
        return false;
    *out = (uint64_t)us * 1000;
    return true;
}

/* Parses a percentage from "0%" to "100%". */
static bool parse_percent(struct bytes text, uint64_t *out)
{
    uint64_t percent;

    if (text.len == 0 || text.at[text.len - 1] != '%') return false;
    if (!parse_nonnegative_i64((struct bytes){text.at, text.len - 1}, &percent) || percent > 100)
        return false;
    *out = percent == 0 ? 0 : SERVER_PERCENT | percent;
    return true;
}

bool setting_parse(const struct setting *setting, struct bytes text, uint64_t *out)
{
    uint64_t v = 0;

    switch (setting->kind) {
    case SETTING_IS_FIXED:
    case SETTING_IS_DERIVED:
    case SETTING_IS_NAME:
    case SETTING_IS_PATH:
    case SETTING_IS_PASSPHRASE:
    case SETTING_IS_ENDPOINT:
    case SETTING_IS_ENDPOINTS:
    case SETTING_IS_OUTPUT_LIMITS:
    case SETTING_IS_ENDPOINT_OR_OFF: return false;
    case SETTING_IS_EVENTS: return event_flags_parse(text, out);
    case SETTING_IS_WORD_SET: return parse_word_set(setting, text, out);
    case SETTING_IS_WORD:
    case SETTING_IS_SWITCH: return parse_word(setting, text, out);
    case SETTING_IS_SIZE_OR_PERCENT:
        if (parse_percent(text, out)) return true;
        /* fall through */
    case SETTING_IS_SIZE:
        if (!parse_size(text, &v)) return false;
        break;
    case SETTING_IS_TIME:
        if (!parse_time_ms(text, &v)) return false;
        break;
    case SETTING_IS_MICROS:
        if (bytes_equal(text, BYTES_OF("-1"))) {
            *out = UINT64_MAX;
            return true;
        }
        if (!parse_micros(text, &v)) return false;
        break;
    case SETTING_IS_COUNT:
        if (!parse_nonnegative_i64(text, &v)) return false;
        break;
    }
    if (v < setting->min || v > setting->max) return false;
    *out = v;
    return true;
}

static const char *word_for_value(const struct setting *setting, uint64_t v)
{
    const struct setting_word *w = accepted_words(setting);

    while (w->word != NULL && w->value != v)
        w++;
    return w->word != NULL ? w->word : "";
}

static void format_word_set(const struct setting *setting, uint64_t v, char out[SETTING_TEXT_MAX])
{
    size_t len = 0;

    snprintf(out, SETTING_TEXT_MAX, "none");
    for (const struct setting_word *w = setting->words; w->word != NULL; w++) {
        if ((v & w->value) == 0) continue;
        len += (size_t)snprintf(out + len, SETTING_TEXT_MAX - len, "%s%s", len > 0 ? "," : "",
                                w->word);
        check(len < SETTING_TEXT_MAX);
    }
}

void setting_format(const struct setting *setting, uint64_t v, char out[SETTING_TEXT_MAX])
{
    if (setting->kind == SETTING_IS_WORD_SET)
        format_word_set(setting, v, out);
    else if (accepted_words(setting) != NULL)
        snprintf(out, SETTING_TEXT_MAX, "%s", word_for_value(setting, v));
    else if (setting->kind == SETTING_IS_EVENTS)
        event_flags_format(v, out);
    else if (setting->kind == SETTING_IS_SIZE_OR_PERCENT && (v & SERVER_PERCENT) != 0)
        snprintf(out, SETTING_TEXT_MAX, "%u%%", (unsigned)(v & ~SERVER_PERCENT));
    else if (setting->kind == SETTING_IS_MICROS)
        snprintf(out, SETTING_TEXT_MAX, "%lld", v == UINT64_MAX ? -1LL : (long long)(v / 1000));
    else
        snprintf(out, SETTING_TEXT_MAX, "%llu",
                 (unsigned long long)(setting->kind == SETTING_IS_TIME ? v / NS_PER_MS : v));
}

void setting_format_with_unit(const struct setting *setting, uint64_t v, char out[SETTING_TEXT_MAX])
{
    static const struct {
        enum setting_kind kind;
        const char *unit;
        uint64_t scale;
    } units[] = {
        {SETTING_IS_SIZE, "gb", 1 << 30},        {SETTING_IS_SIZE, "mb", 1 << 20},
        {SETTING_IS_SIZE, "kb", 1 << 10},        {SETTING_IS_TIME, "h", 3600 * NS_PER_SEC},
        {SETTING_IS_TIME, "m", 60 * NS_PER_SEC}, {SETTING_IS_TIME, "s", NS_PER_SEC},
        {SETTING_IS_TIME, "ms", NS_PER_MS},
    };
    const bool is_size = setting->kind == SETTING_IS_SIZE_OR_PERCENT && (v & SERVER_PERCENT) == 0;
    const enum setting_kind kind = is_size ? SETTING_IS_SIZE : setting->kind;

    setting_format(setting, v, out);
    for (size_t i = 0; v != 0 && i < sizeof units / sizeof units[0]; i++) {
        if (units[i].kind != kind || v % units[i].scale != 0) continue;
        snprintf(out, SETTING_TEXT_MAX, "%llu%s", (unsigned long long)(v / units[i].scale),
                 units[i].unit);
        return;
    }
}

/* Writes the accepted words as "a, b or c", leaving out synonyms. */
static void format_word_list(const struct setting_word *words, char out[SETTING_DESCRIPTION_MAX])
{
    const char *distinct[16];
    size_t n = 0, len = 0;

    for (const struct setting_word *w = words; w->word != NULL; w++) {
        const struct setting_word *first = words;
        while (first->value != w->value)
            first++;
        if (first != w) continue;
        check(n < sizeof distinct / sizeof distinct[0]);
        distinct[n++] = w->word;
    }
    for (size_t i = 0; i < n && len < SETTING_DESCRIPTION_MAX; i++)
        len += (size_t)snprintf(out + len, SETTING_DESCRIPTION_MAX - len, "%s%s",
                                i == 0      ? ""
                                : i + 1 < n ? ", "
                                            : " or ",
                                distinct[i]);
}

void setting_describe_valid_values(const struct setting *setting, char out[SETTING_DESCRIPTION_MAX])
{
    char min_text[SETTING_TEXT_MAX], max_text[SETTING_TEXT_MAX];

    if (setting->kind == SETTING_IS_WORD_SET) {
        format_word_set(setting, UINT64_MAX, max_text);
        snprintf(out, SETTING_DESCRIPTION_MAX, "none, or some of the words %s", max_text);
        return;
    }
    if (accepted_words(setting) != NULL) {
        format_word_list(accepted_words(setting), out);
        return;
    }
    if (setting->kind == SETTING_IS_EVENTS) {
        snprintf(out, SETTING_DESCRIPTION_MAX,
                 "a combination of the letters A%s, such as KEA or Ex", EVENT_LETTERS);
        return;
    }
    if (setting->kind == SETTING_IS_SIZE_OR_PERCENT) {
        snprintf(out, SETTING_DESCRIPTION_MAX, "a size such as 512mb, or a percentage up to 100%%");
        return;
    }
    setting_format_with_unit(setting, setting->min, min_text);
    setting_format_with_unit(setting, setting->max, max_text);
    snprintf(out, SETTING_DESCRIPTION_MAX,
             setting->kind == SETTING_IS_SIZE ? "a size from %s to %s, such as 512mb or 2gb"
             : setting->kind == SETTING_IS_TIME
                 ? "a time from %s to %s; a number without a unit is in milliseconds"
             : setting->kind == SETTING_IS_MICROS ? "-1 or a number of microseconds from %s to %s"
                                                  : "a number from %s to %s",
             min_text, max_text);
}

/* The machine is little-endian (bytes.h), so a narrow field is the start of a wide number. */
uint64_t setting_get_limit(const struct setting *setting, const struct server_limits *l)
{
    uint64_t v = 0;

    check(setting->limit_bytes == sizeof(uint32_t) || setting->limit_bytes == sizeof v);
    memcpy(&v, (const char *)l + setting->limit_offset, setting->limit_bytes);
    return v * setting->limit_unit;
}

void setting_set_limit(const struct setting *setting, struct server_limits *l, uint64_t v)
{
    const uint64_t stored = v / setting->limit_unit;

    check(setting->limit_bytes == sizeof stored ||
          (setting->limit_bytes == sizeof(uint32_t) && stored <= UINT32_MAX));
    memcpy((char *)l + setting->limit_offset, &stored, setting->limit_bytes);
}
