/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and validates flags and config file lines. See config.h. */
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

/* A setting and the place where it was given, such as "sennit.conf:12" or "--name". */
struct place {
    const struct setting *setting;
    const char *where;
};

PRINTF_LIKE(2, 3)
static bool refuse(struct config_error *why, const char *format, ...)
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

    if (settings[id].kind == SETTING_IS_WORD)
        return *(const unsigned *)(const void *)field;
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
        .memory_bytes = CONFIG_MEMORY_HALF,
        .log_level = LOG_INFO,
        .client_output_limits = limits.client_output_limits,
    };
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            put_number(c, id, setting_limit(&settings[id], &limits));
}

/* ---- endpoints ---- */

static bool is_host_byte(uint8_t c, bool bracketed)
{
    if (c >= '0' && c <= '9') return true;
    if (bracketed && (c == ':' || c == '%')) return true;
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '.' || c == '-' ||
           c == '_';
}

bool endpoint_parse(struct bytes text, struct endpoint *out)
{
    const bool bracketed = text.len > 0 && text.at[0] == '[';
    size_t colon = text.len;
    int64_t port;

    while (colon > 0 && text.at[colon - 1] != ':')
        colon--;
    if (colon == 0) return false;
    if (!parse_i64((struct bytes){text.at + colon, text.len - colon}, &port))
        return false;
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
    return strncmp(e->host, "127.", 4) == 0 &&
           strspn(e->host, "0123456789.") == strlen(e->host);
}

bool endpoint_is_wildcard(const struct endpoint *e)
{
    /* Match any host that consists only of zeros, dots and colons, which covers spellings
     * such as "0" and "0:0::0". No real host has such a name. */
    return e->host[0] != 0 && strspn(e->host, "0.:") == strlen(e->host);
}

/* ---- values ---- */

static bool set_name(const struct place *p, struct bytes v, char *out,
                     struct config_error *why)
{
    bool good = v.len > 0 && v.len <= CONFIG_NAME_MAX;

    for (size_t i = 0; good && i < v.len; i++)
        good = is_host_byte(v.at[i], false);
    if (!good)
        return refuse(why, "%s: %s must be 1 to %d letters, digits, '_', '.' or '-'",
                      p->where, p->setting->name, CONFIG_NAME_MAX);
    memcpy(out, v.at, v.len);
    out[v.len] = 0;
    return true;
}

static bool set_path(const struct place *p, struct bytes v, char *out,
                     struct config_error *why)
{
    if (v.len == 0 || v.len > CONFIG_PATH_MAX || memchr(v.at, 0, v.len) != NULL)
        return refuse(why, "%s: %s must be a path of 1 to %d bytes", p->where,
                      p->setting->name, CONFIG_PATH_MAX);
    /* Reject a path that starts with a quote. The user probably expected a shell to
     * remove the quotes, but no shell processes an argument list or an environment
     * file. */
    if (v.at[0] == '"' || v.at[0] == '\'')
        return refuse(why,
                      "%s: %s begins with a quote; remove the quotes, or write ./%.*s if "
                      "they are part of the name",
                      p->where, p->setting->name, (int)(v.len < 200 ? v.len : 200),
                      (const char *)v.at);
    memcpy(out, v.at, v.len);
    out[v.len] = 0;
    return true;
}

static bool set_endpoint(const struct place *p, struct bytes v, struct endpoint *out,
                         struct config_error *why)
{
    if (endpoint_parse(v, out)) return true;
    return refuse(why,
                  "%s: %s must be HOST:PORT, such as 127.0.0.1:6379 or [::1]:6379 "
                  "(0.0.0.0:6379 for all addresses), not '%.*s'",
                  p->where, p->setting->name, (int)(v.len < 200 ? v.len : 200),
                  (const char *)v.at);
}

