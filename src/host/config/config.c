/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, stores and formats the values of settings. See config.h. */
#include "host/config/config.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "host/config/text_file.h"

#define FLAG(id, field, ...) [SETTING_##id] = offsetof(struct config, field),
#define SETTING(id, ...)
static const size_t fields[SETTINGS] = {
#include "context/setting.def"
};
#undef FLAG
#undef SETTING

/* A setting and the place where it was given, as config_where() writes it. */
struct place {
    const struct setting *setting;
    const char *where;
};

bool config_refuse(struct config_error *why, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(why->text, sizeof why->text, format, args);
    va_end(args);
    return false;
}

static uint64_t number_in(const struct config *c, enum setting_id id)
{
    const char *field = (const char *)c + fields[id];

    if (settings[id].kind == SETTING_IS_WORD) return *(const unsigned *)(const void *)field;
    if (settings[id].kind == SETTING_IS_SWITCH) return *(const bool *)field;
    return *(const uint64_t *)(const void *)field;
}

static void put_number(struct config *c, enum setting_id id, uint64_t v)
{
    char *field = (char *)c + fields[id];

    if (settings[id].kind == SETTING_IS_WORD)
        *(unsigned *)(void *)field = (unsigned)v;
    else if (settings[id].kind == SETTING_IS_SWITCH)
        *(bool *)field = v != 0;
    else
        *(uint64_t *)(void *)field = v;
}

void config_default(struct config *c)
{
    const struct server_limits limits = server_limits_default();

    *c = (struct config){
        .data = "./sennit-data",
        .client = {"127.0.0.1", 6379},
        .io_threads = 1,
        .log_level = LOG_INFO,
        .tls_auto_reload_ns = 60 * NS_PER_SEC,
        .client_output_limits = limits.client_output_limits,
    };
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            put_number(c, id, setting_get_limit(&settings[id], &limits));
    c->memory_bytes = c->read_cache_bytes_max = CONFIG_MEMORY_HALF;
}

/* ---- sources ---- */

void config_variable(enum setting_id id, char out[CONFIG_VARIABLE_MAX])
{
    snprintf(out, CONFIG_VARIABLE_MAX, CONFIG_VARIABLE_PREFIX "%s", settings[id].name);
    for (char *at = out; *at != 0; at++) {
        if (*at == '-') *at = '_';
        if (*at >= 'a' && *at <= 'z') *at = (char)(*at - 'a' + 'A');
    }
}

void config_where(const struct config *c, enum setting_id id, char out[CONFIG_WHERE_MAX])
{
    if (c->sources[id].origin == CONFIG_FROM_FILE)
        snprintf(out, CONFIG_WHERE_MAX, "%.200s:%u: %s", c->config_file, c->sources[id].line,
                 settings[id].name);
    else if (c->sources[id].origin == CONFIG_FROM_VARIABLE)
        config_variable(id, out);
    else
        snprintf(out, CONFIG_WHERE_MAX, "--%s", settings[id].name);
}

static bool is_given(const struct config *c, enum setting_id id)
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
        /* Brackets are allowed only around an IPv6 address, so that endpoint_text()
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

void endpoint_text(const struct endpoint *e, char text[CONFIG_ENDPOINT_TEXT])
{
    const char *format = strchr(e->host, ':') != NULL ? "[%s]:%u" : "%s:%u";

    if (e->port == 0)
        snprintf(text, CONFIG_ENDPOINT_TEXT, "%s", e->host);
    else
        snprintf(text, CONFIG_ENDPOINT_TEXT, format, e->host, (unsigned)e->port);
}

bool endpoint_default_http(const struct endpoint *client, struct endpoint *out)
{
    if (client->port > UINT16_MAX - CONFIG_HTTP_OFFSET) return false;
    *out = *client;
    out->port = (uint16_t)(client->port + CONFIG_HTTP_OFFSET);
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

/* ---- values ---- */

static bool set_name(const struct place *p, struct bytes v, char *out, struct config_error *why)
{
    bool good = v.len > 0 && v.len <= CONFIG_NAME_MAX;

    for (size_t i = 0; good && i < v.len; i++)
        good = is_host_byte(v.at[i], false);
    if (!good)
        return config_refuse(why, "%s must be 1 to %d letters, digits, '_', '.' or '-', not '%.*s'",
                             p->where, CONFIG_NAME_MAX, (int)(v.len < 200 ? v.len : 200),
                             (const char *)v.at);
    memcpy(out, v.at, v.len);
    out[v.len] = 0;
    return true;
}

