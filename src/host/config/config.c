/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, stores and formats the values of settings. See config.h. */
#include "host/config/config.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "host/config/text_file.h"
#include "meta/registration/registration.h"

#define FLAG(id, field, ...) [SETTING_##id] = offsetof(struct config, field),
#define SETTING(id, ...)
static const size_t field_offsets[SETTINGS] = {
#include "context/setting.def"
};
#undef FLAG
#undef SETTING

/* A setting and its origin (config file line, variable or flag), formatted by
 * config_location(). */
struct located_setting {
    const struct setting *setting;
    const char *location;
};

bool config_error_set(struct config_error *why, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(why->text, sizeof why->text, format, args);
    va_end(args);
    return false;
}

bool config_has_no_error(const struct config_problems *problems, struct config_error *why)
{
    for (unsigned i = 0; i < problems->n_listed; i++)
        if (problems->listed[i].is_error)
            return config_error_set(why, "%s", problems->listed[i].text);
    return true;
}

static uint64_t get_number_field(const struct config *c, enum setting_id id)
{
    const char *field = (const char *)c + field_offsets[id];

    if (settings[id].kind == SETTING_IS_WORD) return *(const unsigned *)(const void *)field;
    if (settings[id].kind == SETTING_IS_SWITCH) return *(const bool *)field;
    return *(const uint64_t *)(const void *)field;
}

static void set_number_field(struct config *c, enum setting_id id, uint64_t v)
{
    char *field = (char *)c + field_offsets[id];

    if (settings[id].kind == SETTING_IS_WORD)
        *(unsigned *)(void *)field = (unsigned)v;
    else if (settings[id].kind == SETTING_IS_SWITCH)
        *(bool *)field = v != 0;
    else
        *(uint64_t *)(void *)field = v;
}

void config_init_defaults(struct config *c)
{
    const struct server_limits limits = server_limits_default();

    *c = (struct config){
        .data = "./sennit-data",
        .client = {"127.0.0.1", 6379},
        .io_threads = 1,
        .log_level = LOG_INFO,
        .tls_auto_reload_ns = 60 * NS_PER_SEC,
        .verify_every_ns = VERIFY_EVERY_DEFAULT_MS * NS_PER_MS,
        .verify_bytes_per_s = VERIFY_RATE_DEFAULT,
        .client_output_limits = limits.client_output_limits,
    };
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            set_number_field(c, id, setting_get_limit(&settings[id], &limits));
    c->memory_bytes = c->read_cache_bytes_max = CONFIG_MEMORY_HALF;
}

/* ---- sources ---- */

void config_env_variable_name(enum setting_id id, char out[CONFIG_VARIABLE_MAX])
{
    snprintf(out, CONFIG_VARIABLE_MAX, CONFIG_VARIABLE_PREFIX "%s", settings[id].name);
    for (char *at = out; *at != 0; at++) {
        if (*at == '-') *at = '_';
        if (*at >= 'a' && *at <= 'z') *at = (char)(*at - 'a' + 'A');
    }
}

struct config_location config_location(const struct config *c, enum setting_id id)
{
    struct config_location out;

    if (c->sources[id].origin == CONFIG_FROM_FILE)
        snprintf(out.at, sizeof out.at, "%.200s:%u: %s", c->config_file, c->sources[id].line,
                 settings[id].name);
    else if (c->sources[id].origin == CONFIG_FROM_VARIABLE)
        config_env_variable_name(id, out.at);
    else
        snprintf(out.at, sizeof out.at, "--%s", settings[id].name);
    return out;
}

static bool is_explicitly_set(const struct config *c, enum setting_id id)
{
    return c->sources[id].origin != CONFIG_FROM_DEFAULT;
}

/* ---- endpoints ---- */

static bool is_host_byte(uint8_t c, bool bracketed)
{
    if (c >= '0' && c <= '9') return true;
    if (bracketed && (c == ':' || c == '%')) return true;
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '.' || c == '-' || c == '_';
}

