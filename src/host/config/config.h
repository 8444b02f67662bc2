/* SPDX-License-Identifier: Apache-2.0 */
/* The configuration of a server: the value of each setting in context/setting.def, and
 * the place where the value was given.
 *
 *      config_init_defaults() ─► config_parse.h ─► config_derive_and_validate()
 *
 * This code does no I/O, so that a fuzzer can cover every path. config_load.h reads the
 * files. A configuration with errors must not be used to run a server. */
#pragma once

#include "base/buf.h"
#include "context/rdb_host.h"
#include "context/setting.h"
#include "host/config/config_problems.h"
#include "host/os/memory_size.h"
#include "meta/policy.h"
#include "server/server.h"

enum {
    CONFIG_NAME_MAX = 64,
    CONFIG_HOST_MAX = 253,
    CONFIG_PATH_MAX = 4000,
    CONFIG_PASSPHRASE_MAX = 1023, /* The longest passphrase that OpenSSL accepts. */
    CONFIG_LINE_MAX = 8192,
    /* Buffer size for "[host]:65535", including the terminator. */
    CONFIG_ENDPOINT_TEXT_MAX = CONFIG_HOST_MAX + 9,
    CONFIG_VARIABLE_MAX = 64,
    CONFIG_LOCATION_MAX = 288,
    CONFIG_PEER_PORT_OFFSET = 10000,
    CONFIG_HTTP_PORT_OFFSET = 2000,
};
#define CONFIG_MEMORY_MIN (UINT64_C(64) << 20)
/* A placeholder for the default of --memory and of the read cache. config_load() replaces this
 * value with half of the available memory. */
#define CONFIG_MEMORY_HALF UINT64_MAX
#define CONFIG_VARIABLE_PREFIX "SENNIT_"

/* The place where a setting was given. A later origin overrides an earlier one. */
struct config_source {
    enum {
        CONFIG_FROM_DEFAULT = 0,
        CONFIG_FROM_FILE,
        CONFIG_FROM_VARIABLE,
        CONFIG_FROM_FLAG,
    } origin;
    unsigned line; /* The line number, for CONFIG_FROM_FILE. */
};

struct endpoint {
    /* Host name or address, without brackets. Empty if not set. */
    char host[CONFIG_HOST_MAX + 1];
    uint16_t port; /* In the CLI, 0 means that `host` is the path of a Unix socket. */
};

struct config {
    char name[CONFIG_NAME_MAX + 1];
    char zone[CONFIG_NAME_MAX + 1];
    char region[CONFIG_NAME_MAX + 1];
    char data[CONFIG_PATH_MAX + 1];
    char config_file[CONFIG_PATH_MAX + 1];
    char password_file[CONFIG_PATH_MAX + 1];
    char second_password_file[CONFIG_PATH_MAX + 1];
    char initial_users_file[CONFIG_PATH_MAX + 1];
    char secret_file[CONFIG_PATH_MAX + 1];
    char second_secret_file[CONFIG_PATH_MAX + 1];
    char audit_file[CONFIG_PATH_MAX + 1];
    char members_file[CONFIG_PATH_MAX + 1];
    uint64_t audit_events, auth_timeout_ns;
    struct endpoint client, peer, http, advertise_client, advertise_peer;
    /* The addresses of the extra ports. The host is empty for a port that is not configured. */
    struct endpoint extra_client[N_CLIENT_PORTS], advertise_extra_client[N_CLIENT_PORTS];
    char sentinel_master_name[CONFIG_NAME_MAX + 1];
    /* The addresses of --join, each formatted by endpoint_format(), separated by commas. */
    char join[CONFIG_PATH_MAX + 1];
    bool replace_lost;
    uint64_t removed_exit_code, max_feature_level;
    /* Host name of this machine, or empty if unknown. This is not a setting. */
    char machine_name[CONFIG_HOST_MAX + 1];
    bool http_off; /* `--http off` was given. An empty `http` means the default. */
    bool insecure, cross_shard, hang_up, redis_compatibility;
    uint64_t memory_bytes; /* Memory limit. 0 means unlimited. */
    uint64_t clients_max, io_threads;
    uint64_t client_memory, evict_percent;
    struct output_limits client_output_limits;
    uint64_t request_timeout_ns, busy_timeout_ns, hang_timeout_ns;
    uint64_t wal_keep_bytes, wal_keep_max_bytes, transfer_bytes_per_s;
    uint64_t max_clock_skew_ns;
    uint64_t replace_after_ns, scrub_interval_ns;
    uint64_t slow_ns, slow_calls_max, acl_log_max, latency_ns;
    uint64_t script_limit_ns;
    uint64_t events, tracked_keys_max;
    uint64_t client_output_bytes_max, client_output_pause_bytes, client_input_bytes_max;
    uint64_t value_bytes_max, memtable_bytes_max, read_cache_bytes_max;
    uint64_t log_bytes_checkpoint;
    enum server_log_level log_level;
    enum server_present present;
    enum rdb_format rdb_format;
    enum server_compress compress;
    enum evict_policy evict_policy;
    char tls_cert_file[CONFIG_PATH_MAX + 1];
    char tls_key_file[CONFIG_PATH_MAX + 1];
    char tls_key_file_pass[CONFIG_PASSPHRASE_MAX + 1];
    char tls_ca_cert_file[CONFIG_PATH_MAX + 1];
    char tls_peer_cert_file[CONFIG_PATH_MAX + 1];
    char tls_peer_key_file[CONFIG_PATH_MAX + 1];
    char tls_peer_key_file_pass[CONFIG_PASSPHRASE_MAX + 1];
    char tls_peer_ca_cert_file[CONFIG_PATH_MAX + 1];
    enum tls_mode tls_clients, tls_peers; /* config_derive_and_validate() fills in the defaults. */
    enum tls_client_auth tls_auth_clients;
    enum tls_user_field tls_user;
    enum tls_protocols tls_protocols;
    uint64_t tls_auto_reload_ns;
    char backup_to[CONFIG_PATH_MAX + 1];
    char backup_key_file[CONFIG_PATH_MAX + 1];
    char backup_credentials_file[CONFIG_PATH_MAX + 1];
    uint64_t backup_keep_ns;
    char backup_region[CONFIG_NAME_MAX + 1];
    uint64_t verify_every_ns, verify_bytes_per_s;
    char mirror_from[CONFIG_PATH_MAX + 1]; /* In the format of `join`. */
    char mirror_user[CONFIG_NAME_MAX + 1];
    char mirror_password_file[CONFIG_PATH_MAX + 1];
    char mirror_ca_cert_file[CONFIG_PATH_MAX + 1];
    char mirror_cert_file[CONFIG_PATH_MAX + 1];
    char mirror_key_file[CONFIG_PATH_MAX + 1];
    bool mirror_tls, mirror_no_regions;
    struct memory_size available_memory; /* Set by config_load(); not a setting. */
    struct config_source sources[SETTINGS];
    /* For each setting, a hash of its value in the config file, or 0. CONFIG REWRITE uses
     * the hash to notice that the operator has edited the line since. */
    uint64_t file_hashes[SETTINGS];
    /* For each setting, true if the setting is a duration that was given as a number
     * without a unit. */
    bool is_missing_unit[SETTINGS];
    /* The raw value of the config file's `data` line, including any comment and quotes.
     * Empty if the line has neither. Version 0.1.0 used this raw value as the path, and
     * may have stored data there. */
    char data_verbatim[CONFIG_PATH_MAX + 1];
};

