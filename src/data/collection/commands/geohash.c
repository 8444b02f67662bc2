/* SPDX-License-Identifier: Apache-2.0 */
/* Converts between positions and scores, computes distances, and finds the score ranges
 * that cover an area. */
#include "data/collection/commands/geohash.h"

#include <math.h>
#include <stdlib.h>

enum { STEP_BITS = 26, STEPS = 1 << STEP_BITS };

#define LONGITUDE_MAX 180.0
/* The latitude at which the square Web Mercator map ends. As in Redis, positions nearer
 * to a pole cannot be stored. */
#define LATITUDE_MAX 85.05112878
#define EARTH_RADIUS 6372797.560856
#define DEGREE (3.14159265358979323846 / 180)

static double clamp_magnitude(double v, double max)
{
    return v < -max ? -max : v > max ? max : v;
}

/* ---- Scores ---- */

static uint32_t degrees_to_step(double degrees, double max)
{
    return (uint32_t)((degrees + max) / (2 * max) * STEPS);
}

static double step_to_degrees(uint32_t step, double max)
{
    const double low = (double)step / STEPS * (2 * max) - max;
    const double high = ((double)step + 1) / STEPS * (2 * max) - max;

    return clamp_magnitude((low + high) / 2, max);
}

/* Masks of alternating runs of ones and zeros, with run lengths 1, 2, 4, ... 32. */
static const uint64_t interleave_masks[] = {0x5555555555555555, 0x3333333333333333,
                                            0x0f0f0f0f0f0f0f0f, 0x00ff00ff00ff00ff,
                                            0x0000ffff0000ffff, 0x00000000ffffffff};

/* Moves bit n to bit 2n. */
static uint64_t spread_bits(uint64_t v)
{
    for (int i = 4; i >= 0; i--)
        v = (v | v << (1 << i)) & interleave_masks[i];
    return v;
}

/* Moves bit 2n to bit n, which reverses spread_bits(). */
static uint32_t compact_bits(uint64_t v)
{
    v &= interleave_masks[0];
    for (int i = 0; i <= 4; i++)
        v = (v | v >> (1 << i)) & interleave_masks[i + 1];
    return (uint32_t)v;
}

static uint64_t interleave_point(struct geo_point p, double latitude_max)
{
    return spread_bits(degrees_to_step(p.longitude, LONGITUDE_MAX)) << 1 |
           spread_bits(degrees_to_step(p.latitude, latitude_max));
}

bool geohash_can_encode(struct geo_point p)
{
    return fabs(p.longitude) <= LONGITUDE_MAX && fabs(p.latitude) <= LATITUDE_MAX;
}

int64_t geohash_encode(struct geo_point p)
{
    return (int64_t)interleave_point(p, LATITUDE_MAX);
}

struct geo_point geohash_decode(double score)
{
    const uint64_t hash = fabs(score) < 0x1p63 ? (uint64_t)(int64_t)score : 0;

    return (struct geo_point){step_to_degrees(compact_bits(hash >> 1), LONGITUDE_MAX),
                              step_to_degrees(compact_bits(hash), LATITUDE_MAX)};
}

