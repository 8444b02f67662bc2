/* SPDX-License-Identifier: Apache-2.0 */
/* setting - the one table of what an operator can set: setting.def.  Flags, the lines of a
 * config file, CONFIG GET and SET and the help all come of it.
 *
 *     const struct setting *at = setting_find(name);
 *     if (at != NULL && setting_is_number(at) && setting_read(at, text, &value)) ...
 *
 * A value is written the same way everywhere, under sennit's own name or Redis'.  A number
 * alone is in bytes, in milliseconds or a count; with a unit (512mb, 5s) it says so itself.
 * CONFIG GET tells numbers alone, for programs.
 */
#pragma once

#include "context/config.h"

enum setting_kind {
    SETTING_IS_FIXED = 1, /* by the design: `text` */
    SETTING_IS_WORLDS,    /* what the world makes of others, under a name of Redis' */
    SETTING_IS_NAME,      /* [A-Za-z0-9_.-]{1,64} */
    SETTING_IS_PATH,
    SETTING_IS_ENDPOINT,        /* HOST:PORT */
    SETTING_IS_ENDPOINT_OR_OFF, /* or "off" */
    /* These are numbers to us: setting_read(), setting_text(). */
    SETTING_IS_SIZE,   /* bytes */
    SETTING_IS_TIME,   /* ns */
    SETTING_IS_MICROS, /* ns; a number alone, in microseconds; -1: UINT64_MAX, never */
    SETTING_IS_COUNT,
    SETTING_IS_EVENTS, /* letters, each a flag of data/event.h */
    SETTING_IS_WORD,   /* the value of one of `words` */
    SETTING_IS_SWITCH, /* yes or no; as a flag it may stand alone */
};

/* Of several words with one value the first is told.  The last row has none. */
struct setting_word {
    const char *word;
    unsigned value;
};

struct setting {
    const char *name, *redis; /* `redis`: its name for the same; may be NULL */
    const char *old_name; /* An earlier name that still works but is not documented. */
    enum setting_kind kind;
    bool is_flag;
    bool may_set;         /* while the server runs */
    uint64_t least, most; /* of a number */
    const struct setting_word *words;
    const char *text;
    const char *wants, *help; /* of a flag: a word for its value, a sentence about it */
    size_t limit_at, limit_bytes; /* its place in struct server_limits; 0 bytes: none */
    uint64_t limit_unit;          /* what is one there */
};

enum setting_id {
#define FLAG(id, ...) SETTING_##id,
#define SETTING(id, ...) SETTING_##id,
#include "context/setting.def"
#undef FLAG
#undef SETTING
    SETTINGS,
};

extern const struct setting settings[SETTINGS];

enum {
    SETTING_TEXT_MAX = 32, /* a number as text */
    SETTING_WANTED_MAX = 256,
};

/* By either name, case aside; NULL: there is none. */
const struct setting *setting_find(struct bytes name);
bool setting_is_number(const struct setting *at);
/* False, and *out untouched: see setting_wanted(). */
MUST_USE bool setting_read(const struct setting *at, struct bytes text, uint64_t *out);
/* As CONFIG GET tells it, and as people write it: 300000 and 5m. */
void setting_text(const struct setting *at, uint64_t v, char out[SETTING_TEXT_MAX]);
void setting_plain(const struct setting *at, uint64_t v, char out[SETTING_TEXT_MAX]);
/* "a time from 10ms to 1h, such as ...": what a number must be. */
void setting_wanted(const struct setting *at, char out[SETTING_WANTED_MAX]);

/* Of a setting that lies in the limits. */
uint64_t setting_limit(const struct setting *at, const struct server_limits *l);
void setting_limit_set(const struct setting *at, struct server_limits *l, uint64_t v);