struct config_error {
    char text[CONFIG_ERROR_MAX];
};

/* Formats an error message into `why`, and returns false. */
PRINTF_LIKE(2, 3) bool config_error_set(struct config_error *why, const char *format, ...);
/* Returns true if `problems` has no error. Otherwise copies the first error to `why`. */
MUST_USE bool config_has_no_error(const struct config_problems *problems, struct config_error *why);

/* Parses "host:port" or "[::1]:port". Returns false if the text is invalid. */
MUST_USE bool endpoint_parse(struct bytes text, struct endpoint *out);
/* Formats an endpoint as "host:port", with brackets around an IPv6 address. Returns `text`. */
const char *endpoint_format(const struct endpoint *e, char text[CONFIG_ENDPOINT_TEXT_MAX]);
/* Sets *out to the default HTTP address for a client address. Returns false if the port
 * would exceed 65535. */
MUST_USE bool endpoint_default_http(const struct endpoint *client, struct endpoint *out);
/* Returns whether the host is "localhost", ::1 or an address in 127.0.0.0/8. */
bool endpoint_is_loopback(const struct endpoint *e);
/* Returns whether the host is a wildcard address, such as 0.0.0.0 or ::. */
bool endpoint_is_wildcard(const struct endpoint *e);

void config_init_defaults(struct config *c);
/* Parses `value` and stores it with its source. If the value is invalid, returns false
 * and writes an error that names the source to `why`. */
MUST_USE bool config_set_value(struct config *c, enum setting_id id, struct config_source source,
                               struct bytes value, struct config_error *why);
/* Derives the peer address and the advertised addresses if they were not given, and
 * rejects settings that conflict. A server that listens on a wildcard address advertises
 * the machine's host name. */
void config_derive_and_validate(struct config *c, struct config_problems *problems);

/* Writes the name of a setting's environment variable, such as "SENNIT_LOG_LEVEL". */
void config_env_variable_name(enum setting_id id, char out[CONFIG_VARIABLE_MAX]);
/* A struct, so that a result can be used as an argument: config_location(c, id).at. */
struct config_location {
    char at[CONFIG_LOCATION_MAX];
};
/* Names a setting as the operator gave it, for the start of a message:
 * "sennit.conf:12: log-level", "SENNIT_LOG_LEVEL" or "--log-level". */
struct config_location config_location(const struct config *c, enum setting_id id);

/* Writes a flag's value in the format of CONFIG GET, so a time is in milliseconds without
 * a unit. The text is empty if the flag was not given, and SETTING_HIDDEN for a
 * passphrase. */
void config_format_value(const struct config *c, enum setting_id id, char *out, size_t out_bytes);
/* Writes a flag's value with a unit, such as "5s". The text is empty if the flag has no value. */
void config_format_value_with_unit(const struct config *c, enum setting_id id, char *out,
                                   size_t out_bytes);

/* Copies the settings that have a field in struct server_limits from `c` to *out. */
void config_copy_limits(const struct config *c, struct server_limits *out);

/* Returns whether two listening addresses cannot both be bound. */
bool endpoints_overlap(const struct endpoint *a, const struct endpoint *b);

/* ---- extra_ports.c ---- */
/* Returns the flag that sets the address of a client port, such as "--cluster-client". */
const char *config_client_port_flag(enum client_port port);
/* Returns whether other machines can reach any of the client ports. */
bool config_has_remote_client_port(const struct config *c);
/* Validates the extra ports and derives their advertised addresses. The advertised address of the
 * main port must be known. */
void config_derive_extra_ports(struct config *c, struct config_problems *problems);
