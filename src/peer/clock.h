/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the cluster time: the time of day that the servers agree on. Keys expire by
 * the cluster time on every leader, and TIME returns it. This module does no I/O.
 *
 *      cluster time = monotonic clock + offset
 *
 *      monotonic clock    ──► clock_cluster_time(), each iteration      ──► cluster time
 *      own wall clock     ──┐
 *      others' readings   ──┴► clock_update_cluster_time(), once a second     ──► offset, state
 *
 * No single wall clock is trusted, because one clock that is an hour ahead would expire
 * keys early on all servers. Each server sends a reading (struct clock_reading) with its
 * wall clock and its cluster time, and the servers follow the median.
 *
 *  C1  Once agreed, the cluster time moves toward the median wall clock by at most 1% of
 *      the elapsed time. Lock clients allow for that much drift, and half a second is
 *      corrected within a minute. So the time does not run backward.
 *  C2  A single clock that is off by more than --max-clock-skew is not followed, because
 *      it is not the median. If the median itself moves, the time follows a difference of
 *      up to a minute, which covers a leap second or the first NTP update after a boot. A
 *      larger difference needs an operator: after all servers are stopped and restarted,
 *      they take the time from their wall clocks.
 *  C3  The time jumps only to the cluster time of other servers: at startup, or after the
 *      monotonic clock stood still, as in a paused virtual machine.
 *  C4  The first agreement needs readings from a majority, counting this server. A
 *      cluster time that another server already has takes precedence over all wall
 *      clocks. If no majority of wall clocks agree, the earliest clock that is not before
 *      the last saved cluster time is used, because expiring a key late is harmless.
 *  C5  Without a majority the time keeps running, and slowly follows the local wall clock
 *      if that is within --max-clock-skew.
 *  C6  The first messages may have been delayed, so the first agreed time may be too
 *      early. For ten seconds after that agreement the time jumps forward when faster
 *      messages show a later time.
 *  C7  Such a delay also makes the local clock appear to be ahead, by at most the time
 *      since the start. If the delay could explain a difference of more than
 *      --max-clock-skew, the server waits for further readings before it agrees. Other
 *      starting servers would otherwise adopt its early time.
 *
 * Network delay makes a remote clock appear to be behind. So the least delayed reading of
 * roughly the last minute is used. Older readings are discarded when the difference
 * between the sender's wall clock and monotonic clock changes, which means that the clock
 * was set or the server restarted. The next readings may all be delayed, for example if
 * this server was paused. So the time does not jump backward until a later reading arrives.
 *
 * All values are in milliseconds. An offset is relative to this server's monotonic clock
 * (`now`). At most CLOCKS_MAX members are supported. */
#pragma once

#include "base/ids.h"

enum { CLOCKS_MAX = 512 };

/* A reading of a server's clocks, as sent to other servers. Each value is at least 0 and
 * less than CLOCK_MS_END. */
#define CLOCK_MS_END (INT64_C(1) << 50)
struct clock_reading {
    int64_t monotonic_ms; /* The sender's monotonic clock. */
    int64_t wall_ms;      /* The sender's wall clock. */
    /* The sender's cluster time: the time of day that the servers agree on. */
    int64_t cluster_time_ms;
    bool is_agreed; /* The sender's cluster time has been agreed with other servers. */
    bool is_skewed; /* The sender considers its own wall clock wrong (CLOCK_SKEWED). */
};

/* An estimate of another server's clocks, based on its readings. */
struct clock_estimate {
    struct instant received_at; /* When the last reading arrived, or 0 if none has. */
    /* Lower bounds for that server's wall clock minus this server's monotonic clock.
     * Element 0 comes from the least delayed reading since `period_start`, and element 1 from
     * the least delayed reading of the preceding 30 seconds. */
    int64_t wall_offset_ms[2];
    struct instant period_start;
    /* After the older readings were discarded, the estimate is provisional until a reading arrives
     * at this time or later. */
    struct instant provisional_until;
    /* A change of this value means that the other server's wall clock was set or that the server
     * restarted. */
    int64_t wall_minus_monotonic_ms;
    /* How far the other server's cluster time (the time of day that the servers agree on)
     * is ahead of its own wall clock. */
    int64_t cluster_minus_wall_ms;
    bool is_agreed, is_skewed;
};

/* The clocks of all members, collected for one call of clock_update_cluster_time(). */
struct clock_samples {
    /* The members' wall clocks and cluster times, each sorted, and each stored as an
     * offset from this server's monotonic clock. */
    int64_t walls[CLOCKS_MAX], times[CLOCKS_MAX];
    uint32_t n_walls, n_times;
    bool has_provisional; /* An estimate is provisional, and so may be much too early. */
    /* The network delay of the nearest other member. The local wall clock appears to be ahead of
     * every other clock by at least this much. */
    int64_t delay_ms;
};