static bool set_output_limits(const struct place *p, struct bytes v,
                              struct output_limits *out, struct config_error *why)
{
    if (output_limits_read(v, out) == NULL) return true;
    return refuse(
        why,
        "%s: %s must be one value with groups of CLASS HARD SOFT SECONDS, such as "
        "'pubsub 64mb 16mb 60', not '%.*s'; the classes are normal, pubsub and replica",
        p->where, p->setting->name, (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
}

static bool lacks_unit(struct bytes v)
{
    return v.len > 0 && v.at[v.len - 1] >= '0' && v.at[v.len - 1] <= '9' &&
           v.at[0] != '0';
}

/* Returns whether a flag reads a number without a unit as seconds. These are the time
 * flags of version 0.1.0, whose command lines must keep their meaning. */
static bool defaults_to_seconds(const struct setting *at)
{
    return at == &settings[SETTING_REQUEST_TIMEOUT] ||
           at == &settings[SETTING_REPLACE_AFTER] ||
           at == &settings[SETTING_MAX_CLOCK_SKEW];
}

/* Parses a value like setting_read(), except that the time flags of version 0.1.0 read a
 * number without a unit as seconds.
 *
 * Some builds after 0.1.0 read such a number as milliseconds. To keep their
 * configurations working, two kinds of number still mean milliseconds: one that is out of
 * range as seconds, and one with a leading zero, which those builds accepted without a
 * warning. */
static bool read_number(const struct setting *at, struct bytes v, uint64_t *out)
{
    const bool valid = setting_read(at, v, out);
    uint64_t ns;

    if (!defaults_to_seconds(at) || (valid && !lacks_unit(v))) return valid;
    if (!parse_duration(v, &ns) || ns < at->least || ns > at->most) return valid;
    *out = ns;
    return true;
}

static bool set_number(struct config *c, const struct place *p, struct bytes v,
                       struct config_error *why)
{
    const struct setting *at = p->setting;
    char wanted[SETTING_WANTED_MAX];
    uint64_t number;

    if (!read_number(at, v, &number)) {
        setting_wanted(at, wanted);
        /* `wanted` describes the valid values. The part after the semicolon names the
         * unit that CONFIG SET assumes for a bare number. A flag that assumes seconds
         * instead must not show that part. */
        if (defaults_to_seconds(at)) wanted[strcspn(wanted, ";")] = 0;
        return refuse(why, "%s: %s must be %s, not '%.*s'", p->where, at->name, wanted,
                      (int)(v.len < 200 ? v.len : 200), (const char *)v.at);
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
    case SETTING_IS_WORLDS: break;
    case SETTING_IS_NAME: return set_name(p, v, field, why);
    case SETTING_IS_PATH: return set_path(p, v, field, why);
    case SETTING_IS_ENDPOINT: return set_endpoint(p, v, field, why);
    case SETTING_IS_ENDPOINT_OR_OFF:
        c->http_off = bytes_equal_nocase(v, "off");
        return c->http_off || set_endpoint(p, v, field, why);
    case SETTING_IS_OUTPUT_LIMITS: return set_output_limits(p, v, field, why);
    case SETTING_IS_SIZE:
    case SETTING_IS_SHARE:
    case SETTING_IS_TIME:
    case SETTING_IS_MICROS:
    case SETTING_IS_COUNT:
    case SETTING_IS_EVENTS:
    case SETTING_IS_WORD:
    case SETTING_IS_SWITCH: return set_number(c, p, v, why);
    }
    check(false);
    return false;
}

void config_value(const struct config *c, enum setting_id id, char *out, size_t out_bytes)
{
    const struct setting *at = &settings[id];
    const void *field = (const char *)c + fields[id];
    char text[CONFIG_ENDPOINT_TEXT] = "";

    check(at->is_flag);
    if (setting_is_number(at)) {
        setting_text(at, number_in(c, id), text);
    } else if (at->kind == SETTING_IS_NAME || at->kind == SETTING_IS_PATH) {
        snprintf(out, out_bytes, "%s", (const char *)field);
        return;
    } else if (at->kind == SETTING_IS_OUTPUT_LIMITS) {
        static_assert(sizeof text >= OUTPUT_LIMITS_TEXT_MAX, "the limits must fit");
        output_limits_text(field, text);
    } else if (at->kind == SETTING_IS_ENDPOINT_OR_OFF && c->http_off) {
        snprintf(text, sizeof text, "off");
    } else if (((const struct endpoint *)field)->host[0] != 0) {
        endpoint_text(field, text);
    }
    snprintf(out, out_bytes, "%s", text);
}

void config_limits(const struct config *c, struct server_limits *out)
{
    out->client_output_limits = c->client_output_limits;
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (settings[id].is_flag && settings[id].limit_bytes > 0)
            setting_limit_set(&settings[id], out, number_in(c, id));
}

static const struct setting *find_flag(struct bytes name)
{
    const struct setting *at = setting_find(name);

    return at != NULL && at->is_flag ? at : NULL;
}

/* ---- hints ---- */

enum { NEAR_MAX = 32 };

/* Returns the Levenshtein distance, or SIZE_MAX if a word is longer than NEAR_MAX. */
static size_t distance(const char *a, const char *b)
{
    const size_t n = strlen(a), m = strlen(b);
    size_t row[NEAR_MAX + 1];

    if (n > NEAR_MAX || m > NEAR_MAX) return SIZE_MAX;
    for (size_t j = 0; j <= m; j++)
        row[j] = j;
    for (size_t i = 1; i <= n; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= m; j++) {
            size_t best = diagonal + (a[i - 1] != b[j - 1]);
            if (row[j] + 1 < best) best = row[j] + 1;
            if (row[j - 1] + 1 < best) best = row[j - 1] + 1;
            diagonal = row[j];
            row[j] = best;
        }
    }
    return row[m];
}

const char *config_nearest(const char *word, const char *const *names, size_t n)
{
    const char *nearest = NULL;
    /* Suggest only names whose edit distance is below this limit. A less similar name
     * would be a confusing hint. */
    size_t best = strlen(word) / 3 + 2;

    for (size_t i = 0; i < n; i++) {
        const size_t d = distance(word, names[i]);
        if (d >= best) continue;
        best = d;
        nearest = names[i];
    }
    return nearest;
}

/* Writes " (did you mean X?)" for a mistyped flag name, or an empty string if no flag is
 * similar. */
static void hint_text(struct bytes name, char *out, size_t out_bytes)
{
    const char *names[SETTINGS];
    char word[NEAR_MAX + 1] = {0};
    size_t n = 0;

    out[0] = 0;
    if (name.len > NEAR_MAX || name.len == 0) return;
    memcpy(word, name.at, name.len);
    for (size_t i = 0; i < SETTINGS; i++)
        if (settings[i].is_flag) names[n++] = settings[i].name;
    const char *nearest = config_nearest(word, names, n);
    if (nearest != NULL) snprintf(out, out_bytes, " (did you mean %s?)", nearest);
}

/* ---- files ---- */

/* Saves the raw value of the `data` line if version 0.1.0 would have read it as a
 * different path. */
static void note_verbatim(struct config *c, struct bytes raw)
{
    raw = plain_trim(raw);
    c->data_verbatim[0] = 0;
    if (raw.len > CONFIG_PATH_MAX || bytes_equal(raw, bytes_of_str(c->data))) return;
    memcpy(c->data_verbatim, raw.at, raw.len);
    c->data_verbatim[raw.len] = 0;
}

static bool parse_line(struct config *c, struct bytes line, const char *where,
                       struct config_error *why)
{
    struct bytes name = line;
    uint8_t value[CONFIG_LINE_MAX];
    char hint[64];
    size_t len;