bool endpoint_parse(struct bytes text, struct endpoint *out)
{
    const bool bracketed = text.len > 0 && text.at[0] == '[';
    size_t colon = text.len;
    int64_t port;

    while (colon > 0 && text.at[colon - 1] != ':')
        colon--;
    if (colon == 0) return false;
    if (!parse_i64((struct bytes){text.at + colon, text.len - colon}, &port)) return false;
    if (port < 1 || port > UINT16_MAX) return false;

    struct bytes host = {text.at, colon - 1};
    if (bracketed) {
        if (host.len < 2 || host.at[host.len - 1] != ']') return false;
        host = (struct bytes){host.at + 1, host.len - 2};
        /* Brackets are allowed only around an IPv6 address, so that endpoint_format()
         * reproduces the input. */
        if (host.len == 0 || memchr(host.at, ':', host.len) == NULL) return false;
    }
    if (host.len == 0 || host.len > CONFIG_HOST_MAX) return false;
    for (size_t i = 0; i < host.len; i++)
        if (!is_host_byte(host.at[i], bracketed)) return false;

    memset(out, 0, sizeof *out);
    memcpy(out->host, host.at, host.len);
    out->port = (uint16_t)port;
    return true;
}

const char *endpoint_format(const struct endpoint *e, char text[CONFIG_ENDPOINT_TEXT_MAX])
{
    const char *format = strchr(e->host, ':') != NULL ? "[%s]:%u" : "%s:%u";

    if (e->port == 0)
        snprintf(text, CONFIG_ENDPOINT_TEXT_MAX, "%s", e->host);
    else
        snprintf(text, CONFIG_ENDPOINT_TEXT_MAX, format, e->host, (unsigned)e->port);
    return text;
}

bool endpoint_default_http(const struct endpoint *client, struct endpoint *out)
{
    if (client->port > UINT16_MAX - CONFIG_HTTP_PORT_OFFSET) return false;
    *out = *client;
    out->port = (uint16_t)(client->port + CONFIG_HTTP_PORT_OFFSET);
    return true;
}

/* A host that starts with "127." must be numeric, because "127.example.org" is an
 * ordinary name. */
bool endpoint_is_loopback(const struct endpoint *e)
{
    if (bytes_equal_nocase(bytes_of_str(e->host), "localhost")) return true;
    if (strcmp(e->host, "::1") == 0) return true;
    return strncmp(e->host, "127.", 4) == 0 && strspn(e->host, "0123456789.") == strlen(e->host);
}

bool endpoint_is_wildcard(const struct endpoint *e)
{
    /* Match any host that consists only of zeros, dots and colons, which covers spellings
     * such as "0" and "0:0::0". No real host has such a name. */
    return e->host[0] != 0 && strspn(e->host, "0.:") == strlen(e->host);
}

bool endpoints_overlap(const struct endpoint *a, const struct endpoint *b)
{
    return a->port == b->port &&
           (strcmp(a->host, b->host) == 0 || endpoint_is_wildcard(a) || endpoint_is_wildcard(b));
}

/* ---- values ---- */

static bool parse_name_setting(const struct located_setting *p, struct bytes v, char *out,
                               struct config_error *why)
{
    bool is_valid = v.len > 0 && v.len <= CONFIG_NAME_MAX;

