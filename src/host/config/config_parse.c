/* SPDX-License-Identifier: Apache-2.0 */
/* Reads settings from a config file, the environment and flags. See config_parse.h. */
#include "host/config/config_parse.h"

#include <stdio.h>
#include <string.h>

#include "base/glob/glob.h"
#include "base/hash.h"
#include "host/config/config_hint.h"
#include "host/config/redis_directive.h"
#include "host/config/text_file.h"

/* Expands to the arguments of "%.*s" for a name that the user wrote. */
#define SHORTENED(b) (int)((b).len < 100 ? (b).len : 100), (const char *)(b).at

static const struct setting *find_flag_setting(struct bytes name)
{
    const struct setting *setting = setting_find(name);

    return setting != NULL && setting->is_flag ? setting : NULL;
}

static void apply_setting(struct config *c, const struct setting *setting,
                          struct config_source source, struct bytes value,
                          struct config_problems *problems)
{
    struct config_error why;

    if (!config_set_value(c, (enum setting_id)(setting - settings), source, value, &why))
        config_add_error(problems, "%s", why.text);
}

/* ---- the config file ---- */

bool config_split_line(struct bytes line, struct config_line *out)
{
    const uint8_t *equals = line.len > 0 ? memchr(line.at, '=', line.len) : NULL;

    if (equals == NULL) return false;
    const size_t len = (size_t)(equals - line.at);
    out->name = text_trim((struct bytes){line.at, len});
    out->value = (struct bytes){equals + 1, line.len - len - 1};
    out->setting = find_flag_setting(out->name);
    return true;
}

uint64_t config_line_value_hash(const struct config_line *line)
{
    uint8_t value[CONFIG_LINE_MAX];
    size_t len;

    if (line->value.len > sizeof value || text_parse_value(line->value, value, &len) != NULL)
        return hash64(line->value);
    return hash64((struct bytes){value, len});
}

/* Saves the raw value of the `data` line if version 0.1.0 would have read it as a
 * different path. */
static void save_verbatim_data_path(struct config *c, struct bytes raw)
{
    raw = text_trim(raw);
    if (raw.len > CONFIG_PATH_MAX || bytes_equal(raw, bytes_of_str(c->data))) return;
    memcpy(c->data_verbatim, raw.at, raw.len);
    c->data_verbatim[raw.len] = 0;
}

/* Reports a line that does not set a setting. Such a line often comes from redis.conf,
 * whose syntax is `name value`. The error quotes only the first word, because the rest
 * could be a password. */
static void report_invalid_line(struct bytes line, const char *location,
                                struct config_problems *problems)
{
    struct bytes word = {line.at, 0};

    while (word.len < line.len && strchr(" \t=:", line.at[word.len]) == NULL)
        word.len++;
    const struct bytes rest = text_trim((struct bytes){line.at + word.len, line.len - word.len});
    const char *advice = config_redis_advice(word);
    const struct setting *similar = config_find_similar_setting(word);

    if (find_flag_setting(word) != NULL)
        config_add_error(problems, "%s: a line must be `name = value`; write `%s = ...`", location,
                         find_flag_setting(word)->name);
    else if (advice != NULL)
        config_add_error(problems, "%s: '%.*s' is not a sennit setting: %s", location,
                         SHORTENED(word), advice);
    else if (similar != NULL && rest.len > 0)
        config_add_error(problems, "%s: unknown name '%.*s' (did you mean %s?)", location,
                         SHORTENED(word), similar->name);
    else if (word.len > 0 && rest.len > 0 && rest.at[0] == '=')
        config_add_error(problems,
                         "%s: unknown name '%.*s'; `sennit config sample` lists the settings",
                         location, SHORTENED(word));
    else
        config_add_error(problems, "%s: a line must be `name = value`, or a # comment", location);
}

static void parse_config_line(struct config *c, struct bytes text, unsigned number,
                              struct config_problems *problems)
{
    uint8_t value[CONFIG_LINE_MAX];
    char location[CONFIG_LOCATION_MAX];
    struct config_line line;
    size_t len;

