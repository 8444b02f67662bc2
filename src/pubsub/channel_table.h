/* SPDX-License-Identifier: Apache-2.0 */
/* A struct channel_table holds the channels and patterns that the clients of one server
 * subscribe to, with the number of subscribers of each. The struct owns its channels.
 *
 * Finding a channel by name takes logarithmic time. Counting the receivers of a message
 * tests every pattern. */
#pragma once

#include "base/glob/glob.h"
#include "base/hmap.h"
#include "base/omap.h"
#include "data/command.h"

/* A channel or a pattern. */
struct pubsub_channel {
    struct pubsub_channel *next; /* The next channel at the same position. */
    struct pubsub_channel *next_pattern, **prev_pattern;
    enum subscription_kind kind;
    uint32_t n_subscribers;
    /* This server's subscribers of the channel: maps a connection id to its struct subscription.
     * Empty in the copies of other servers' subscriptions. */
    struct hmap local_subscriptions;
    /* Sequence number of the subscription change that gave the channel its first
     * subscriber. A server numbers all changes to its subscriptions. */
    uint64_t first_change;
    /* A server numbers all changes to its subscriptions. This is the number of the last
     * change to this channel's subscriber count. */
    uint64_t last_change;
    struct glob *glob; /* For CHANNEL_PATTERN, the prepared pattern. Otherwise NULL. */
    uint32_t len;
    uint8_t name[];
};

struct channel_table {
    struct mem *mem;
    /* Maps a position, which is the kind followed by a hash of the name, to the first channel at
     * that position. Unlike a hash table, the tree grows in small steps. NULL if it is empty. */
    struct omap *by_position;
    struct pubsub_channel *patterns;
    uint64_t pattern_bytes; /* The length of all patterns. */
    struct pattern_search { /* The progress of channel_table_next_match(). */
        bool has_begun;
        bool is_matching;            /* The match of the pattern `next` has begun. */
        struct pubsub_channel *next; /* NULL after the last pattern. */
    } search;
    uint64_t n_channels[N_CHANNEL_KINDS]; /* The number of channels of each kind. */
    struct channel_table *next_discarded; /* See pubsub.discarded_channels. */
};

static inline struct bytes channel_name(const struct pubsub_channel *c)
{
    return (struct bytes){c->name, c->len};
}

/* Returns an empty table. */
struct channel_table channel_table_new(struct mem *mem);
/* Returns the channel or pattern with this name, or NULL. */
struct pubsub_channel *channel_table_find(const struct channel_table *r,
                                          enum subscription_kind kind, struct bytes name);
/* Returns the number of subscribers that would receive a message, by name or by pattern. Adds the
 * number of pattern matching steps (base/glob/glob.h) to *spent. */
uint64_t channel_table_count_subscribers(const struct channel_table *r, enum subscription_kind kind,
                                         struct bytes name, uint64_t *spent);
/* Returns roughly the most work that it takes to match all patterns against a name. */
uint64_t channel_table_estimate_steps(const struct channel_table *r, size_t name_len);
/* Finds the next pattern that matches `name`, and returns GLOB_MATCH with the pattern in *found.
 * Returns GLOB_UNDECIDED when *spent reaches `budget`. Call again with the same `name` and `match`
 * until the result is GLOB_MISMATCH. Patterns may be added and removed between the calls. */
enum glob_result channel_table_next_match(struct channel_table *r, struct bytes name,
                                          struct glob_search *match, uint64_t *spent,
                                          uint64_t budget, const struct pubsub_channel **found);
/* Adds a channel, which must not exist yet. */
struct pubsub_channel *channel_table_add(struct channel_table *r, enum subscription_kind kind,
                                         struct bytes name);
/* Removes and frees a channel. */
void channel_table_remove(struct channel_table *r, struct pubsub_channel *c);
/* Moves all channels from `from` to `to`, which must be empty. */
void channel_table_move(struct channel_table *to, struct channel_table *from);
/* Removes at most `channels_max` channels. Returns true if no channel is left. */
bool channel_table_clear(struct channel_table *r, uint32_t channels_max);
/* Returns the first channel at or after *position and stores its position, or returns NULL and
 * stores UINT64_MAX. A channel has the same position in all tables. */
struct pubsub_channel *channel_table_seek(const struct channel_table *r, uint64_t *position);

/* Returns the lowest position that a channel of this kind can have. */
static inline uint64_t channel_table_first_position(unsigned kind)
{
    return (uint64_t)kind << 62;
}

/* Returns whether the pattern `c` matches `name`, and adds the work to *spent. */
static inline bool channel_pattern_matches(const struct pubsub_channel *c, struct bytes name,
                                           uint64_t *spent)
{
    const uint64_t before = c->glob->steps;
    const bool matches = glob_matches_text(c->glob, name);

    *spent += c->glob->steps - before;
    return matches;
}