static bool set_path(const struct place *p, struct bytes v, char *out, struct config_error *why)
{
    if (v.len == 0 && p->setting->may_be_empty) {
        out[0] = 0;
        return true;
    }
    if (v.len == 0 || v.len > CONFIG_PATH_MAX || memchr(v.at, 0, v.len) != NULL)
        return config_refuse(why, "%s must be a path of 1 to %d bytes", p->where, CONFIG_PATH_MAX);
    /* Reject a path that starts with a quote. The user probably expected a shell to
     * remove the quotes, but no shell processes an argument list or an environment
     * file. */
    if (v.at[0] == '"' || v.at[0] == '\'')
        return config_refuse(why,
                             "%s begins with a quote; remove the quotes, or write ./%.*s if "
                             "they are part of the name",
                             p->where, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
    memcpy(out, v.at, v.len);
    out[v.len] = 0;
    return true;
}

/* Stores a passphrase, which may be empty. The error does not quote the value. */
static bool set_passphrase(const struct place *p, struct bytes v, char *out,
                           struct config_error *why)
{
    if (v.len > CONFIG_PASSPHRASE_MAX || !plain_is_text(v))
        return config_refuse(why, "%s must be text of at most %d bytes", p->where,
                             CONFIG_PASSPHRASE_MAX);
    memset(out, 0, CONFIG_PASSPHRASE_MAX + 1);
    if (v.len > 0) memcpy(out, v.at, v.len);
    return true;
}

static bool set_endpoint(const struct place *p, struct bytes v, struct endpoint *out,
                         struct config_error *why)
{
    if (endpoint_parse(v, out)) return true;
    return config_refuse(
        why, "%s must be %s, not '%.*s'; examples: 127.0.0.1:6379, [::1]:6379", p->where,
        p->setting->kind == SETTING_IS_ENDPOINT_OR_OFF ? "HOST:PORT or off" : "HOST:PORT",
        (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
}

/* Returns whether the comma-separated `list` contains `address`. */
static bool list_has(const char *list, const char *address)
{
    for (size_t len; *list != 0; list += len + (list[len] == ',')) {
        len = strcspn(list, ",");
        if (len == strlen(address) && memcmp(list, address, len) == 0) return true;
    }
    return false;
}

/* Parses addresses that are separated by commas. Spaces after a comma are dropped. */
static bool set_endpoints(const struct place *p, struct bytes v, char *out,
                          struct config_error *why)
{
    char list[CONFIG_PATH_MAX + 1] = "", text[CONFIG_ENDPOINT_TEXT];
    size_t len = 0, n = 0;

    for (size_t start = 0, end = 0; end <= v.len; end++) {
        struct endpoint e;
        if (end < v.len && v.at[end] != ',') continue;
        const struct bytes one = v.len > 0 ? (struct bytes){v.at + start, end - start} : v;
        if (!set_endpoint(p, one, &e, why)) return false;
        endpoint_text(&e, text);
        if (list_has(list, text)) return config_refuse(why, "%s lists %s twice", p->where, text);
        if (one.len < v.len && endpoint_is_wildcard(&e))
            return config_refuse(why, "%s lists %s, which is not the address of one server",
                                 p->where, text);
        if (++n > SERVER_JOIN_MAX || len + 1 + strlen(text) >= sizeof list)
            return config_refuse(why, "%s can have at most %d addresses and %d bytes", p->where,
                                 SERVER_JOIN_MAX, CONFIG_PATH_MAX);
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s", n > 1 ? "," : "", text);
        while (end + 1 < v.len && v.at[end + 1] == ' ')
            end++;
        start = end + 1;
    }
    memcpy(out, list, len + 1);
    return true;
}

static bool set_output_limits(const struct place *p, struct bytes v, struct output_limits *out,
                              struct config_error *why)
{
    uint8_t spaced[CONFIG_LINE_MAX];

    if (v.len <= sizeof spaced && output_limits_parse(plain_spaces(v, spaced), out) == NULL)
        return true;
    return config_refuse(
        why,
        "%s must be one value with groups of CLASS HARD SOFT SECONDS, such as "
        "'pubsub 64mb 16mb 60', not '%.*s'; the classes are normal, pubsub and replica",
        p->where, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
}

static bool lacks_unit(struct bytes v)
{
    return v.len > 0 && v.at[v.len - 1] >= '0' && v.at[v.len - 1] <= '9' && v.at[0] != '0';
}

/* Returns whether a flag reads a number without a unit as seconds. These are the time
 * flags of version 0.1.0, whose command lines must keep their meaning. */
static bool defaults_to_seconds(const struct setting *at)
{
    return at == &settings[SETTING_REQUEST_TIMEOUT] || at == &settings[SETTING_REPLACE_AFTER] ||
           at == &settings[SETTING_MAX_CLOCK_SKEW];
}

/* Parses a value like setting_parse(), except that the time flags of version 0.1.0 read a
 * number without a unit as seconds.
 *
 * Some builds after 0.1.0 read such a number as milliseconds. To keep their
 * configurations working, two kinds of number still mean milliseconds: one that is out of
 * range as seconds, and one with a leading zero, which those builds accepted without a
 * warning. */
static bool read_number(const struct setting *at, struct bytes v, uint64_t *out)
{
    const bool valid = setting_parse(at, v, out);
    uint64_t ns;

    if (!defaults_to_seconds(at) || (valid && !lacks_unit(v))) return valid;
    if (!parse_duration(v, &ns) || ns < at->min || ns > at->max) return valid;
    *out = ns;
    return true;
}

/* Translates the spellings of yes and no that YAML and environment files use. */
static struct bytes yes_or_no(struct bytes v)
{
    static const char *const words[] = {"false", "true", "off", "on", "0", "1"};

    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++)
        if (bytes_equal_nocase(v, words[i])) return bytes_of_str(i % 2 ? "yes" : "no");
    return v;
}

static bool set_number(struct config *c, const struct place *p, struct bytes v,
                       struct config_error *why)
{
    const struct setting *at = p->setting;
    char wanted[SETTING_DESCRIPTION_MAX];
    uint64_t number;

    if (!read_number(at, at->kind == SETTING_IS_SWITCH ? yes_or_no(v) : v, &number)) {
        setting_describe_valid_values(at, wanted);
        /* The part after the semicolon names the unit that CONFIG SET assumes for a bare
         * number. Some flags assume another unit, so ask for an explicit one instead. */
        return config_refuse(
            why, "%s must be %.*s, not '%.*s'%s", p->where, (int)strcspn(wanted, ";"), wanted,
            (int)(v.len < 200 ? v.len : 200), (const char *)v.at,
            at->kind == SETTING_IS_TIME ? "; write a whole number and a unit: ms, s, m or h" : "");
    }
    put_number(c, (enum setting_id)(at - settings), number);
    c->without_unit[at - settings] = at->kind == SETTING_IS_TIME && lacks_unit(v);
    return true;
}

static bool set_option(struct config *c, const struct place *p, struct bytes v,
                       struct config_error *why)
{
    void *field = (char *)c + fields[p->setting - settings];

    switch (p->setting->kind) {
    case SETTING_IS_FIXED:
    case SETTING_IS_DERIVED: break;
    case SETTING_IS_NAME: return set_name(p, v, field, why);
    case SETTING_IS_PATH: return set_path(p, v, field, why);
    case SETTING_IS_PASSPHRASE: return set_passphrase(p, v, field, why);
    case SETTING_IS_ENDPOINT: return set_endpoint(p, v, field, why);
    case SETTING_IS_ENDPOINTS: return set_endpoints(p, v, field, why);
    case SETTING_IS_ENDPOINT_OR_OFF:
        c->http_off = bytes_equal_nocase(v, "off");
        return c->http_off || set_endpoint(p, v, field, why);
    case SETTING_IS_OUTPUT_LIMITS: return set_output_limits(p, v, field, why);
    case SETTING_IS_SIZE:
    case SETTING_IS_SIZE_OR_PERCENT:
    case SETTING_IS_TIME:
    case SETTING_IS_MICROS:
    case SETTING_IS_COUNT:
    case SETTING_IS_EVENTS:
    case SETTING_IS_WORD:
    case SETTING_IS_WORD_SET:
    case SETTING_IS_SWITCH: return set_number(c, p, v, why);
    }
    check(false);
    return false;
}

bool config_set_value(struct config *c, enum setting_id id, struct config_source source,
                      struct bytes value, struct config_error *why)
{
    char where[CONFIG_WHERE_MAX];

    c->sources[id] = source;
    if (id == SETTING_DATA) c->data_verbatim[0] = 0;
    config_where(c, id, where);
    return set_option(c, &(struct place){&settings[id], where}, value, why);
}

void config_value(const struct config *c, enum setting_id id, char *out, size_t out_bytes)
{
    const struct setting *at = &settings[id];
    const void *field = (const char *)c + fields[id];
    char text[CONFIG_ENDPOINT_TEXT] = "";

    check(at->is_flag);
    if (setting_is_number(at)) {
        setting_format(at, number_in(c, id), text);
    } else if (at->kind == SETTING_IS_NAME || at->kind == SETTING_IS_PATH ||
               at->kind == SETTING_IS_ENDPOINTS) {
        snprintf(out, out_bytes, "%s", (const char *)field);
        return;
    } else if (at->kind == SETTING_IS_PASSPHRASE) {
        if (*(const char *)field != 0) snprintf(text, sizeof text, SETTING_HIDDEN);
    } else if (at->kind == SETTING_IS_OUTPUT_LIMITS) {
        static_assert(sizeof text >= OUTPUT_LIMITS_TEXT_MAX, "the limits must fit");
        output_limits_format(field, text);
    } else if (at->kind == SETTING_IS_ENDPOINT_OR_OFF && c->http_off) {
        snprintf(text, sizeof text, "off");
    } else if (((const struct endpoint *)field)->host[0] != 0) {
        endpoint_text(field, text);
    }
    snprintf(out, out_bytes, "%s", text);
}

void config_value_with_unit(const struct config *c, enum setting_id id, char *out, size_t out_bytes)
{
    const struct setting *at = &settings[id];
    char text[SETTING_TEXT_MAX] = "";

    if (!setting_is_number(at)) {
        config_value(c, id, out, out_bytes);
        return;
    }
    if (at->kind != SETTING_IS_SIZE || number_in(c, id) != CONFIG_MEMORY_HALF)
        setting_format_with_unit(at, number_in(c, id), text);
    snprintf(out, out_bytes, "%s", text);
}

void config_limits(const struct config *c, struct server_limits *out)
{
    out->client_output_limits = c->client_output_limits;
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            setting_set_limit(&settings[id], out, number_in(c, id));
}

/* ---- derived values and checks ---- */

static void derive_peer(struct config *c, struct config_problems *problems)
{
    char where[CONFIG_WHERE_MAX];

    if (is_given(c, SETTING_PEER)) return;
    config_where(c, SETTING_CLIENT, where);
    if (c->client.port + CONFIG_PEER_OFFSET > UINT16_MAX) {
        config_fail(problems,
                    "%s: port %u is too high for the default peer port (client port + "
                    "%d); set --peer HOST:PORT",
                    where, (unsigned)c->client.port, CONFIG_PEER_OFFSET);
        return;
    }
    c->peer = c->client;
    c->peer.port = (uint16_t)(c->client.port + CONFIG_PEER_OFFSET);
}

/* Names the setting that determines the peer address. */
static void peer_where(const struct config *c, char out[CONFIG_WHERE_MAX])
{
    config_where(c, is_given(c, SETTING_PEER) ? SETTING_PEER : SETTING_CLIENT, out);
}

static void check_exposure(const struct config *c, struct config_problems *problems)
{
    char where[CONFIG_WHERE_MAX];

    if (c->insecure) return;
    config_where(c, SETTING_CLIENT, where);
    if (!is_given(c, SETTING_PASSWORD_FILE) && !endpoint_is_loopback(&c->client))
        config_fail(problems,
                    "%s: %s is reachable from other machines, and there is no password; "
                    "set --password-file FILE, or --insecure if the network is trusted",
                    where, c->client.host);
    peer_where(c, where);
    if (!is_given(c, SETTING_CLUSTER_SECRET_FILE) && c->peer.host[0] != 0 &&
        !endpoint_is_loopback(&c->peer))
        config_fail(problems,
                    "%s: the peer port on %s is reachable from other machines, and there "
                    "is no cluster secret; set --cluster-secret-file FILE (the same on "
                    "every server), or --insecure if the network is trusted",
                    where, c->peer.host);
}

static void check_values(const struct config *c, struct config_problems *problems)
{
    const bool same_host = strcmp(c->client.host, c->peer.host) == 0 ||
                           endpoint_is_wildcard(&c->client) || endpoint_is_wildcard(&c->peer);
    char where[CONFIG_WHERE_MAX];

    peer_where(c, where);
    if (same_host && c->client.port == c->peer.port)
        config_fail(problems,
                    "%s: clients and peers cannot share port %u; change --client or --peer", where,
                    (unsigned)c->client.port);
    config_where(c, SETTING_REPLACE_LOST, where);
    if (c->replace_lost && (c->name[0] == 0 || c->join[0] == 0))
        config_fail(problems,
                    "%s requires --name and --join, which identify the member to replace "
                    "and its cluster",
                    where);
    config_where(c, SETTING_MEMORY, where);
    if (c->memory_bytes > 0 && c->memory_bytes < CONFIG_MEMORY_LEAST)
        config_fail(problems, "%s must be at least 64mb, or 0 for unlimited", where);
}

static void warn_about_missing_units(const struct config *c, struct config_problems *problems)
{
    char where[CONFIG_WHERE_MAX], value[SETTING_TEXT_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        if (!c->without_unit[id]) continue;
        config_where(c, id, where);
        config_value_with_unit(c, id, value, sizeof value);
        config_warn(problems,
                    "%s has no unit and is read as %s; add a unit (ms, s, m or h) to the "
                    "value",
                    where, value);
    }
}

/* Returns whether other machines could use this machine's host name to reach it.
 * "localhost" does not qualify, and neither does "(none)", which Linux reports for an
 * unset name. */
static bool machine_has_name(const struct config *c)
{
    struct endpoint named = {.port = 1};
    struct endpoint parsed;
    char text[CONFIG_ENDPOINT_TEXT];

    memcpy(named.host, c->machine, sizeof named.host);
    endpoint_text(&named, text);
    return endpoint_parse(bytes_of_str(text), &parsed) && !endpoint_is_loopback(&named) &&
           !endpoint_is_wildcard(&named);
}

/* Sets the advertised address to the listening address, unless the operator gave one. A
 * wildcard address cannot be connected to, so it is replaced with the machine's host
 * name. That is only a guess, but usually right in a container. */
static void derive_advertised(struct config *c, enum setting_id listen_id, enum setting_id id,
                              struct config_problems *problems)
{
    const struct endpoint *listened = (const void *)((const char *)c + fields[listen_id]);
    struct endpoint *advertised = (void *)((char *)c + fields[id]);
    char where[CONFIG_WHERE_MAX];

    config_where(c, id, where);
    if (endpoint_is_wildcard(advertised))
        config_fail(problems,
                    "%s: others cannot connect to the wildcard address %s; use an address "
                    "or the host name of this machine",
                    where, advertised->host);
    if (is_given(c, id)) return;
    *advertised = *listened;
    if (!endpoint_is_wildcard(listened)) return;
    if (machine_has_name(c)) {
        memcpy(advertised->host, c->machine, sizeof advertised->host);
        return;
    }
    config_where(c, is_given(c, listen_id) ? listen_id : SETTING_CLIENT, where);
    config_fail(problems,
                "%s: others cannot connect to the wildcard address %s, and this machine "
                "has no usable host name; set --%s HOST:PORT",
                where, listened->host, settings[id].name);
}

/* A server with a certificate requires TLS, unless the operator chose another mode. */
static void derive_tls_modes(struct config *c)
{
    if (c->tls_cert_file[0] == 0) return;
    if (!is_given(c, SETTING_TLS_CLIENTS)) c->tls_clients = TLS_REQUIRE;
    if (!is_given(c, SETTING_TLS_PEERS)) c->tls_peers = TLS_REQUIRE;
}

void config_finish(struct config *c, struct config_problems *problems)
{
    derive_tls_modes(c);
    derive_peer(c, problems);
    check_exposure(c, problems);
    check_values(c, problems);
    derive_advertised(c, SETTING_CLIENT, SETTING_ADVERTISE_CLIENT, problems);
    derive_advertised(c, SETTING_PEER, SETTING_ADVERTISE_PEER, problems);
    warn_about_missing_units(c, problems);
}
