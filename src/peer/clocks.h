/* SPDX-License-Identifier: Apache-2.0 */
/* clocks - servers tell each other what their clocks show, and each has the time of day
 * from that: C1 to C5, clock.h. */
#pragma once

#include "context/context.h"

/* The time at a turn's begin, by what the own wall clock shows. */
struct wall clocks_time(struct server *s, struct instant now, struct wall wall);
int64_t clocks_own_ms(const struct server *s); /* what that shows now */
void clocks_tell(struct server *s, struct server_id to);
MUST_USE bool clocks_message(struct server *s, struct server_id from,
                             struct bytes body); /* false: malformed */
void clocks_on_iteration(struct server *s);      /* now and then */
void clocks_load(struct server *s);              /* at the start */
bool clocks_job_done(struct server *s,
                     const struct kv_job *job); /* false: no job of it */
void clocks_free(struct server *s);
/* Whether it is not known yet which deadlines have passed. */
bool clocks_wait(struct server *s);
/* Whether a server's wall clock is outside of --max-clock-skew: it leads only where no other
 * can, and is not to be asked what came first. */
bool clocks_off(const struct server *s, struct server_id id);
/* The same for people, as this server knows it; empty: all is well. */
enum { CLOCKS_PROBLEM_MAX = 120 };
void clocks_problem(const struct server *s, struct server_id id,
                    char out[CLOCKS_PROBLEM_MAX]);
const struct clock *clocks_own(const struct server *s); /* for INFO */
