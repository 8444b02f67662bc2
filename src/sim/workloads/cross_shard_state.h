/* SPDX-License-Identifier: Apache-2.0 */
/* The state of across, for cross_shard.c, which asks and listens, and cross_shard_check.c. */
#pragma once

#include "sim/workloads/caller.h"
#include "sim/workloads/cross_shard.h"

enum {
    CALLERS = WORKLOAD_CLIENTS_MAX, /* no plan has both */
    PLACES = 6,                     /* of keys in use */
    WRITES_PER_KEY = 40,            /* then its place has another key */
    TOUCHED_MAX = 4,
    NO_KEY = INT32_MAX,
};

enum form {
    FORM_EXEC = 1,
    FORM_MGET,
    FORM_MSET,
    FORM_APPEND,
    FORM_WATCH,
    FORM_MSETNX,
    /* From a key that nobody else has, so that the value tells who has moved it. */
    FORM_RENAME,
    FORM_RENAMENX,
    FORM_COPY,
    FORM_KEYSPACE, /* one that EXECs write to as well comes or goes */
    FORM_END,      /* of a key whose deadline has passed: nobody's deed */
    FORMS
};
enum deed_state { DEED_OPEN = 0, DEED_DONE, DEED_REFUSED, DEED_UNKNOWN };

struct touch { /* what is done to one key: read, then written */
    uint32_t key;
    bool reads, writes;
    bool deletes;     /* before it writes */
    bool calls;       /* a script, which writes */
    uint32_t under;   /* the key whose text its word is put behind, or NO_KEY */
    uint64_t read;    /* the value's hash; 0: none */
    uint64_t length;  /* that it has now, as APPEND was answered; 0: not told */
    uint32_t version; /* written, by the log; 0: none */
};

struct deed {
    enum form form;
    enum deed_state state;
    bool watched;  /* `read` is from the WATCH before */
    bool in_multi; /* one of the forms that need none */
    enum form
        moves; /* EXEC: RENAME or COPY from the first key to the second; 0: neither */
    uint32_t lives_ms; /* what the first key has; 0: for ever */
    bool lacks;        /* there may be nothing to move */
    bool declined;     /* it was answered that there is such a key already */
    bool strays;       /* it writes to the keyspace that comes and goes, too */
    uint32_t besides;  /* its effects on keys that nobody reads, by the log */
    uint32_t client, n;
    uint64_t call, done;
    struct touch of[TOUCHED_MAX];
};

struct version {
    uint64_t index; /* in the log */
    uint32_t nth;   /* orders those of one entry */
    uint32_t deed;
    uint64_t hash,
        before; /* of the value, and of what is under its last word; 0: nothing */
    uint64_t length;
};

struct key {
    uint32_t asked, n, cap;
    bool ended; /* once at least */
    struct version *versions;
};

struct backup { /* of all shards */
    uint64_t begun;
    uint32_t n;       /* keys there were */
    uint64_t *hashes; /* of their values; 0: none */
};

struct one {
    struct cross_shard *all;
    uint32_t index;
    struct prng prng;
    struct caller caller;
    uint32_t answers_left; /* 0: it rests */
    uint32_t deed;
    bool watches; /* the last deed was a WATCH */
};

struct tries {       /* that a machine coordinates */
    uint64_t newest; /* that a shard has prepared */
    bool again;      /* it was taken back */
};

struct cross_shard {
    struct world *world;
    struct one list[CALLERS];
    struct deed *deeds;
    uint32_t n_deeds, deeds_cap;
    struct key *keys;
    uint32_t n_keys, keys_cap;
    uint32_t places[PLACES];
    struct tries tries[PLAN_MACHINES_MAX];
    struct backup *backups;
    uint32_t n_backups, backups_cap;
    bool asking;
    bool gaps; /* an entry was not seen */
};

/* Room for one more behind `n`. */
void *cross_shard_more(struct mem *mem, void *old, uint32_t n, uint32_t *cap,
                       size_t size);

/* It writes to no key that there is. */
static inline bool form_is_new(enum form f)
{
    return f == FORM_MSETNX || f == FORM_RENAMENX || f == FORM_COPY;
}

static inline bool form_moves(enum form f)
{
    return f == FORM_RENAME || f == FORM_RENAMENX || f == FORM_COPY;
}
