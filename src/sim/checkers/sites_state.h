/* SPDX-License-Identifier: Apache-2.0 */
/* The state behind sites.h, and what its parts ask of each other:
 *
 *   sites.c          follows the log of each site: Y1, Y2, Y6, Y9, Y11
 *   sites_requests.c     finds the writes of clients in it, and minds their sessions: Y4, Y5, Y7, Y8
 *   sites_replies.c  holds what sites answer against the oracle: Y3, Y10
 *   sites_elements.c the same for keys with elements; Y12, Y13, Y14
 *   sites_merges.c   the same for keys whose writes have merge rules */
#pragma once

#include "shard/multi/site.h"
#include "sim/checkers/sites.h"
#include "sim/workloads/reply.h"

enum { TOUCHED_MAX = 16, KEY_TEXT_MAX = 24 };

/* The log of one site. */
struct site_log {
    uint32_t
        *at; /* by index from 1: the oracle's entry + 1; 0: one that does not travel */
    uint32_t n, cap;
    uint64_t process; /* that it was looked at in */
    uint64_t durable; /* the highest index that ever was */
    const struct shard *shard;
    uint64_t serves_ns; /* since when; 0: it does not */
    uint64_t turns, clashes;
    struct sight seen;        /* all of it, and the states of others that were taken in */
    struct sight taken, ever; /* `ever`: also what it has lost since */
    struct settled settled;   /* as it says */
    struct sight settled_sight; /* the log up to there */
    struct sight lately[2];     /* `seen`, renewed each second */
    uint64_t lately_ns;
    struct sight birth;      /* of a new site: what all others had then */
    struct log_index halved; /* a checkpoint that is half written is to be as of here */
    bool given_up, put_back;
    bool forgot;               /* ever something that it had told others */
    const struct causal *core; /* another one comes with a state */
    int64_t time_us;           /* the latest of it */
};

struct site_entry {
    uint64_t hash;
    uint32_t machine; /* that wrote it, */
    uint32_t index;   /* ... here in its log */
    bool gone;        /* with the disk of the only site that had it */
};

struct site_key {
    char name[KEY_TEXT_MAX];
    bool is_ours; /* written by sites_ask() alone */
    bool counts;  /* its values are numbers */
    bool has_elements;
    struct site_element *elements;
    uint32_t n_elements, elements_cap;
    bool has_rules; /* sites_merges.c */
    bool may_lose;  /* it has a write of feature level 3 */
    struct merge_write *merges;
    uint32_t n_merges, merges_cap;
};

struct sites {
    struct world *world;
    bool lww, merges;
    bool in_memory; /* a power cut may take what was answered */
    struct group_id group;
    struct oracle *oracle;
    struct site_entry *entries; /* by the oracle's number */
    uint32_t n_entries, entries_cap;
    struct hmap names; /* writer's place and n -> entry + 1 */
    struct site_key *keys;
    uint32_t n_keys, keys_cap;
    struct ask *asks;
    uint32_t n_asks, asks_cap;
    struct site_log logs[PLAN_MACHINES_MAX];
    uint32_t touched[TOUCHED_MAX]; /* keys of this turn's entries */
    uint32_t n_touched;
    bool overruled;          /* this turn has brought a delete that a write overrules */
    int64_t most_settled_ms; /* at any site so far */
    struct buf reply, text;
};

/* ---- sites.c ---- */
uint32_t sites_key(struct sites *s, struct bytes name);
struct shard *sites_replica(const struct world *w, uint32_t machine); /* NULL: none */
/* Returns a lasting copy of the write that an effect of this entry stands for. */
const struct write *sites_write_of(struct sites *s, uint32_t entry,
                                   const struct effect *e);
void sites_tell_sight(const struct sites *s, const struct sight *seen, struct buf *out);

static inline bool sight_covers(const struct sight *a, const struct sight *b)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (a->n[i] < b->n[i]) return false;
    return true;
}

static inline void sight_add(struct sight *seen, const struct sight *more)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (more->n[i] > seen->n[i]) seen->n[i] = more->n[i];
}

/* ---- sites_requests.c ---- */
/* The write that the effect comes from, where `old` was shown before; NULL: nobody asks for such keys
 * here. */
const struct ask *sites_claim(struct sites *s, uint32_t machine, uint32_t entry,
                              const struct effect *e, struct bytes old);
/* Returns whether a site repeats an earlier SETRANGE's value to extend its TTL (site_extend.c). */
bool sites_is_rewrite(const struct sites *s, const struct write *w,
                      const struct effect *e);
void sites_say(struct sites *s, uint32_t machine, const struct effect *e);
_Noreturn void sites_fail_effect(struct sites *s, uint32_t machine,
                                 const struct effect *e, const char *why);

/* ---- sites_replies.c ---- */
/* The answer to GET by all that is seen; false: there is no key. */
bool sites_shown(const struct sites *s, uint32_t key, const struct sight *seen,
                 int64_t now_ms, struct oracle_item *item, struct buf *out);
void sites_look_at(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key);
/* `arg` follows the key, unless it is empty.  False: the site can't answer now. */
bool sites_ask_site(struct sites *s, struct shard *shard, enum command_id id,
                    const char *key, struct bytes arg, struct parsed_reply *out);
/* s->text is what it should have answered. */
void sites_fail_look(struct sites *s, uint32_t machine, const char *key,
                     const char *command, const struct parsed_reply *got);

/* ---- sites_elements.c ---- */
void sites_tell_element(struct sites *s, uint32_t entry, const struct effect *e);
/* Y13, for an effect of an entry that no client has asked for. */
void sites_check_sweep(struct sites *s, uint32_t machine, uint32_t entry,
                       const struct effect *e);
/* Returns whether the effect removes an element that this site still shows after it. */
bool sites_is_overruled(struct sites *s, uint32_t machine, uint32_t entry,
                        const struct effect *e);
void sites_check_cleared(struct sites *s, uint32_t machine, uint32_t key); /* Y12 */
/* False: there is no key. */
bool sites_look_at_elements(struct sites *s, uint32_t machine, struct shard *shard,
                            uint32_t key);

/* ---- sites_merges.c ---- */
/* Notes a write.  `seen` includes the earlier writes of its entry. */
void sites_tell_merge(struct sites *s, uint32_t key, uint32_t entry,
                      const struct sight *seen, const struct effect *e);
/* Checks the site's reply, and returns whether the key exists there. */
bool sites_look_at_merges(struct sites *s, uint32_t machine, struct shard *shard,
                          uint32_t key);
/* Checks that the site finally agrees with the sites before it. */
void sites_check_merges(struct sites *s, uint32_t machine, uint32_t key);
