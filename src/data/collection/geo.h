/* SPDX-License-Identifier: Apache-2.0 */
/* geo - what the commands on single points and the searches share.  Private to src/data. */
#pragma once

#include "data/collection/geohash.h"
#include "data/collection/zset.h"

/* Of the arguments from `at` on.  False: it is answered. */
bool geo_point_read(const struct command_call *call, uint32_t at, struct point *out);
bool geo_unit_read(const struct command_call *call, uint32_t at, double *metres);

bool geo_find(struct elements *e, struct bytes member, struct point *out);
void geo_reply_point(struct reply *reply, struct point p);
void geo_reply_distance(struct reply *reply, double distance);