    for (size_t i = 0; is_valid && i < v.len; i++)
        is_valid = is_host_byte(v.at[i], false);
    if (!is_valid)
        return config_error_set(
            why, "%s must be 1 to %d letters, digits, '_', '.' or '-', not '%.*s'", p->location,
            CONFIG_NAME_MAX, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
    copy_to_str(out, CONFIG_NAME_MAX + 1, v);
    return true;
}

static bool parse_path_setting(const struct located_setting *p, struct bytes v, char *out,
                               struct config_error *why)
{
    if (v.len == 0 || v.len > CONFIG_PATH_MAX || memchr(v.at, 0, v.len) != NULL)
        return config_error_set(why, "%s must be a path of 1 to %d bytes", p->location,
                                CONFIG_PATH_MAX);
    /* Reject a path that starts with a quote. The user probably expected a shell to
     * remove the quotes, but no shell processes an argument list or an environment
     * file. */
    if (v.at[0] == '"' || v.at[0] == '\'')
        return config_error_set(why,
                                "%s begins with a quote; remove the quotes, or write ./%.*s if "
                                "they are part of the name",
                                p->location, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
    copy_to_str(out, CONFIG_PATH_MAX + 1, v);
    return true;
}

/* Stores a passphrase, which may be empty. The error does not quote the value. */
static bool parse_passphrase_setting(const struct located_setting *p, struct bytes v, char *out,
                                     struct config_error *why)
{
    if (v.len > CONFIG_PASSPHRASE_MAX || !text_is_printable(v))
        return config_error_set(why, "%s must be text of at most %d bytes", p->location,
                                CONFIG_PASSPHRASE_MAX);
    memset(out, 0, CONFIG_PASSPHRASE_MAX + 1);
    if (v.len > 0) memcpy(out, v.at, v.len);
    return true;
}

static bool parse_endpoint_setting(const struct located_setting *p, struct bytes v,
                                   struct endpoint *out, struct config_error *why)
{
    if (endpoint_parse(v, out)) return true;
    return config_error_set(
        why, "%s must be %s, not '%.*s'; examples: 127.0.0.1:6379, [::1]:6379", p->location,
        p->setting->kind == SETTING_IS_ENDPOINT_OR_OFF ? "HOST:PORT or off" : "HOST:PORT",
        (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
}

/* Returns whether the comma-separated `list` contains `address`. */
static bool address_list_contains(const char *list, const char *address)
{
    for (size_t len; *list != 0; list += len + (list[len] == ',')) {
        len = strcspn(list, ",");
        if (len == strlen(address) && memcmp(list, address, len) == 0) return true;
    }
    return false;
}

/* Parses addresses that are separated by commas. Spaces after a comma are dropped. */
static bool parse_endpoint_list(const struct located_setting *p, struct bytes v, char *out,
                                struct config_error *why)
{
    char list[CONFIG_PATH_MAX + 1] = "", text[CONFIG_ENDPOINT_TEXT_MAX];
    size_t len = 0, n = 0;

    for (size_t start = 0, end = 0; end <= v.len; end++) {
        struct endpoint e;
        if (end < v.len && v.at[end] != ',') continue;
        const struct bytes item = v.len > 0 ? (struct bytes){v.at + start, end - start} : v;
        if (!parse_endpoint_setting(p, item, &e, why)) return false;
        endpoint_format(&e, text);
        if (address_list_contains(list, text))
            return config_error_set(why, "%s lists %s twice", p->location, text);
        if (item.len < v.len && endpoint_is_wildcard(&e))
            return config_error_set(why, "%s lists %s, which is not the address of one server",
                                    p->location, text);
        if (++n > SERVER_JOIN_MAX || len + 1 + strlen(text) >= sizeof list)
            return config_error_set(why, "%s can have at most %d addresses and %d bytes",
                                    p->location, SERVER_JOIN_MAX, CONFIG_PATH_MAX);
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s", n > 1 ? "," : "", text);
        while (end + 1 < v.len && v.at[end + 1] == ' ')
            end++;
        start = end + 1;
    }
    memcpy(out, list, len + 1);
    return true;
}

static bool parse_output_limits_setting(const struct located_setting *p, struct bytes v,
                                        struct output_limits *out, struct config_error *why)
{
    uint8_t spaced[CONFIG_LINE_MAX];

    if (v.len <= sizeof spaced &&
        output_limits_parse(text_normalize_spaces(v, spaced), out) == NULL)
        return true;
    return config_error_set(
        why,
        "%s must be one value with groups of CLASS HARD SOFT SECONDS, such as "
        "'pubsub 64mb 16mb 60', not '%.*s'; the classes are normal, pubsub and replica",
        p->location, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
}

static bool is_number_without_unit(struct bytes v)
{
    return v.len > 0 && v.at[v.len - 1] >= '0' && v.at[v.len - 1] <= '9' && v.at[0] != '0';
}

/* Returns whether a flag reads a number without a unit as seconds. These are the time
 * flags of version 0.1.0, whose command lines must keep their meaning. */
static bool defaults_to_seconds(const struct setting *setting)
{
    return setting == &settings[SETTING_REQUEST_TIMEOUT] ||
           setting == &settings[SETTING_REPLACE_AFTER] ||
           setting == &settings[SETTING_MAX_CLOCK_SKEW];
}

/* Parses a value like setting_parse(), except that the time flags of version 0.1.0 read a
 * number without a unit as seconds.
 *
 * Some builds after 0.1.0 read such a number as milliseconds. To keep their
 * configurations working, two kinds of number still mean milliseconds: one that is out of
 * range as seconds, and one with a leading zero, which those builds accepted without a
 * warning. */
static bool parse_number_compatibly(const struct setting *setting, struct bytes v, uint64_t *out)
{
    const bool valid = setting_parse(setting, v, out);
    uint64_t ns;

    if (!defaults_to_seconds(setting) || (valid && !is_number_without_unit(v))) return valid;
    if (!parse_duration(v, &ns) || ns < setting->min || ns > setting->max) return valid;
    *out = ns;
    return true;
}

/* Translates the spellings of yes and no that YAML and environment files use. */
static struct bytes normalize_boolean(struct bytes v)
{
    static const char *const words[] = {"false", "true", "off", "on", "0", "1"};

    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++)
        if (bytes_equal_nocase(v, words[i])) return bytes_of_str(i % 2 ? "yes" : "no");
    return v;
}

static bool parse_number_setting(struct config *c, const struct located_setting *p, struct bytes v,
                                 struct config_error *why)
{
    const struct setting *setting = p->setting;
    char valid_values[SETTING_DESCRIPTION_MAX];
    uint64_t number;

    if (!parse_number_compatibly(
            setting, setting->kind == SETTING_IS_SWITCH ? normalize_boolean(v) : v, &number)) {
        setting_describe_valid_values(setting, valid_values);
        /* Cut `valid_values` at the semicolon. The rest names the unit that CONFIG SET assumes for
         * a bare number, but some flags assume another unit. Ask for an explicit unit instead. */
        return config_error_set(
            why, "%s must be %.*s, not '%.*s'%s", p->location, (int)strcspn(valid_values, ";"),
            valid_values, (int)(v.len < 200 ? v.len : 200), (const char *)v.at,
            setting->kind == SETTING_IS_TIME ? "; write a whole number and a unit: ms, s, m or h"
                                             : "");
    }
    set_number_field(c, (enum setting_id)(setting - settings), number);
    c->is_missing_unit[setting - settings] = setting->kind == SETTING_IS_TIME &&
                                             is_number_without_unit(v);
    return true;
}

/* Returns whether the value is a URL with an '@', whose secret the process list would show. */
static bool has_url_credentials(struct bytes v)
{
    for (size_t i = 0; i + 3 < v.len; i++)
        if (memcmp(v.at + i, "://", 3) == 0) return memchr(v.at + i, '@', v.len - i) != NULL;
    return false;
}

static bool parse_setting_value(struct config *c, const struct located_setting *p, struct bytes v,
                                struct config_error *why)
{
    void *field = (char *)c + field_offsets[p->setting - settings];

    if (v.len == 0 && p->setting->may_be_empty) {
        *(char *)field = 0;
        return true;
    }
    if (p->setting->reloads == RELOAD_JOBS && has_url_credentials(v))
        return config_error_set(why, "%s must not contain a user or a password", p->location);
    switch (p->setting->kind) {
    case SETTING_IS_FIXED:
    case SETTING_IS_DERIVED: break;
    case SETTING_IS_NAME: return parse_name_setting(p, v, field, why);
    case SETTING_IS_PATH: return parse_path_setting(p, v, field, why);
    case SETTING_IS_PASSPHRASE: return parse_passphrase_setting(p, v, field, why);
    case SETTING_IS_ENDPOINT: return parse_endpoint_setting(p, v, field, why);
    case SETTING_IS_ENDPOINTS: return parse_endpoint_list(p, v, field, why);
    case SETTING_IS_ENDPOINT_OR_OFF:
        c->http_off = bytes_equal_nocase(v, "off");
        return c->http_off || parse_endpoint_setting(p, v, field, why);
    case SETTING_IS_OUTPUT_LIMITS: return parse_output_limits_setting(p, v, field, why);
    case SETTING_IS_SIZE:
    case SETTING_IS_SIZE_OR_PERCENT:
    case SETTING_IS_TIME:
    case SETTING_IS_MICROS:
    case SETTING_IS_COUNT:
    case SETTING_IS_EVENTS:
    case SETTING_IS_WORD:
    case SETTING_IS_WORD_SET:
    case SETTING_IS_SWITCH: return parse_number_setting(c, p, v, why);
    }
    check(false);
    return false;
}

bool config_set_value(struct config *c, enum setting_id id, struct config_source source,
                      struct bytes value, struct config_error *why)
{
    c->sources[id] = source;
    if (id == SETTING_DATA) c->data_verbatim[0] = 0;
    const struct config_location location = config_location(c, id);
    return parse_setting_value(c, &(struct located_setting){&settings[id], location.at}, value,
                               why);
}

void config_format_value(const struct config *c, enum setting_id id, char *out, size_t out_bytes)
{
    const struct setting *setting = &settings[id];
    const void *field = (const char *)c + field_offsets[id];
    char text[CONFIG_ENDPOINT_TEXT_MAX] = "";

    check(setting->is_flag);
    if (setting_is_number(setting)) {
        setting_format(setting, get_number_field(c, id), text);
    } else if (setting->kind == SETTING_IS_NAME || setting->kind == SETTING_IS_PATH ||
               setting->kind == SETTING_IS_ENDPOINTS) {
        snprintf(out, out_bytes, "%s", (const char *)field);
        return;
    } else if (setting->kind == SETTING_IS_PASSPHRASE) {
        if (*(const char *)field != 0) snprintf(text, sizeof text, SETTING_HIDDEN);
    } else if (setting->kind == SETTING_IS_OUTPUT_LIMITS) {
        static_assert(sizeof text >= OUTPUT_LIMITS_TEXT_MAX, "the limits must fit");
        output_limits_format(field, text);
    } else if (setting->kind == SETTING_IS_ENDPOINT_OR_OFF && c->http_off) {
        snprintf(text, sizeof text, "off");
    } else if (((const struct endpoint *)field)->host[0] != 0) {
        endpoint_format(field, text);
    }
    snprintf(out, out_bytes, "%s", text);
}

void config_format_value_with_unit(const struct config *c, enum setting_id id, char *out,
                                   size_t out_bytes)
{
    const struct setting *setting = &settings[id];
    char text[SETTING_TEXT_MAX] = "";

    if (!setting_is_number(setting)) {
        config_format_value(c, id, out, out_bytes);
        return;
    }
    if (setting->kind != SETTING_IS_SIZE || get_number_field(c, id) != CONFIG_MEMORY_HALF)
        setting_format_with_unit(setting, get_number_field(c, id), text);
    snprintf(out, out_bytes, "%s", text);
}

void config_copy_limits(const struct config *c, struct server_limits *out)
{
    out->client_output_limits = c->client_output_limits;
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            setting_set_limit(&settings[id], out, get_number_field(c, id));
}

/* ---- derived values and checks ---- */

static void derive_peer_address(struct config *c, struct config_problems *problems)
{
    if (is_explicitly_set(c, SETTING_PEER)) return;
    if (c->client.port + CONFIG_PEER_PORT_OFFSET > UINT16_MAX) {
        config_add_error(problems,
                         "%s: port %u is too high for the default peer port (client port + "
                         "%d); set --peer HOST:PORT",
                         config_location(c, SETTING_CLIENT).at, (unsigned)c->client.port,
                         CONFIG_PEER_PORT_OFFSET);
        return;
    }
    c->peer = c->client;
    c->peer.port = (uint16_t)(c->client.port + CONFIG_PEER_PORT_OFFSET);
}

/* Returns the setting that determines the peer address. */
static enum setting_id peer_setting(const struct config *c)
{
    return is_explicitly_set(c, SETTING_PEER) ? SETTING_PEER : SETTING_CLIENT;
}

static void check_network_exposure(const struct config *c, struct config_problems *problems)
{
    if (c->insecure) return;
    if (!is_explicitly_set(c, SETTING_PASSWORD_FILE) &&
        !is_explicitly_set(c, SETTING_INITIAL_USERS_FILE) && !endpoint_is_loopback(&c->client))
        config_add_error(problems,
                         "%s: %s is reachable from other machines, and there is no password; "
                         "set --password-file FILE, or --insecure if the network is trusted",
                         config_location(c, SETTING_CLIENT).at, c->client.host);
    if (!is_explicitly_set(c, SETTING_CLUSTER_SECRET_FILE) && c->peer.host[0] != 0 &&
        !endpoint_is_loopback(&c->peer))
        config_add_error(problems,
                         "%s: the peer port on %s is reachable from other machines, and there "
                         "is no cluster secret; set --cluster-secret-file FILE (the same on "
                         "every server), or --insecure if the network is trusted",
                         config_location(c, peer_setting(c)).at, c->peer.host);
}

static void check_setting_conflicts(const struct config *c, struct config_problems *problems)
{
    if (endpoints_overlap(&c->client, &c->peer))
        config_add_error(problems,
                         "%s: clients and peers cannot share port %u; change --client or --peer",
                         config_location(c, peer_setting(c)).at, (unsigned)c->client.port);
    if (c->replace_lost && (c->name[0] == 0 || c->join[0] == 0))
        config_add_error(problems,
                         "%s requires --name and --join, which identify the member to replace "
                         "and its cluster",
                         config_location(c, SETTING_REPLACE_LOST).at);
    if (c->memory_bytes > 0 && c->memory_bytes < CONFIG_MEMORY_MIN)
        config_add_error(problems, "%s must be at least 64mb, or 0 for unlimited",
                         config_location(c, SETTING_MEMORY).at);
}

static void warn_about_missing_units(const struct config *c, struct config_problems *problems)
{
    char value[SETTING_TEXT_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!c->is_missing_unit[id]) continue;
        config_format_value_with_unit(c, id, value, sizeof value);
        config_add_warning(problems,
                           "%s has no unit and is read as %s; add a unit (ms, s, m or h) to the "
                           "value",
                           config_location(c, id).at, value);
    }
}

/* Returns whether other machines could use this machine's host name to reach it.
 * "localhost" does not qualify, and neither does "(none)", which Linux reports for an
 * unset name. */
static bool has_usable_hostname(const struct config *c)
{
    struct endpoint named = {.port = 1};
    struct endpoint parsed;
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    memcpy(named.host, c->machine_name, sizeof named.host);
    return endpoint_parse(bytes_of_str(endpoint_format(&named, text)), &parsed) &&
           !endpoint_is_loopback(&named) && !endpoint_is_wildcard(&named);
}

/* Sets the advertised address to the listening address, unless the operator gave one. A
 * wildcard address cannot be connected to, so it is replaced with the machine's host
 * name. That is only a guess, but usually right in a container. */
static void derive_advertised_address(struct config *c, enum setting_id listen_id,
                                      enum setting_id id, struct config_problems *problems)
{
    const struct endpoint *listened = (const void *)((const char *)c + field_offsets[listen_id]);
    struct endpoint *advertised = (void *)((char *)c + field_offsets[id]);

