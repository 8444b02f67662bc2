/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the limits, the storage and the replication options of a redis.conf. */
#include <stdckdint.h>
#include <strings.h>
#include <unistd.h>

#include "data/event.h"
#include "migrate/convert/convert_state.h"

enum {
    ACK_MAX = 4,
    /* The highest data size (shard/evict/limit.h) in percent of the memory that Redis needs for the
     * same data. The worst case is a set of 16-bit integers, which take 2 bytes each in Redis. */
    DATA_PERCENT_OF_REDIS = 700,
};

/* Parses a size as Redis does: 1k is 1000 bytes, and 1kb is 1024. */
static bool parse_redis_size(struct bytes text, uint64_t *out)
{
    static const struct {
        const char *name;
        uint64_t bytes;
    } units[] = {{"", 1},        {"b", 1},        {"k", 1000},       {"kb", 1 << 10},
                 {"m", 1000000}, {"mb", 1 << 20}, {"g", 1000000000}, {"gb", 1 << 30}};
    uint64_t v = 0;
    size_t digits = 0;

    for (; digits < text.len && text.at[digits] >= '0' && text.at[digits] <= '9'; digits++)
        if (ckd_mul(&v, v, 10) || ckd_add(&v, v, text.at[digits] - '0')) return false;
    for (size_t i = 0; digits > 0 && i < sizeof units / sizeof *units; i++)
        if (bytes_equal_nocase((struct bytes){text.at + digits, text.len - digits}, units[i].name))
            return !ckd_mul(out, v, units[i].bytes);
    return false;
}

static uint64_t parse_size_arg(struct config_conversion *c, const struct redis_conf_line *line,
                               struct bytes text)
{
    uint64_t bytes = 0;

    if (!parse_redis_size(text, &bytes))
        convert_fail(c, line,
                     "a size must be a whole number with an optional unit, "
                     "such as 512mb");
    return bytes;
}

/* Sets a numeric setting to the permitted value that is closest to `v`. */
static void add_clamped_setting(struct config_conversion *c, const struct redis_conf_line *line,
                                const char *name, uint64_t v)
{
    const struct setting *at = setting_find(bytes_of_str(name));
    const uint64_t closest = v < at->min ? at->min : v > at->max ? at->max : v;
    char text[SETTING_TEXT_MAX];

    setting_format_with_unit(at, closest, text);
    if (closest != v)
        convert_warn(c, line, "the value is outside sennit's range, so `%s` is %s", name, text);
    convert_add_setting(c, line->name, name, text);
}

static void copy_numeric_directive(struct config_conversion *c, const struct redis_conf_line *line,
                                   uint64_t scale)
{
    const char *name = line->directive->setting;
    uint64_t scaled;

    if (ckd_mul(&scaled, convert_get_number(c, line->name, INT64_MAX, 0), scale))
        scaled = UINT64_MAX;
    /* In Redis, 0 turns this limit off. */
    if (scaled == 0 && strcmp(name, "busy-reply-threshold") == 0) scaled = UINT64_MAX;
    add_clamped_setting(c, line, name, scaled);
}

static void copy_directive_to_setting(struct config_conversion *c,
                                      const struct redis_conf_line *line)
{
    const struct redis_directive *d = line->directive;
    const enum setting_kind kind = setting_find(bytes_of_str(d->setting))->kind;
    const char *text = conf_line_arg(line, 0);
    char path[CONFIG_PATH_MAX + 1];

    if (text[0] == 0 || (!c->has_tls && strncmp(d->setting, "tls-", 4) == 0)) return;
    if (d->unit == DIRECTIVE_PATH) {
        convert_path(c, line, text, path);
        convert_add_setting(c, line->name, d->setting, path);
    } else if (d->unit == DIRECTIVE_BYTES && strchr(text, '%') == NULL) {
        add_clamped_setting(c, line, d->setting, parse_size_arg(c, line, line->args[0]));
    } else if (kind == SETTING_IS_TIME) {
        copy_numeric_directive(c, line, d->unit == DIRECTIVE_SECONDS ? NS_PER_SEC : NS_PER_MS);
    } else if (kind == SETTING_IS_COUNT || (kind == SETTING_IS_MICROS && text[0] != '-')) {
        copy_numeric_directive(c, line, kind == SETTING_IS_COUNT ? 1 : 1000);
    } else {
        convert_add_setting(c, line->name, d->setting, text);
    }
}

