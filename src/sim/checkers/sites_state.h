/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the MODE multi checker (sites.h), and the functions shared between
 * the files. A site is one server's replica of a MODE multi shard.
 *
 *   sites.c           follows the log of each site: Y1, Y2, Y6, Y9, Y11, Y15
 *   sites_requests.c  matches client writes and checks sessions: Y4, Y5, Y7, Y8
 *   sites_replies.c   compares the replies of sites with the oracle: Y3, Y10
 *   sites_elements.c  checks collections: Y3, Y12, Y13, Y14
 *   sites_merges.c    checks keys whose writes have merge rules: Y3, Y10 */
#pragma once

#include "shard/multi/site.h"
#include "sim/checkers/sites.h"
#include "sim/workloads/reply.h"

enum { TOUCHED_MAX = 16, KEY_TEXT_MAX = 24 };

/* The checker's record of one site's log. */
struct site_log {
    /* at[i] is 1 + the oracle entry at log index i + 1, or 0 for an entry that is not
     * replicated. */
    uint32_t *at;
    uint32_t n, cap;
    uint64_t process; /* Number of the process in which the site was last checked. */
    uint64_t durable; /* The highest log index that has ever been durable. */
    const struct shard *shard;
    /* When the site began to serve requests, or 0 if the site does not serve. */
    uint64_t serves_ns;
    uint64_t turns, clashes;
    struct sight seen; /* The writes in the log and in received state transfers. */
    /* `taken` is `seen` as of the last state transfer. `ever` also includes writes that
     * the site has lost. */
    struct sight taken, ever;
    struct settled settled;     /* The causally stable point that the site reports. */
    struct sight settled_sight; /* The writes in the log up to `settled`. */
    /* The last two samples of `seen`, taken once per second, newest first. */
    struct sight lately[2];
    uint64_t lately_ns;
    /* The writes that all other sites had when this site was created. */
    struct sight birth;
    struct log_index halved; /* Log index of the checkpoint that is half written, or 0. */
    bool given_up, put_back;
    bool forgot; /* The site has lost log entries at least once. */
    /* The site's replication core. A state transfer replaces the core. */
    const struct causal *core;
    int64_t time_us; /* The latest timestamp in the log. */
};

struct site_entry {
    uint64_t hash;
    uint32_t machine; /* The machine that wrote the entry. */
    uint32_t index;   /* The entry's index in that machine's log. */
    bool gone; /* The entry was lost with the disk of the only site that had a copy. */
};

struct site_key {
    char name[KEY_TEXT_MAX];
    bool is_ours; /* Every write to this key is announced by sites_ask(). */
    bool counts;  /* The key's values are numbers. */
    bool has_elements;
    struct site_element *elements;
    uint32_t n_elements, elements_cap;
    bool has_rules; /* Writes to this key have merge rules. See sites_merges.c. */
    /* The key has a write of feature level 3, which has no merge rule and can be lost. */
    bool may_lose;
    struct merge_write *merges;
    uint32_t n_merges, merges_cap;
};

struct sites {
    struct world *world;
    bool lww, merges;
    bool in_memory; /* DURABILITY memory: a power cut may lose acknowledged writes. */
    struct group_id group;
    struct oracle *oracle;
    struct site_entry *entries; /* Indexed by the oracle's entry number. */
    uint32_t n_entries, entries_cap;
    struct hmap names; /* Maps (writer index, sequence number) to entry number + 1. */
    struct site_key *keys;
    uint32_t n_keys, keys_cap;
    struct ask *asks;
    uint32_t n_asks, asks_cap;
    struct site_log logs[PLAN_MACHINES_MAX];
    uint32_t touched[TOUCHED_MAX]; /* The keys that this iteration's entries changed. */
    uint32_t n_touched;
    /* This iteration received a removal that a concurrent write overrules. */
    bool overruled;
    /* The latest causally stable time that any site has reported. */
    int64_t most_settled_ms;
    struct buf reply, text;
};