    snprintf(location, sizeof location, "%.200s:%u", c->config_file, number);
    if (text.len > CONFIG_LINE_MAX) {
        config_add_error(problems, "%s: the line is too long: at most %d bytes", location,
                         CONFIG_LINE_MAX);
        return;
    }
    if (!config_split_line(text, &line) || line.setting == NULL) {
        report_invalid_line(text, location, problems);
        return;
    }
    const enum setting_id id = (enum setting_id)(line.setting - settings);
    if (id == SETTING_CONFIG) {
        config_add_error(problems, "%s: a config file cannot include another config file",
                         location);
        return;
    }
    const char *problem = text_parse_value(line.value, value, &len);
    if (problem != NULL) {
        config_add_error(problems, "%s: %s: %s", location, line.setting->name, problem);
        return;
    }
    /* As in Redis, each line of output limits may set a different client class. */
    if (c->sources[id].origin == CONFIG_FROM_FILE && id != SETTING_OUTPUT_LIMITS)
        config_add_warning(problems, "%s: %s is also set on line %u; the later line applies",
                           location, line.setting->name, c->sources[id].line);
    apply_setting(c, line.setting, (struct config_source){CONFIG_FROM_FILE, number},
                  (struct bytes){value, len}, problems);
    c->file_hashes[id] = config_line_value_hash(&line);
    if (id == SETTING_DATA) save_verbatim_data_path(c, line.value);
}

/* Returns whether the text has a Redis directive, and no line that names a setting in
 * sennit's syntax. */
static bool is_redis_config_file(struct bytes text)
{
    struct config_line parsed;
    struct bytes line;
    bool has_directive = false;

    while (text_next_line(&text, &line)) {
        line = text_trim(line);
        if (config_split_line(line, &parsed) && parsed.setting != NULL) return false;
        size_t len = 0;
        while (len < line.len && line.at[len] != ' ' && line.at[len] != '\t')
            len++;
        if (len == line.len) continue;
        const struct bytes rest = text_trim((struct bytes){line.at + len, line.len - len});
        has_directive |= rest.len > 0 && rest.at[0] != '=' &&
                         redis_directive_find((struct bytes){line.at, len}) != NULL;
    }
    return has_directive;
}

void config_parse_text(struct config *c, struct bytes text, struct config_problems *problems)
{
    struct bytes line;

    if (is_redis_config_file(text)) {
        config_add_error(problems,
                         "%.300s is a Redis config file, but a sennit config file has `name = "
                         "value` lines; translate the file with `sennit config convert %.300s`",
                         c->config_file, c->config_file);
        return;
    }
    for (unsigned number = 1; text_next_line(&text, &line); number++) {
        line = text_trim(line);
        if (line.len > 0 && line.at[0] != '#') parse_config_line(c, line, number, problems);
    }
}

/* ---- the environment ---- */

/* Returns whether Kubernetes set the variable for a service whose name starts with
 * "sennit", such as SENNIT_PORT=tcp://10.0.0.1:6379 or SENNIT_PEER_SERVICE_HOST. */
static bool is_kubernetes_service_link(struct bytes name, const char *value)
{
    static const char *const patterns[] = {"*_SERVICE_HOST", "*_SERVICE_PORT", "*_SERVICE_PORT_*",
                                           "*_PORT_[0-9]*"};

    for (size_t i = 0; i < sizeof patterns / sizeof patterns[0]; i++)
        if (glob_match(bytes_of_str(patterns[i]), name)) return true;
    return glob_match(BYTES_OF("*_PORT"), name) && strstr(value, "://") != NULL;
}

/* Returns whether the variable, without its prefix, is one that sennit's tests, scripts
 * or other commands (libclient/credentials.h) read. Servers often share that environment. */