    name.len = 0;
    while (name.len < line.len && line.at[name.len] != '=')
        name.len++;
    if (name.len == line.len)
        return refuse(why, "%s: a line must be `name = value`, or a # comment", where);
    const struct bytes raw = {line.at + name.len + 1, line.len - name.len - 1};
    name = plain_trim(name);

    const struct setting *at = find_flag(name);
    if (at == NULL) {
        hint_text(name, hint, sizeof hint);
        return refuse(why, "%s: unknown name '%.*s'%s; `sennit server --help` lists them",
                      where, (int)(name.len < 100 ? name.len : 100),
                      (const char *)name.at, hint);
    }
    if (at == &settings[SETTING_CONFIG])
        return refuse(why, "%s: a config file cannot include another config file", where);
    const char *wrong = plain_value(raw, value, &len);
    if (wrong != NULL) return refuse(why, "%s: %s: %s", where, at->name, wrong);
    const struct place place = {at, where};
    if (!set_option(c, &place, (struct bytes){value, len}, why)) return false;
    if (at == &settings[SETTING_DATA]) note_verbatim(c, raw);
    return true;
}

bool config_parse_text(struct config *c, struct bytes text, const char *path,
                       struct config_error *why)
{
    struct bytes line;
    unsigned number = 0;

    while (plain_line(&text, &line)) {
        char where[256];

        line = plain_trim(line);
        snprintf(where, sizeof where, "%.200s:%u", path, ++number);
        if (line.len == 0 || line.at[0] == '#') continue;
        if (line.len > CONFIG_LINE_MAX)
            return refuse(why, "%s: the line is longer than %d bytes", where,
                          CONFIG_LINE_MAX);
        if (!parse_line(c, line, where, why)) return false;
    }
    return true;
}

/* ---- flags ---- */

/* Parses the flag at args[*i], and advances *i to the last argument that it used. */
static bool parse_flag(struct config *c, int n, const char *const *args, int *i,
                       struct config_error *why)
{
    const char *arg = args[*i];
    char where[NEAR_MAX + 8], hint[64];

