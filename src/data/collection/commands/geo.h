/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the helpers that geo.c and geo_search.c share. Private to src/data. */
#pragma once

#include "data/collection/commands/geohash.h"
#include "data/collection/commands/zset.h"

/* Parses a longitude and latitude starting at argument `at`. Returns false after replying
 * with an error. */
bool geo_parse_point(const struct command_call *call, uint32_t at, struct geo_point *out);
/* Parses the unit in argument `at` and sets *metres to its length. Returns false after
 * replying with an error. */
bool geo_parse_unit(const struct command_call *call, uint32_t at, double *metres);

/* Finds the position of a member, and returns whether the member exists. */
bool geo_find_member(struct elements *e, struct bytes member, struct geo_point *out);
/* Replies with the array [longitude, latitude]. */
void geo_reply_point(struct reply *reply, struct geo_point p);
/* Replies with a distance as text with four decimal places. */
void geo_reply_distance(struct reply *reply, double distance);
