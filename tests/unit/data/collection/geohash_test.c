/* SPDX-License-Identifier: Apache-2.0 */
/* Tests geohash_covering_ranges(), which returns the ranges of sorted-set scores that a geo search
 * must scan for a circle or a box. */
#include "unit.h"

#include "base/prng.h"
#include "data/collection/commands/geohash.h"

static double random_between(struct prng *prng, double low, double high)
{
    return low + (high - low) * (double)prng_below(prng, 1001) / 1000;
}

static uint32_t count_ranges_containing(const struct geo_area *a, double score)
{
    struct score_range ranges[GEOHASH_RANGES_MAX];
    uint32_t found = 0;

    for (uint32_t i = geohash_covering_ranges(a, ranges); i-- > 0;)
        found += ranges[i].from <= score && score < ranges[i].to;
    return found;
}

/* Each search area is sized so that the point lies exactly on its edge. Sizes range from
 * a few metres to half the earth, and areas may cross the poles and the date line. */
static void ranges_contain_each_point_of_area_once(void **state)
{
    struct prng prng = prng_seed(1);
    uint32_t n_checked = 0;

    (void)state;
    for (uint32_t i = 0; i < 50000; i++) {
        const double offset_max = 180.0 / (1 << i % 23);
        struct geo_point p = {random_between(&prng, -180, 180),
                              random_between(&prng, -85.05112878, 85.05112878)};
        struct geo_area a = {
            .centre = {p.longitude + random_between(&prng, -offset_max, offset_max),
                       p.latitude + random_between(&prng, -offset_max, offset_max)},
            .is_box = i % 2};
        double distance;

        if (a.centre.longitude > 180) a.centre.longitude -= 360;
        if (!geohash_can_encode(a.centre)) continue;
        const double score = (double)geohash_encode(p);
        p = geohash_decode(score);
        const struct geo_point same_latitude = {a.centre.longitude, p.latitude};
        a.width = 2 * geohash_distance(a.is_box ? same_latitude : a.centre, p);
        a.height = 2 * geohash_distance(a.centre, a.is_box ? same_latitude : p);
        assert_true(geohash_is_within(&a, p, &distance));
        assert_int_equal(count_ranges_containing(&a, score), 1);
        n_checked++;
    }
    assert_true(n_checked > 40000);
}

static void ranges_exclude_points_well_outside_area(void **state)
{
    const struct geo_area a = {{0, 0}, false, 1000, 1000};

    (void)state;
    assert_int_equal(
        count_ranges_containing(&a, (double)geohash_encode((struct geo_point){0.01, 0})), 0);
    assert_int_equal(
        count_ranges_containing(&a, (double)geohash_encode((struct geo_point){0, -0.01})), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ranges_contain_each_point_of_area_once),
        cmocka_unit_test(ranges_exclude_points_well_outside_area),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