    if (strncmp(arg, "--", 2) != 0)
        return refuse(
            why, "'%.200s': flags begin with --; `sennit server --help` lists them", arg);

    const char *equals = strchr(arg, '=');
    const struct bytes name = {(const uint8_t *)arg + 2, equals != NULL
                                                             ? (size_t)(equals - arg) - 2
                                                             : strlen(arg) - 2};
    const struct setting *at = find_flag(name);
    if (at == NULL) {
        hint_text(name, hint, sizeof hint);
        return refuse(why, "unknown flag '%.200s'%s; `sennit server --help` lists them",
                      arg, hint);
    }
    snprintf(where, sizeof where, "--%s", at->name);
    const struct place place = {at, where};
    if (at == &settings[SETTING_DATA]) c->data_verbatim[0] = 0;
    const bool has_word = *i + 1 < n && args[*i + 1][0] != '-';
    if (at->kind == SETTING_IS_SWITCH && equals == NULL && !has_word)
        return set_option(c, &place, BYTES_OF("yes"), why);
    if (equals != NULL) return set_option(c, &place, bytes_of_str(equals + 1), why);
    if (*i + 1 >= n) return refuse(why, "%s needs a value", where);
    *i += 1;
    return set_option(c, &place, bytes_of_str(args[*i]), why);
}

bool config_parse_args(struct config *c, int n, const char *const *args,
                       struct config_error *why)
{
    for (int i = 0; i < n; i++)
        if (!parse_flag(c, n, args, &i, why)) return false;
    return true;
}

/* ---- derived values and checks ---- */

static bool derive_peer(struct config *c, struct config_error *why)
{
    if (c->peer.host[0] != 0) return true;
    if (c->client.port + CONFIG_PEER_OFFSET > UINT16_MAX)
        return refuse(why,
                      "client port %u is too high for the default peer port (client port "
                      "+ %d); set --peer HOST:PORT",
                      (unsigned)c->client.port, CONFIG_PEER_OFFSET);
    c->peer = c->client;
    c->peer.port = (uint16_t)(c->client.port + CONFIG_PEER_OFFSET);
    return true;
}

static bool check_exposure(const struct config *c, struct config_error *why)
{
    if (c->insecure) return true;
    if (c->password_file[0] == 0 && !endpoint_is_loopback(&c->client))
        return refuse(why,
                      "--client %s is reachable from other machines, and there is no "
                      "password: give --password-file FILE, or --insecure if the network "
                      "itself is safe",
                      c->client.host);
    if (c->secret_file[0] == 0 && !endpoint_is_loopback(&c->peer))
        return refuse(
            why,
            "--peer %s is reachable from other machines, and there is no cluster "
            "secret: give --cluster-secret-file FILE (the same on every server), "
            "or --insecure if the network is trusted",
            c->peer.host);
    return true;
}

static bool check_values(const struct config *c, struct config_error *why)
{
    const bool same_host = strcmp(c->client.host, c->peer.host) == 0 ||
                           endpoint_is_wildcard(&c->client) ||
                           endpoint_is_wildcard(&c->peer);

    if (same_host && c->client.port == c->peer.port)
        return refuse(why,
                      "clients and peers cannot share port %u: change --client or --peer",
                      (unsigned)c->client.port);
    if (c->memory_bytes > 0 && c->memory_bytes < CONFIG_MEMORY_LEAST)
        return refuse(why, "--memory must be at least 64mb, or 0 for unlimited");
    return true;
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
static bool derive_advertised(const struct config *c, const char *option,
                              const struct endpoint *listened, struct endpoint *told,
                              struct config_error *why)
{
    if (endpoint_is_wildcard(told))
        return refuse(why,
                      "--advertise-%s %s: others cannot connect to a wildcard address; "
                      "use an address or the host name of this machine",
                      option, told->host);
    if (told->host[0] != 0) return true;
    *told = *listened;
    if (!endpoint_is_wildcard(listened)) return true;
    if (!machine_has_name(c))
        return refuse(why,
                      "--%s %s: others cannot connect to a wildcard address, and this "
                      "machine has no usable host name; set --advertise-%s HOST:PORT",
                      option, listened->host, option);
    memcpy(told->host, c->machine, sizeof told->host);
    return true;
}

bool config_finish(struct config *c, struct config_error *why)
{
    if (!derive_peer(c, why)) return false;
    if (!check_exposure(c, why) || !check_values(c, why)) return false;
    return derive_advertised(c, "client", &c->client, &c->advertise_client, why) &&
           derive_advertised(c, "peer", &c->peer, &c->advertise_peer, why);
}