    if (endpoint_is_wildcard(advertised))
        config_add_error(problems,
                         "%s: others cannot connect to the wildcard address %s; use an address "
                         "or the host name of this machine",
                         config_location(c, id).at, advertised->host);
    if (is_explicitly_set(c, id)) return;
    *advertised = *listened;
    if (!endpoint_is_wildcard(listened)) return;
    if (has_usable_hostname(c)) {
        memcpy(advertised->host, c->machine_name, sizeof advertised->host);
        return;
    }
    const enum setting_id source = is_explicitly_set(c, listen_id) ? listen_id : SETTING_CLIENT;
    config_add_error(problems,
                     "%s: others cannot connect to the wildcard address %s, and this machine "
                     "has no usable host name; set --%s HOST:PORT",
                     config_location(c, source).at, listened->host, settings[id].name);
}

/* A server with a certificate requires TLS, unless the operator chose another mode. */
static void derive_tls_modes(struct config *c)
{
    const bool has_certificate = c->tls_cert_file[0] != 0;

    if (has_certificate && !is_explicitly_set(c, SETTING_TLS_CLIENTS)) c->tls_clients = TLS_REQUIRE;
    if ((has_certificate || c->tls_peer_cert_file[0] != 0) &&
        !is_explicitly_set(c, SETTING_TLS_PEERS))
        c->tls_peers = TLS_REQUIRE;
}

void config_derive_and_validate(struct config *c, struct config_problems *problems)
{
    derive_tls_modes(c);
    derive_peer_address(c, problems);
    check_network_exposure(c, problems);
    check_setting_conflicts(c, problems);
    derive_advertised_address(c, SETTING_CLIENT, SETTING_ADVERTISE_CLIENT, problems);
    derive_advertised_address(c, SETTING_PEER, SETTING_ADVERTISE_PEER, problems);
    config_derive_extra_ports(c, problems);
    warn_about_missing_units(c, problems);
}