static bool is_tool_variable(struct bytes name)
{
    static const char *const names[] = {
        "FUZZ_SECONDS", "JOBS", "LEVEL_3", "LONG",   "OLD",  "REDIS", "SIM_ABORT", "VERSION",
        "WAIT_SERVER",  "USER", "TLS",     "CACERT", "CERT", "KEY",   "SNI",       "PROFILE"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (bytes_equal(name, bytes_of_str(names[i]))) return true;
    return false;
}

static const struct setting *find_setting_by_variable(struct bytes name)
{
    char variable[CONFIG_VARIABLE_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        config_env_variable_name(id, variable);
        if (settings[id].is_flag && bytes_equal(name, bytes_of_str(variable))) return &settings[id];
    }
    return NULL;
}

/* Warns about an unknown variable. The value is not shown, because it could be a
 * password. */
static void warn_unknown_variable(struct bytes name, struct config_problems *problems)
{
    const size_t prefix = strlen(CONFIG_VARIABLE_PREFIX);
    const struct bytes rest = {name.at + prefix, name.len - prefix};
    const char *advice = config_redis_advice(rest);
    const struct setting *similar = config_find_similar_setting(rest);
    char variable[CONFIG_VARIABLE_MAX];

    if (is_tool_variable(rest)) return;
    if (advice != NULL) {
        config_add_warning(problems, "unknown variable %.*s ignored: %s", SHORTENED(name), advice);
    } else if (similar != NULL) {
        config_env_variable_name((enum setting_id)(similar - settings), variable);
        config_add_warning(problems, "unknown variable %.*s ignored (did you mean %s?)",
                           SHORTENED(name), variable);
    } else {
        config_add_warning(problems, "unknown variable %.*s ignored", SHORTENED(name));
    }
}

/* Removes surrounding whitespace and line endings. An environment file with CR LF leaves
 * a CR in each value, and a value that was read from a file often ends with LF. */
static struct bytes trim_variable_value(const char *value)
{
    struct bytes b = bytes_of_str(value);

    while (b.len > 0 && (b.at[b.len - 1] == '\r' || b.at[b.len - 1] == '\n'))
        b.len--;
    return text_trim(b);
}

void config_parse_environment(struct config *c, const char *const *environment,
                              struct config_problems *problems)
{
    struct bytes link = {NULL, 0};
    unsigned n_links = 0;

    for (; *environment != NULL; environment++) {
        const char *entry = *environment, *equals = strchr(entry, '=');
        if (equals == NULL ||
            strncmp(entry, CONFIG_VARIABLE_PREFIX, strlen(CONFIG_VARIABLE_PREFIX)) != 0)
            continue;
        const struct bytes name = {(const uint8_t *)entry, (size_t)(equals - entry)};
        const struct bytes value = trim_variable_value(equals + 1);
        const struct setting *setting = find_setting_by_variable(name);
        if (value.len == 0) continue;
        if (setting != NULL)
            apply_setting(c, setting, (struct config_source){CONFIG_FROM_VARIABLE, 0}, value,
                          problems);
        else if (!is_kubernetes_service_link(name, equals + 1))
            warn_unknown_variable(name, problems);
        else if (n_links++ == 0)
            link = name;
    }
    if (n_links > 0)
        config_add_warning(problems,
                           "Kubernetes service variables ignored: %u, such as %.*s; set "
                           "`enableServiceLinks: false` in the pod to remove them",
                           n_links, SHORTENED(link));
}

/* ---- flags ---- */

static void report_unknown_flag(struct bytes name, struct config_problems *problems)
{
    const char *advice = config_redis_advice(name);
    const struct setting *similar = config_find_similar_setting(name);

    if (advice != NULL)
        config_add_error(problems, "unknown flag '--%.*s': %s", SHORTENED(name), advice);
    else if (similar != NULL)
        config_add_error(problems, "unknown flag '--%.*s' (did you mean %s?)", SHORTENED(name),
                         similar->name);
    else
        config_add_error(problems, "unknown flag '--%.*s'; `sennit server --help-all` lists them",
                         SHORTENED(name));
}

/* Parses the flag `arg`, which the argument `next` (or NULL) follows. Returns whether
 * `next` was used as the flag's value. */
static bool parse_flag(struct config *c, const char *arg, const char *next,
                       struct config_problems *problems)
{
    const struct config_source source = {CONFIG_FROM_FLAG, 0};

    if (strncmp(arg, "--", 2) != 0) {
        config_add_error(problems,
                         "'%.200s': flags begin with --; use --config FILE for a config "
                         "file, and `sennit server --help` for the list of flags%s",
                         arg,
                         glob_match(BYTES_OF("*.conf"), bytes_of_str(arg))
                             ? "; `sennit config convert FILE` translates a redis.conf"
                             : "");
        return false;
    }
    const char *equals = strchr(arg, '=');
    const struct bytes name = {(const uint8_t *)arg + 2, strcspn(arg + 2, "=")};
    const struct setting *setting = find_flag_setting(name);
    const bool has_word = equals == NULL && next != NULL && next[0] != '-';

    if (setting == NULL) {
        report_unknown_flag(name, problems);
        return has_word;
    }
    if (equals != NULL) {
        apply_setting(c, setting, source, bytes_of_str(equals + 1), problems);
    } else if (setting->kind == SETTING_IS_SWITCH && !has_word) {
        apply_setting(c, setting, source, BYTES_OF("yes"), problems);
    } else if (next == NULL) {
        config_add_error(problems, "--%s needs a value", setting->name);
    } else {
        apply_setting(c, setting, source, bytes_of_str(next), problems);
        return true;
    }
    return false;
}

void config_parse_args(struct config *c, int n, const char *const *args,
                       struct config_problems *problems)
{
    for (int i = 0; i < n; i++)
        if (parse_flag(c, args[i], i + 1 < n ? args[i + 1] : NULL, problems)) i++;
}
