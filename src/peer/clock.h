/* SPDX-License-Identifier: Apache-2.0 */
/* clock - the time of day that the servers of a cluster agree on.  Keys expire by it, whoever
 * leads, and TIME tells it.
 *
 *     time = monotonic clock + offset
 *
 *     monotonic clock  ──► clock_time(), each turn         ──► the time
 *     own wall clock   ──┐
 *     words of others  ──┴► clock_agree(), once a second   ──► offset, state
 *
 * No wall clock is believed alone: an hour's error of one would remove every key that has a
 * deadline, at all servers.  Each server says what its wall clock shows, and what it takes for
 * the time; what the middle one of them shows is agreed on.
 *
 * C1  Once agreed, the time follows the middle of the wall clocks, by a hundredth of what passes:
 *     clients of locks allow for as much, and half a second is made good within a minute.  So it
 *     does not run back.
 * C2  It does not follow one that is further from it than the bound (--max-clock-skew): then another
 *     is in the middle.  If they are many it follows for up to a minute, which a leap second needs,
 *     or the first word of NTP after a boot; and no further.  Whether they are right only an operator
 *     can know: servers that are all stopped, and started anew, take the time from their wall clocks.
 * C3  It leaps only to the time that others have: as a server starts, or when its monotonic clock
 *     stood still, as that of a virtual machine that was paused.
 * C4  Nothing is agreed before a majority of the members was heard, this server counted; and the
 *     time that one of them knows goes before all wall clocks.  Where no majority of these agree
 *     the earliest counts that is not before what had been agreed on when this server
 *     ended: a key that is removed late does no harm.
 * C5  Without a majority the time goes on, and follows the own wall clock slowly, within the bound.
 * C6  The first messages may have been delayed, so the first agreed time may be too early.  For ten
 *     seconds after that agreement the time jumps forward when faster messages show a later time.
 *
 * How a word is judged.  It is late when it comes, so the clock seems behind by the time that it
 * was under way: the best one of the last minute counts, which was the fastest.  That a clock was
 * set since then, or that another life speaks, shows in its distance to the monotonic clock there.
 *
 * Units   ms; offsets are to the monotonic clock of this server, which `now` is
 * Limits  CLOCKS_MAX members
 */
#pragma once

#include "base/ids.h"

enum { CLOCKS_MAX = 512 };

/* A server's word about its clocks; each from 0 to below CLOCK_MS_END. */
#define CLOCK_MS_END (INT64_C(1) << 50)
struct clock_word {
    int64_t now_ms;  /* monotonic */
    int64_t wall_ms; /* its own wall clock */
    int64_t time_ms; /* what it takes for the time */
    bool agreed;     /* ... and that is agreed on */
    bool off;        /* its wall clock is, in its own eyes: CLOCK_OFF */
};

/* Another server's clocks, by its words. */
struct clock_heard {
    struct instant at; /* of the last word; 0: none came */
    /* Offset of its wall clock, at least: the best since `since`, and of the half minute
     * before. */
    int64_t wall_ms[2];
    struct instant since;
    int64_t set_ms;  /* how far that is ahead of its own monotonic clock */
    int64_t time_ms; /* how far its time is ahead of its wall clock */
    bool agreed, off;
};

/* All clocks of the members, gathered for one clock_agree(). */
struct clock_poll {
    int64_t walls[CLOCKS_MAX], times[CLOCKS_MAX]; /* offsets */
    uint32_t n_walls, n_times;
};

enum clock_state {
    CLOCK_UNKNOWN = 0, /* nothing was agreed on yet */
    CLOCK_GOOD,
    CLOCK_OFF,   /* the own wall clock is further from the middle one than the bound */
    CLOCK_APART, /* it is not, and the time is so far from it that it does not follow */
};

struct clock {
    int64_t offset_ms; /* of the time */
    int64_t wall_ms;   /* of the own wall clock */
    int64_t last_ms;   /* the time that was told last */
    int64_t past_ms;   /* it was as late before this server started; 0: not known */
    struct instant turned;
    struct instant until;   /* more clocks are waited for; once agreed it means nothing */
    struct instant settled; /* C6 applies until then; 0: nothing was agreed on yet */
    bool agreed;
    bool from_walls; /* no other server knew the time at the first agreement */
    bool many;       /* a majority was heard */
    enum clock_state state;
    int64_t ahead_ms; /* the own wall clock, of the middle one */
    int64_t apart_ms; /* the time, of the same */
};

void clock_begin(struct clock *c, struct instant now, struct wall wall);

/* Notes what the own wall clock shows, and returns the time.  All that a turn pays. */
static inline struct wall clock_time(struct clock *c, struct instant now,
                                     struct wall wall)
{
    const int64_t now_ms = (int64_t)(now.ns / MS_NS), ms = now_ms + c->offset_ms;

    c->wall_ms = wall.ms - now_ms;
    if (ms > c->last_ms) c->last_ms = ms;
    return (struct wall){c->last_ms};
}

struct clock_word clock_say(const struct clock *c, struct instant now);
void clock_hear(struct clock_heard *h, struct instant now, const struct clock_word *word);

/* The offset of its wall clock: the truth is later by no more than the fastest word took. */
static inline int64_t clock_heard_wall(const struct clock_heard *h)
{
    return h->wall_ms[0] > h->wall_ms[1] ? h->wall_ms[0] : h->wall_ms[1];
}

/* Of each other member that was heard lately; then clock_agree().  `members`: all that there
 * are, with this server; 0: there is no cluster yet. */
void clock_poll_add(struct clock_poll *p, const struct clock_heard *h);
void clock_agree(struct clock *c, struct instant now, struct clock_poll *p,
                 uint32_t members, int64_t bound_ms);

/* Returns whether the agreed time may still jump forward (C6). */
static inline bool clock_settles(const struct clock *c, struct instant now)
{
    return now.ns < c->settled.ns;
}

/* Whether it is too early to say that a deadline has passed. */
static inline bool clock_waits(const struct clock *c, struct instant now)
{
    return !c->agreed && now.ns < c->until.ns;
}
