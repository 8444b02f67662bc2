/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes geographic positions as sorted set scores, in the same way as Redis.
 *
 * Longitude and latitude are each divided into 2^26 steps. A score interleaves the bits
 * of the two step numbers, starting with longitude. A cell is an aligned square of 2^n by
 * 2^n steps, and all points in a cell form one range of scores.
 *
 * Angles are in degrees and lengths in metres. The earth is treated as a sphere. */
#pragma once

#include "base/bytes.h"

struct geo_point {
    double longitude, latitude;
};

struct geo_area {
    struct geo_point centre;
    bool is_box;
    /* Size of the area in metres. For a circle, both are the diameter. */
    double width, height;
};

struct score_range {
    double from, to; /* `to` is exclusive. */
};

enum { GEOHASH_TEXT_LEN = 11, GEOHASH_CELLS_MAX = 16, GEOHASH_RANGES_MAX = GEOHASH_CELLS_MAX + 1 };

/* Returns whether the position can be encoded. The polar regions cannot. */
bool geohash_can_encode(struct geo_point p);
/* Returns the score for a position. */
int64_t geohash_encode(struct geo_point p);
/* Returns the position for a score. Any score is accepted. */
struct geo_point geohash_decode(double score);
/* Writes the standard base-32 geohash string for a position. */
void geohash_format(struct geo_point p, uint8_t out[GEOHASH_TEXT_LEN]);
/* Returns the great-circle distance between two positions in metres. */
double geohash_distance(struct geo_point a, struct geo_point b);

/* Returns whether the position is inside the area. If so, sets *distance to its distance
 * from the centre. */
bool geohash_is_within(const struct geo_area *a, struct geo_point p, double *distance);
/* Computes sorted, non-overlapping score ranges that together contain all points of the
 * area. Returns the number of ranges. */
uint32_t geohash_covering_ranges(const struct geo_area *a,
                                 struct score_range out[GEOHASH_RANGES_MAX]);
