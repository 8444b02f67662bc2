/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the writer of the Prometheus text format, and the histogram buckets. */
#include "admin/prometheus.h"

#include "mem_test_alloc.h"
#include "unit.h"

#include <string.h>

static void label_values_are_escaped(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct prometheus p = prometheus_new(&out);

    prometheus_start_family(&p, "empty", "gauge", "has no samples");
    prometheus_start_family(&p, "m", "gauge", "help");
    const size_t mark = prometheus_push_label(&p, "a",
                                              BYTES_OF("\"} 1\n\\ \xc3\xa9\xff\x1b\0\xc3"));
    prometheus_push_label(&p, "b", BYTES_OF(""));
    prometheus_write_seconds(&p, 12000500000);
    prometheus_pop_labels(&p, mark);
    prometheus_write_seconds(&p, 0);
    buf_put_u8(&out, 0);
    assert_string_equal(
        (const char *)out.at,
        "# HELP m help\n# TYPE m gauge\n"
        "m{a=\"\\\"} 1\\n\\\\ \xc3\xa9\\\\xff\\\\x1b\\\\x00\\\\xc3\",b=\"\"} 12.0005\n"
        "m 0\n");
    prometheus_free(&p);
    buf_free(&out);
    assert_int_equal(mem.used, 0);
}

static void histogram_bucket_includes_its_limit(void **state)
{
    (void)state;
    for (uint32_t i = 0; i + 1 < HISTOGRAM_BUCKETS; i++) {
        struct duration_histogram h = {0};
        histogram_add(&h, histogram_limit_ns(i), 2);
        histogram_add(&h, histogram_limit_ns(i) + 1, 3);
        assert_int_equal(h.buckets[i], 2);
        assert_int_equal(h.buckets[i + 1], 3);
        assert_int_equal(h.sum_ns, 5 * histogram_limit_ns(i) + 3);
    }
}

static void buckets_are_written_cumulatively(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct prometheus p = prometheus_new(&out);
    struct duration_histogram h = {0};

    histogram_add(&h, 0, 1);
    histogram_add(&h, 70000, 2);
    histogram_add(&h, UINT64_C(3600000000000), 1);
    prometheus_start_family(&p, "h", "histogram", "help");
    prometheus_write_histogram(&p, &h);
    buf_put_u8(&out, 0);
    const char *text = (const char *)out.at;
    assert_non_null(strstr(text, "\nh_bucket{le=\"0.00005\"} 1\nh_bucket{le=\"0.0001\"} 3\n"));
    assert_non_null(strstr(text, "\nh_bucket{le=\"6.5536\"} 3\nh_bucket{le=\"+Inf\"} 4\n"
                                 "h_sum 3600.00014\nh_count 4\n"));
    prometheus_free(&p);
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(label_values_are_escaped),
        cmocka_unit_test(histogram_bucket_includes_its_limit),
        cmocka_unit_test(buckets_are_written_cumulatively),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
