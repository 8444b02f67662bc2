/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up, parses and formats the settings in setting.def. That one table defines the flags, the
 * config file, CONFIG GET, CONFIG SET and the help text.
 *
 * A value has the same syntax under every name of its setting. A value may have a unit (512mb, 5s).
 * Without a unit, a size is in bytes and a time is in milliseconds; host/config/config.c makes an
 * exception for three flags. CONFIG GET returns numbers without units, because programs parse
 * them. */
#pragma once

#include "context/config.h"

enum setting_kind {
    /* The setting has a constant value, which is given in setting.text. */
    SETTING_IS_FIXED = 1,
    /* A read-only Redis setting, such as `port`, that the host derives from sennit's own
     * settings. */
    SETTING_IS_DERIVED,
    SETTING_IS_NAME, /* A name that matches [A-Za-z0-9_.-]{1,64}. */
    SETTING_IS_PATH,
    SETTING_IS_PASSPHRASE,      /* A secret text, which is shown as SETTING_HIDDEN. */
    SETTING_IS_ENDPOINT,        /* An address of the form HOST:PORT. */
    SETTING_IS_ENDPOINT_OR_OFF, /* An address of the form HOST:PORT, or "off". */
    SETTING_IS_ENDPOINTS,       /* One or more HOST:PORT, separated by commas. */
    SETTING_IS_OUTPUT_LIMITS,   /* A struct output_limits (output_limits.h). */
    /* The remaining kinds are stored as numbers. setting_parse() parses them and
     * setting_format() formats them. */
    SETTING_IS_SIZE, /* A size, stored in bytes. */
    /* A size, or a percentage of --memory such as "25%" (see SERVER_PERCENT). */
    SETTING_IS_SIZE_OR_PERCENT,
    SETTING_IS_TIME, /* A duration, stored in nanoseconds. */
    /* A duration that users write in microseconds without a unit. It is stored in
     * nanoseconds. -1 means never and is stored as UINT64_MAX. */
    SETTING_IS_MICROS,
    SETTING_IS_COUNT,
    /* The letters of notify-keyspace-events, stored as the flags of data/event.h. */
    SETTING_IS_EVENTS,
    /* One word from a fixed list (setting.words), stored as that word's number. */
    SETTING_IS_WORD,
    /* Any of the words in setting.words, separated by commas, or "none". Stored as the
     * union of the words' bits. */
    SETTING_IS_WORD_SET,
    SETTING_IS_SWITCH, /* "yes" or "no". A command-line flag without a value means yes. */
};

/* The heading under which the help and the sample file list a setting. */
enum setting_group {
    SETTING_GROUP_SERVER = 0,
    SETTING_GROUP_TLS,
    SETTING_GROUP_STORAGE,
    SETTING_GROUP_CLIENTS,
    SETTING_GROUP_CLUSTER,
    SETTING_GROUP_JOBS,
    SETTING_GROUP_LOGGING,
    SETTING_GROUP_REDIS,
    SETTING_GROUPS,
};

#define SETTING_HIDDEN "(hidden)"

/* The values of tls-clients and tls-peers, tls-auth-clients, tls-auth-clients-user and
 * tls-protocols. */
enum tls_mode { TLS_OFF = 0, TLS_ALLOW, TLS_REQUIRE };
enum tls_client_auth { TLS_AUTH_OPTIONAL = 0, TLS_AUTH_YES, TLS_AUTH_NO };
enum tls_user_field { TLS_USER_OFF = 0, TLS_USER_CN, TLS_USER_URI };
enum tls_protocols { TLS_1_2_AND_1_3 = 0, TLS_1_2_ONLY, TLS_1_3_ONLY };

/* The groups of files that a running server can read again (host/config/reload.h). */
enum reload_kind {
    RELOAD_NONE = 0,
    RELOAD_TLS,
    RELOAD_PASSWORDS,
    RELOAD_CLUSTER_SECRETS,
    RELOAD_JOBS,          /* Also reads these settings from the config file again. */
    RELOAD_INITIAL_USERS, /* Only checks the file, which the next start reads. */
    RELOAD_KINDS,
};

/* A word that a setting accepts. If several words have the same value, the first is used
 * for output. A list of words ends with a NULL word. */
struct setting_word {
    const char *word;
    unsigned value;
};

struct setting {
    /* sennit's name for the setting, and Redis' name if that differs (or else NULL). */
    const char *name, *redis_name;
    const char *old_name; /* An earlier name that still works but is not documented. */
    enum setting_kind kind;
    enum setting_group group;
    bool is_flag;
    bool may_set;      /* CONFIG SET may change the setting. */
    bool may_be_empty; /* An empty value is valid, and means that there is none. */
    /* The value should be equal on all servers. INFO and `sennit status` show it, so the setting
     * must be a number or a word, and never a path or a secret. */
    bool is_shared;
    /* CONFIG SET of this setting reloads these files, and fails if they are invalid. */
    enum reload_kind reloads;
    uint64_t min, max; /* Inclusive range of a numeric setting. */
    const struct setting_word *words;
    const char *text;
    /* The placeholder for a flag's value in the help (such as "SIZE"), and the
     * description of the setting. */
    const char *placeholder, *help;
    /* Offset and size of the setting's field in struct server_limits. The size is 0 if
     * there is no such field. */
    size_t limit_offset, limit_bytes;
    /* The setting's field in struct server_limits may use a larger unit than the setting.
     * The setting's value is the field times this factor. */
    uint64_t limit_unit;
};

enum setting_id {
#include "context/setting_ids.inc" /* Generated: SETTING_NAME and so on, from setting.def. */
    SETTINGS,
};

extern const struct setting settings[SETTINGS];

enum {
    SETTING_TEXT_MAX = 32, /* Buffer size for a formatted value. */
    SETTING_DESCRIPTION_MAX = 256,
};

/* Returns the setting with this name, Redis name or old name, ignoring case. Returns NULL
 * if there is none. */
const struct setting *setting_find(struct bytes name);
/* Returns whether the setting is stored as a number. */
bool setting_is_number(const struct setting *setting);
/* Parses the value of a numeric setting. Returns false and leaves *out unchanged if the
 * text is invalid or out of range. setting_describe_valid_values() describes the valid values. */
MUST_USE bool setting_parse(const struct setting *setting, struct bytes text, uint64_t *out);
/* Formats a value for CONFIG GET, without a unit: "300000". */
void setting_format(const struct setting *setting, uint64_t v, char out[SETTING_TEXT_MAX]);
/* Formats a value for people, with the largest unit that divides it exactly: "5m". */
void setting_format_with_unit(const struct setting *setting, uint64_t v,
                              char out[SETTING_TEXT_MAX]);
/* Describes the valid values of a numeric setting for an error message, such as "a time
 * from 10ms to 1h". */
void setting_describe_valid_values(const struct setting *setting,
                                   char out[SETTING_DESCRIPTION_MAX]);

/* Returns the value of a setting that is stored in struct server_limits. */
uint64_t setting_get_limit(const struct setting *setting, const struct server_limits *l);
/* Sets the value of a setting that is stored in struct server_limits. */
void setting_set_limit(const struct setting *setting, struct server_limits *l, uint64_t v);
