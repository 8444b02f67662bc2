/* SPDX-License-Identifier: Apache-2.0 */
/* geohash - points on the earth as the scores of a sorted set, as Redis has them.
 *
 * Longitude and latitude are each cut into 2^26 steps, and a score has their bits in turn, the longitude's first.
 * So all points of a cell, which is a square of 2^n steps, are one range of scores.
 *
 * Units    degrees and metres; the earth is a sphere
 */
#pragma once

#include "base/bytes.h"

struct point {
    double longitude, latitude;
};

struct area {
    struct point centre;
    bool is_box;
    double width, height; /* of a circle both are its diameter */
};

struct score_range {
    double from, to; /* without `to` */
};

enum {
    GEOHASH_TEXT = 11,
    GEOHASH_CELLS_MAX = 16,
    GEOHASH_RANGES_MAX = GEOHASH_CELLS_MAX + 1
};

bool geohash_takes(struct point p); /* the poles are left out */
int64_t geohash_score(struct point p);
struct point geohash_point(double score); /* of any score */
void geohash_text(struct point p,
                  uint8_t out[GEOHASH_TEXT]); /* the common form, in base 32 */
double geohash_distance(struct point a, struct point b);

/* If so, `distance` is that from the centre. */
bool geohash_is_within(const struct area *a, struct point p, double *distance);
/* Ranges that hold all points of the area, in order and without overlap; how many. */
uint32_t geohash_cover(const struct area *a, struct score_range out[GEOHASH_RANGES_MAX]);