void geohash_format(struct geo_point p, uint8_t out[GEOHASH_TEXT_LEN])
{
    static const uint8_t digits[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    const uint64_t hash = interleave_point(p, 90);

    for (int i = 1; i < GEOHASH_TEXT_LEN; i++)
        out[i - 1] = digits[hash >> (2 * STEP_BITS - 5 * i) & 31];
    /* The hash has 52 bits, too few for the 11th base-32 digit, so that digit is always
     * 0. */
    out[GEOHASH_TEXT_LEN - 1] = '0';
}

/* ---- Areas ---- */

/* Uses the haversine formula. */
double geohash_distance(struct geo_point a, struct geo_point b)
{
    const double from = a.latitude * DEGREE, to = b.latitude * DEGREE;
    const double across = sin((b.longitude * DEGREE - a.longitude * DEGREE) / 2);

    if (across == 0) return EARTH_RADIUS * fabs(to - from);
    const double along = sin((to - from) / 2);
    const double haversine = along * along + cos(from) * cos(to) * across * across;
    return 2 * EARTH_RADIUS * asin(sqrt(clamp_magnitude(haversine, 1)));
}

/* A degree of longitude gets shorter towards the poles. For a box, the east-west distance
 * from the centre is measured along the latitude of `p`. */
bool geohash_is_within(const struct geo_area *a, struct geo_point p, double *distance)
{
    const struct geo_point on_centre_meridian = {a->centre.longitude, p.latitude};

    if (a->is_box && (geohash_distance(on_centre_meridian, a->centre) > a->height / 2 ||
                      geohash_distance(p, on_centre_meridian) > a->width / 2))
        return false;
    *distance = geohash_distance(a->centre, p);
    return a->is_box || *distance <= a->width / 2;
}

/* A bounding box with inclusive ends, in grid steps (2^26 per axis). Longitudes may wrap
 * around the earth. */
struct grid_box {
    uint32_t west, east, south, north;
};

/* Returns the bounding box of an area on the geohash grid. The width is converted to
 * degrees at the latitude nearest to a pole, where it spans the most degrees. Rounding
 * errors are harmless, because a stored position is always in the middle of a grid step
 * and never on its edge. */
static struct grid_box bounding_box(const struct geo_area *a)
{
    const double half_height = a->height / 2 / EARTH_RADIUS / DEGREE;
    const double polar = clamp_magnitude(fabs(a->centre.latitude) + half_height, LATITUDE_MAX);
    const double sine = sin(clamp_magnitude(a->width / 4 / EARTH_RADIUS, 90 * DEGREE)) /
                        cos(polar * DEGREE);
    const double half_width = 2 * asin(clamp_magnitude(sine, 1)) / DEGREE;
    const uint32_t north = degrees_to_step(
        clamp_magnitude(a->centre.latitude + half_height, LATITUDE_MAX), LATITUDE_MAX);
    const uint32_t south = degrees_to_step(
        clamp_magnitude(a->centre.latitude - half_height, LATITUDE_MAX), LATITUDE_MAX);

    return (struct grid_box){
        .west = degrees_to_step(a->centre.longitude - half_width + 360, LONGITUDE_MAX),
        .east = degrees_to_step(a->centre.longitude + half_width + 360, LONGITUDE_MAX),
        .south = south - (south == STEPS),
        .north = north - (north == STEPS),
    };
}

static int compare_range_starts(const void *a, const void *b)
{
    const struct score_range *x = a, *y = b;

    return (x->from > y->from) - (x->from < y->from);
}

uint32_t geohash_covering_ranges(const struct geo_area *a,
                                 struct score_range out[GEOHASH_RANGES_MAX])
{
    struct grid_box b = bounding_box(a);
    uint32_t cells_per_axis = STEPS, n = 0;
    /* Number of scores in one square (cell) of the geohash grid. The loop below enlarges
     * the cells until few enough of them cover the area. */
    double scores = 1;

    while ((uint64_t)(b.east - b.west + 1) * (b.north - b.south + 1) > GEOHASH_CELLS_MAX) {
        b = (struct grid_box){b.west / 2, b.east / 2, b.south / 2, b.north / 2};
        cells_per_axis /= 2;
        scores *= 4;
    }
    for (uint32_t x = b.west; x <= b.east && x - b.west < cells_per_axis; x++)
        for (uint32_t y = b.south; y <= b.north; y++) {
            const double cell = (double)(spread_bits(x % cells_per_axis) << 1 | spread_bits(y));
            out[n++] = (struct score_range){cell * scores, (cell + 1) * scores};
        }
    qsort(out, n, sizeof *out, compare_range_starts);
    /* A point exactly on the eastern or northern edge of the map has a score of 2^52 or
     * more, outside every square of the geohash grid. Add a range for those scores. */
    out[n++] = (struct score_range){0x1p52, 0x1p54};
    return n;
}