static void convert_data_dir(struct config_conversion *c)
{
    const struct redis_conf_line *line = convert_find_line(c, "dir");
    char path[CONFIG_PATH_MAX + 1];

    if (line == NULL) return;
    convert_path(c, line, "sennit-data", path);
    convert_mark_translated(c, "dir");
    if (c->directory[0] == 0 || access(c->directory, W_OK) == 0)
        convert_add_setting(c, "dir", "data", path);
    else
        convert_warn(c, line,
                     "not translated, because %s is not a writable directory on "
                     "this machine; set `data`",
                     c->directory);
}

static void convert_log_level(struct config_conversion *c)
{
    static const char *const levels[][2] = {{"debug", "debug"},
                                            {"verbose", "info"},
                                            {"notice", "info"},
                                            {"warning", "warn"},
                                            {"nothing", "error"}};
    const struct redis_conf_line *line = convert_find_line(c, "loglevel");

    if (line == NULL) return;
    for (size_t i = 0; i < sizeof levels / sizeof *levels; i++) {
        if (!bytes_equal_nocase(line->args[0], levels[i][0])) continue;
        convert_add_setting(c, "loglevel", "log-level", levels[i][1]);
        return;
    }
    convert_fail(c, line, "the value must be debug, verbose, notice, warning or nothing");
}

static void convert_keyspace_events(struct config_conversion *c)
{
    const struct redis_conf_line *line = convert_find_line(c, "notify-keyspace-events");
    char supported[sizeof EVENT_LETTERS + 1] = "";

    if (line == NULL || line->args[0].len == 0) return;
    for (const char *at = conf_line_arg(line, 0); *at != 0; at++) {
        if (strchr("A" EVENT_LETTERS, *at) == NULL)
            convert_warn(c, line, "sennit does not publish the events of class %c", *at);
        else if (strchr(supported, *at) == NULL)
            supported[strlen(supported)] = *at;
    }
    convert_add_setting(c, line->name, "notify-keyspace-events", supported);
}

/* Applies one line, whose groups of CLASS HARD SOFT SECONDS may be inside quotes. */
static void read_output_limits(struct config_conversion *c, const struct redis_conf_line *line,
                               struct output_limits *limits)
{
    struct buf text = buf_new(c->mem);
    uint32_t n = 0;

    for (uint32_t i = 0; i < line->n_args; i++) {
        for (const char *at = conf_line_arg(line, i); *(at += strspn(at, " ")) != 0; n++) {
            const struct bytes word = {(const uint8_t *)at, strcspn(at, " ")};
            if (n > 0) buf_put_u8(&text, ' ');
            if (n % 4 == 1 || n % 4 == 2)
                buf_putf(&text, "%llu", (unsigned long long)parse_size_arg(c, line, word));
            else
                buf_put(&text, word.at, word.len);
            at += word.len;
        }
    }
    if (n == 0 || output_limits_parse(buf_bytes(&text), limits) != NULL)
        convert_fail(c, line, "expected groups of CLASS HARD SOFT SECONDS");
    buf_free(&text);
}

static void convert_output_limits(struct config_conversion *c)
{
    static const char name[] = "client-output-buffer-limit";
    struct output_limits limits = server_limits_default().client_output_limits;
    char text[OUTPUT_LIMITS_TEXT_MAX];

    if (convert_next_line(c, NULL, name) == NULL) return;
    for (const struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, name)) != NULL;)
        read_output_limits(c, l, &limits);
    output_limits_format(&limits, text);
    convert_add_setting(c, name, name, text);
}