/* ---- sites.c ---- */
/* Returns the index of the key with this name, and adds a new key to the table. */
uint32_t sites_key(struct sites *s, struct bytes name);
/* Returns the machine's replica of the MODE multi shard, or NULL. */
struct shard *sites_replica(const struct world *w, uint32_t machine);
/* Returns a lasting copy of the write that an effect of this entry stands for. */
const struct write *sites_write_of(struct sites *s, uint32_t entry,
                                   const struct effect *e);
/* Appends a version vector as text. */
void sites_tell_sight(const struct sites *s, const struct sight *seen, struct buf *out);

/* Returns whether version vector `a` includes every write in `b`. */
static inline bool sight_covers(const struct sight *a, const struct sight *b)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (a->n[i] < b->n[i]) return false;
    return true;
}

/* Adds the writes in `more` to the version vector `seen`. */
static inline void sight_add(struct sight *seen, const struct sight *more)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (more->n[i] > seen->n[i]) seen->n[i] = more->n[i];
}

/* ---- sites_requests.c ---- */
/* Returns the client request that caused an effect, and checks Y4 and Y5. `old` is the
 * key's previous value. Returns NULL if writes to this key are not announced by
 * sites_ask(). */
const struct ask *sites_claim(struct sites *s, uint32_t machine, uint32_t entry,
                              const struct effect *e, struct bytes old);
/* Returns whether a site repeats an earlier SETRANGE's value to extend its TTL (site_extend.c). */
bool sites_is_rewrite(const struct sites *s, const struct write *w,
                      const struct effect *e);
/* Logs the effect if --verbose is set. */
void sites_say(struct sites *s, uint32_t machine, const struct effect *e);
/* Fails the run with a message that shows the effect, followed by `why`. */
_Noreturn void sites_fail_effect(struct sites *s, uint32_t machine,
                                 const struct effect *e, const char *why);

/* ---- sites_replies.c ---- */
/* Stores in `out` the expected reply to GET at a site that has seen `seen`. Returns false
 * if the key does not exist there. */
bool sites_shown(const struct sites *s, uint32_t key, const struct sight *seen,
                 int64_t now_ms, struct oracle_item *item, struct buf *out);
/* Reads a key at a site and compares the replies with the expected ones (Y3). */
void sites_look_at(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key);
/* Runs a read command directly on a site and parses the reply into `out`. `arg` follows
 * the key, unless empty. Returns false if the site cannot serve the read now. */
bool sites_ask_site(struct sites *s, struct shard *shard, enum command_id id,
                    const char *key, struct bytes arg, struct parsed_reply *out);
/* Fails the run because the reply `got` differs from the expected reply in s->text. */
void sites_fail_look(struct sites *s, uint32_t machine, const char *key,
                     const char *command, const struct parsed_reply *got);

/* ---- sites_elements.c ---- */
/* Records an effect on a collection key. */
void sites_tell_element(struct sites *s, uint32_t entry, const struct effect *e);
/* Checks Y13 for an effect of a sweep, which is an entry that no client requested. */
void sites_check_sweep(struct sites *s, uint32_t machine, uint32_t entry,
                       const struct effect *e);
/* Returns whether the effect removes an element that this site still shows after it. */
bool sites_is_overruled(struct sites *s, uint32_t machine, uint32_t entry,
                        const struct effect *e);
/* Checks that no element of the key is older than a DEL that the site has seen (Y12). */
void sites_check_cleared(struct sites *s, uint32_t machine, uint32_t key);
/* Checks the site's replies for a collection key, and returns whether the key exists
 * there. */
bool sites_look_at_elements(struct sites *s, uint32_t machine, struct shard *shard,
                            uint32_t key);

/* ---- sites_merges.c ---- */
/* Records a write. `seen` includes the earlier writes of its entry. */
void sites_tell_merge(struct sites *s, uint32_t key, uint32_t entry,
                      const struct sight *seen, const struct effect *e);
/* Checks the site's reply, and returns whether the key exists there. */
bool sites_look_at_merges(struct sites *s, uint32_t machine, struct shard *shard,
                          uint32_t key);
/* Checks that the site finally agrees with the sites before it. */
void sites_check_merges(struct sites *s, uint32_t machine, uint32_t key);