enum clock_state {
    /* No cluster time has been agreed yet. */
    CLOCK_UNKNOWN = 0,
    CLOCK_GOOD,
    /* The local wall clock differs from the median by more than --max-clock-skew. */
    CLOCK_SKEWED,
    /* The local wall clock matches the median of all servers. But the agreed cluster time
     * is too far from that median to be corrected gradually, so an operator must restart
     * all servers (C2 at the top of this file). */
    CLOCK_DIVERGED,
};

struct clock {
    int64_t offset_ms;      /* The cluster time minus the monotonic clock. */
    int64_t wall_offset_ms; /* The local wall clock minus the monotonic clock. */
    /* The cluster time that clock_cluster_time() last returned. It keeps the result from going
     * backward. */
    int64_t last_ms;
    /* The cluster time saved before the last restart, or 0 if unknown. */
    int64_t saved_ms;
    struct instant adjusted_at;
    /* Time at which this server stops waiting for other servers' clock readings to agree on the
     * first cluster time. */
    struct instant wait_until;
    struct instant started_at;
    /* Until this time, the newly agreed cluster time may still jump forward, because the
     * first clock readings may have been delayed (C6 at the top of this file). 0 before
     * the first agreement. */
    struct instant settling_until;
    bool is_agreed;
    /* The first cluster time was taken from the median wall clock, because no other
     * server had a cluster time yet. */
    bool is_from_wall_clocks;
    bool has_majority; /* Clock readings from a majority of the servers have arrived. */
    enum clock_state state;
    /* The local wall clock minus the median of all servers' wall clocks. */
    int64_t wall_skew_ms;
    /* The agreed cluster time minus the median of all servers' wall clocks. */
    int64_t cluster_skew_ms;
};

/* Initializes the clock. The cluster time starts at the local wall clock. */
void clock_init(struct clock *c, struct instant now, struct wall_time wall);

/* Records the local wall clock and returns the cluster time. Called in every event loop
 * iteration; all other clock work runs less often. */
static inline struct wall_time clock_cluster_time(struct clock *c, struct instant now,
                                                  struct wall_time wall)
{
    const int64_t now_ms = (int64_t)(now.ns / NS_PER_MS), ms = now_ms + c->offset_ms;

    c->wall_offset_ms = wall.ms - now_ms;
    if (ms > c->last_ms) c->last_ms = ms;
    return (struct wall_time){c->last_ms};
}

/* Returns a reading of this server's clocks, to be sent to the other servers. */
struct clock_reading clock_read(const struct clock *c, struct instant now);
/* Updates the estimate `h` of another server's clocks with a received reading. */
void clock_update_estimate(struct clock_estimate *h, struct instant now,
                           const struct clock_reading *reading);

/* Returns the estimate of another server's wall clock, as an offset from this server's
 * monotonic clock. The true value is later by at most the network delay of the fastest
 * reading. */
static inline int64_t clock_estimate_wall_offset(const struct clock_estimate *h)
{
    return h->wall_offset_ms[0] > h->wall_offset_ms[1] ? h->wall_offset_ms[0]
                                                       : h->wall_offset_ms[1];
}

/* Adds the local wall clock to `p`, and returns the median wall clock as an offset from this
 * server's monotonic clock. */
int64_t clock_median_wall_offset(const struct clock *c, struct clock_samples *p);

/* Adds another server's clocks to `p`, which collects the input for clock_update_cluster_time().
 * Call this for each server with a recent clock reading, then call clock_update_cluster_time(). */
void clock_samples_add(struct clock_samples *p, const struct clock_estimate *h);
/* Updates the cluster time and the clock state from the other servers' clocks, which are
 * collected in `p`. `members` is the cluster size including this server, or 0 if there is
 * no cluster yet. `skew_max_ms` is --max-clock-skew. */
void clock_update_cluster_time(struct clock *c, struct instant now, struct clock_samples *p,
                               uint32_t members, int64_t skew_max_ms);

/* Returns whether the cluster time was first agreed so recently that it may still jump
 * forward. The first clock readings may have been delayed, and faster ones correct the
 * time (C6 at the top of this file). */
static inline bool clock_is_settling(const struct clock *c, struct instant now)
{
    return now.ns < c->settling_until.ns;
}

/* Returns whether this server is still waiting for the other servers' clock readings, and
 * so must not expire keys yet. */
static inline bool clock_is_waiting(const struct clock *c, struct instant now)
{
    return !c->is_agreed && now.ns < c->wait_until.ns;
}
