/* SPDX-License-Identifier: Apache-2.0 */
/* config - what the operator wants of a server: flags and `name = value` lines, by the table
 * context/setting.def.
 *
 *     defaults ─► config_parse_text(file) ─► config_parse_args(flags) ─► config_finish()
 *
 * Pure: no file is read here (host/config/config_load.h does), so the fuzzer can have all of it.
 *
 * Errors   false, with a text for the operator that says what was wrong and what to do; the
 *          config may be half filled then and is thrown away
 * Limits   names and addresses as in struct config, a line of a file CONFIG_LINE_MAX
 */
#pragma once

#include "base/buf.h"
#include "context/setting.h"
#include "server/server.h"

enum {
    CONFIG_NAME_MAX = 64,
    CONFIG_HOST_MAX = 253,
    CONFIG_PATH_MAX = 4000,
    CONFIG_LINE_MAX = 8192,
    CONFIG_ENDPOINT_TEXT = CONFIG_HOST_MAX + 9, /* "[host]:65535" and its end */
    CONFIG_ERROR_MAX = 1024,
    CONFIG_PEER_OFFSET = 10000,
};
#define CONFIG_MEMORY_LEAST (UINT64_C(64) << 20)
#define CONFIG_MEMORY_HALF                                                               \
    UINT64_MAX /* of the machine's: what nobody asked to be other */

struct endpoint {
    char host[CONFIG_HOST_MAX + 1]; /* without brackets; empty: not given */
    uint16_t port;
};

struct config {
    char name[CONFIG_NAME_MAX + 1];
    char zone[CONFIG_NAME_MAX + 1];
    char data[CONFIG_PATH_MAX + 1];
    char config_file[CONFIG_PATH_MAX + 1];
    char password_file[CONFIG_PATH_MAX + 1];
    char secret_file[CONFIG_PATH_MAX + 1];
    struct endpoint client, peer, http, join, advertise_client, advertise_peer;
    char machine[CONFIG_HOST_MAX + 1]; /* its name, not an option; empty: not known */
    bool http_off;                     /* said so; an empty `http` is off, too */
    bool insecure, cross_shard, hang_up, redis_compatibility;
    uint64_t memory_bytes; /* 0: no bound */
    uint64_t clients_max;
    uint64_t request_timeout_ns;
    uint64_t wal_keep_bytes, transfer_bytes_per_s;
    uint64_t max_clock_skew_ns;
    uint64_t replace_after_ns;
    uint64_t slow_ns, slow_calls_max, latency_ns;
    uint64_t script_limit_ns;
    uint64_t events, tracked_keys_max;
    enum server_log_level log_level;
    enum server_present present;
    bool without_unit[SETTINGS]; /* a time that was given as a number alone */
    /* The line of `data` with its comment and quotes, empty if it has none: 0.1.0 took them for
     * a part of the name, and may have kept data there. */
    char data_verbatim[CONFIG_PATH_MAX + 1];
};

struct config_error {
    char text[CONFIG_ERROR_MAX];
};

/* "host:port", "[::1]:port". */
MUST_USE bool endpoint_parse(struct bytes text, struct endpoint *out);
/* As others dial it, with brackets where they are needed. */
void endpoint_text(const struct endpoint *e, char text[CONFIG_ENDPOINT_TEXT]);
bool endpoint_is_loopback(const struct endpoint *e);
bool endpoint_is_wildcard(const struct endpoint *e); /* all addresses of this machine */

void config_default(struct config *c);
/* The lines of a config file; `path` is for the messages. */
MUST_USE bool config_parse_text(struct config *c, struct bytes text, const char *path,
                                struct config_error *why);
/* "--name value" and "--name=value". */
MUST_USE bool config_parse_args(struct config *c, int n, const char *const *args,
                                struct config_error *why);
/* Fills in what follows from the rest: the peer port, and the addresses told to others.
 * A server that listens on all addresses is told of by the name of its machine.  Refuses
 * settings that do not go together. */
MUST_USE bool config_finish(struct config *c, struct config_error *why);

/* Writes a flag's value as CONFIG GET returns it, so a time is in milliseconds without a unit.
 * The text is empty if the flag was not given. */
void config_value(const struct config *c, enum setting_id id, char *out,
                  size_t out_bytes);

/* A line or more for each flag, as `sennit server --help` shows them. */
void config_help(struct buf *out);
/* Those flags that are limits of the server, put into them. */
void config_limits(const struct config *c, struct server_limits *out);

/* The name among those given that is nearest to `word`, NULL if none is near: for hints. */
const char *config_nearest(const char *word, const char *const *names, size_t n);