/* Translates `maxmemory` and `maxmemory-policy`, so that whatever fits into Redis fits here. */
static void convert_maxmemory(struct config_conversion *c)
{
    const struct redis_conf_line *limit = convert_find_line(c, "maxmemory");
    const struct redis_conf_line *policy = convert_find_line(c, "maxmemory-policy");
    const uint64_t bytes = limit != NULL ? parse_size_arg(c, limit, limit->args[0]) : 0;
    const char *name = policy != NULL ? conf_line_arg(policy, 0) : "noeviction";
    const uint64_t memory = bytes < CONFIG_MEMORY_MIN ? CONFIG_MEMORY_MIN : bytes;

    /* Without maxmemory, Redis never evicts. Leave the eviction policy out, because sennit would
     * evict at the default of `memory`. */
    if (bytes == 0) return;
    if (bytes < CONFIG_MEMORY_MIN)
        convert_warn(c, limit, "a server needs at least 64mb, so `memory` is 64mb");
    add_clamped_setting(c, limit, "memory", memory);
    if (strcasecmp(name, "noeviction") == 0) return;
    convert_add_setting(c, "maxmemory-policy", "maxmemory-policy", name);
    buf_putf(&c->settings,
             "# The cache may grow to %d times Redis' maxmemory, partly on disk, because Redis\n"
             "# stores small integers more compactly. Large strings need the same space in both.\n",
             DATA_PERCENT_OF_REDIS / 100);
    add_clamped_setting(c, limit, "maxmemory-data-percent",
                        bytes == memory ? DATA_PERCENT_OF_REDIS
                                        : (bytes * DATA_PERCENT_OF_REDIS + memory - 1) / memory);
}

static bool syncs_every_write(struct config_conversion *c)
{
    const struct redis_conf_line *line = convert_find_line(c, "appendfsync");
    const char *when = line != NULL ? conf_line_arg(line, 0) : "everysec";

    if (strcasecmp(when, "always") != 0 && strcasecmp(when, "everysec") != 0 &&
        strcasecmp(when, "no") != 0)
        convert_fail(c, line, "the value must be always, everysec or no");
    return convert_get_bool(c, "appendonly", false) && strcasecmp(when, "always") == 0;
}

static void append_keyspace_command(struct config_conversion *c)
{
    static const char *const directives[] = {"appendonly", "appendfsync", "min-replicas-to-write",
                                             "min-replicas-max-lag", "active-replica"};
    const char *durability = syncs_every_write(c) ? "fsync" : "memory";
    struct buf *out = &c->keyspace_command;
    int acks = (int)convert_get_number(c, "min-replicas-to-write", INT32_MAX, 0);

    if (convert_get_number(c, "min-replicas-max-lag", INT32_MAX, 10) == 0) acks = 0;
    if (acks > ACK_MAX) acks = ACK_MAX;
    buf_putf(out, "KEYSPACE ALTER default ");
    if (convert_get_bool(c, "active-replica", false)) {
        buf_putf(out, "MODE multi DURABILITY %s\n", durability);
        convert_warn(
            c, convert_find_line(c, "active-replica"),
            "the KEYSPACE command sets MODE multi, where concurrent writes to a "
            "collection or a counter merge; add CONFLICT lww to keep only the later write");
        if (acks > 0)
            convert_warn(
                c, convert_find_line(c, "min-replicas-to-write"),
                "not translated, because a write in MODE multi waits for no other replica");
    } else if (acks == 0) {
        buf_putf(out, "MODE primary READ leader DURABILITY %s ACK async\n", durability);
    } else {
        buf_putf(out, "MODE primary READ leader DURABILITY %s ACK %d REPLICAS %d\n", durability,
                 acks, acks > 2 ? 5 : 3);
        convert_warn(c, convert_find_line(c, "min-replicas-to-write"),
                     "with ACK %d, writes need %d servers; add the servers before you "
                     "run the KEYSPACE command",
                     acks, acks + 1);
    }
    for (size_t i = 0; i < sizeof directives / sizeof *directives; i++)
        convert_mark_translated(c, directives[i]);
}

void convert_settings(struct config_conversion *c)
{
    convert_data_dir(c);
    convert_maxmemory(c);
    append_keyspace_command(c);
    convert_log_level(c);
    convert_keyspace_events(c);
    convert_output_limits(c);
    for (size_t i = 0; redis_directive_at(i) != NULL; i++) {
        const struct redis_directive *d = redis_directive_at(i);
        const struct redis_conf_line *line = d->kind == DIRECTIVE_COPIED
                                                 ? convert_find_line(c, d->names)
                                                 : NULL;
        if (line != NULL) copy_directive_to_setting(c, line);
    }
    buf_putf(&c->settings, "# Redis libraries detect an outage by a closed connection.\n");
    convert_add_setting(c, "", "disconnect-on-outage", "yes");
}
