/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the results of `sennit bench`, and warns when they may be misleading. */
#include "cli/bench/report.h"

#include <stdarg.h>
#include <stdio.h>

#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

static const double ns_per_s = 1e9, ns_per_ms = 1e6, ns_per_us = 1e3;
/* A run with --rate counts as having kept its rate if, at the end, it is behind its
 * sending schedule by less than 1 % of the run's duration, or by less than 50 ms. */
static const double late_fraction_max = 0.01, late_tolerance_ns = 50e6;
/* Above this CPU utilization, the benchmark itself may be the bottleneck. */
static const double cpu_utilization_warn = 0.9;

/* Returns the number of successful requests per second. */
static double bench_result_rate(const struct bench_result *o)
{
    return o->took_ns == 0 ? 0
                           : (double)histogram_count(&o->latency) * ns_per_s / (double)o->took_ns;
}

/* Returns false if a run with --rate ended significantly behind its schedule. */
static bool bench_result_met_target_rate(const struct bench_result *o)
{
    const double late = (double)o->behind_schedule_ns;

    return late < late_tolerance_ns || late < (double)o->took_ns * late_fraction_max;
}

/* Returns the average CPU utilization of the worker threads, from 0 to 1. */
static double worker_cpu_utilization(const struct bench_options *p, const struct bench_result *o)
{
    return o->took_ns == 0 ? 0 : (double)o->cpu_ns / (double)o->took_ns / p->threads;
}

static const struct quantile {
    const char *header, *name;
    double fraction;
} quantiles[] = {{"P50", "p50", 0.5},
                 {"P90", "p90", 0.9},
                 {"P99", "p99", 0.99},
                 {"P99.9", "p999", 0.999},
                 {"MAX", "max", 1}};
enum { N_QUANTILES = sizeof quantiles / sizeof quantiles[0] };

static uint64_t quantile_ns(const struct bench_result *o, uint32_t i)
{
    return quantiles[i].fraction < 1 ? histogram_quantile(&o->latency, quantiles[i].fraction)
                                     : atomic_load(&o->latency.max_ns);
}

/* ---- text output ---- */

enum { POLICY_COLUMNS = 4, COLUMNS = 1 + POLICY_COLUMNS + 3 + N_QUANTILES };
static const char *const policy_keys[POLICY_COLUMNS] = {"mode", "ack", "durability", "read"};

static void add_measurement_row(struct text_table *table, const struct keyspace_measurement *m)
{
    const struct bench_result *o = &m->load;
    const uint64_t errors = atomic_load(&o->errors);

    text_table_addf(table, STYLE_PLAIN, "%s", m->keyspace != NULL ? m->keyspace : "");
    for (uint32_t i = 0; i < POLICY_COLUMNS; i++)
        text_table_add(table,
                       value_text(m->policy.reply == NULL
                                      ? NULL
                                      : value_map_get(m->policy.reply, policy_keys[i])),
                       STYLE_PLAIN);
    text_table_addf(table, STYLE_PLAIN, "%.0f", bench_result_rate(o));
    if (errors > 0)
        text_table_addf(table, STYLE_ERROR, "%llu", (unsigned long long)errors);
    else
        text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
    text_table_addf(table, STYLE_PLAIN, "%.3f", histogram_mean(&o->latency) / ns_per_ms);
    for (uint32_t i = 0; i < N_QUANTILES; i++)
        text_table_addf(table, STYLE_PLAIN, "%.3f", (double)quantile_ns(o, i) / ns_per_ms);
}

static void print_table(const struct bench_options *p, const struct keyspace_measurement *all,
                        uint32_t n)
{
    struct text_column columns[COLUMNS] = {{"KEYSPACE", COLUMN_TEXT}, {"MODE", COLUMN_TEXT},
                                           {"ACK", COLUMN_TEXT},      {"DURABILITY", COLUMN_TEXT},
                                           {"READ", COLUMN_TEXT},     {"PER SECOND", COLUMN_NUMBER},
                                           {"ERRORS", COLUMN_NUMBER}, {"MEAN", COLUMN_NUMBER}};

    for (uint32_t i = 0; i < N_QUANTILES; i++)
        columns[COLUMNS - N_QUANTILES + i] = (struct text_column){quantiles[i].header,
                                                                  COLUMN_NUMBER};
    struct text_table table = text_table_new(columns, COLUMNS);
    for (uint32_t i = 0; i < n; i++)
        add_measurement_row(&table, &all[i]);
    text_table_print(&table, stdout, p->coloured);
    text_table_free(&table);
}

static void print_workload_summary(const struct bench_options *p)
{
    const struct bench_traffic *t = &p->traffic;
    char mix[MIX_TEXT_MAX], distribution[DISTRIBUTION_TEXT_MAX];

    char text[MIX_TEXT_MAX + DISTRIBUTION_TEXT_MAX + 456], max_size_text[32] = "", rate[48] = "";

    if (t->value_max > t->value_min)
        snprintf(max_size_text, sizeof max_size_text, " to %llu", (unsigned long long)t->value_max);
    if (p->rate > 0)
        snprintf(rate, sizeof rate, "; target rate %llu/s%s", (unsigned long long)p->rate,
                 p->open_loop ? ", open loop" : "");
    snprintf(text, sizeof text,
             "%.200s; %llu keys, %s; values of %llu%s bytes; %u client%s, pipeline %u%s; "
             "latency in ms",
             traffic_describe(t, mix), (unsigned long long)t->keys,
             distribution_format(&t->distribution, distribution), (unsigned long long)t->value_min,
             max_size_text, p->clients, p->clients == 1 ? "" : "s", p->pipeline, rate);
    print_wrapped(stdout, terminal_width(), 0, text);
    fputs("\n\n", stdout);
}

/* State for printing the remarks on one measurement below the table. */
struct remarks {
    const struct bench_options *options;
    const struct keyspace_measurement *measurement;
    uint32_t n;
};

PRINTF_LIKE(3, 4)
static void print_remark(struct remarks *remarks, enum text_style style, const char *format, ...)
{
    const bool coloured = remarks->options->coloured && style != STYLE_PLAIN;
    const char *keyspace = remarks->measurement->keyspace;
    va_list args;

    if (remarks->n++ == 0) putchar('\n');
    fputs("  ", stdout);
    if (keyspace != NULL) printf("%s: ", keyspace);
    set_text_style(stdout, coloured, style);
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    set_text_style(stdout, coloured, STYLE_PLAIN);
    putchar('\n');
}

static void print_error_remarks(struct remarks *remarks, const struct error_counts *f,
                                const char *what)
{
    for (uint32_t i = 0; i < f->n; i++)
        print_remark(remarks, STYLE_ERROR, "%llu %s: %s", (unsigned long long)f->items[i].count,
                     what, f->items[i].text);
}

static void print_fill_remarks(struct remarks *remarks)
{
    const struct bench_result *o = &remarks->measurement->fill;
    char rate[UNIT_TEXT_MAX];

    print_remark(remarks, STYLE_PLAIN, "--fill wrote %llu keys in %.1f s (%s)",
                 (unsigned long long)histogram_count(&o->latency), (double)o->took_ns / ns_per_s,
                 format_human_rate(bench_result_rate(o), rate));
    print_error_remarks(remarks, &o->error_counts, "keys may not have been written");
}

static void print_remarks(const struct bench_options *p, const struct keyspace_measurement *m)
{
    struct remarks remarks = {.options = p, .measurement = m};
    const struct bench_result *o = &m->load;
    const double seconds = (double)o->took_ns / ns_per_s;

    if (m->was_filled) print_fill_remarks(&remarks);
    print_error_remarks(&remarks, &o->error_counts, "errors");
    if (o->connections_lost > 0)
        print_remark(&remarks, STYLE_ERROR, "connections broke %llu times",
                     (unsigned long long)o->connections_lost);
    if (o->misses > 0)
        print_remark(&remarks, STYLE_WARNING, "%llu misses (no such key)%s",
                     (unsigned long long)o->misses,
                     p->fill ? "" : "; use --fill to write all keys first");
    if (!bench_result_met_target_rate(o))
        print_remark(&remarks, STYLE_WARNING,
                     "the target rate was not reached: the last requests were %.1f s late",
                     (double)o->behind_schedule_ns / ns_per_s);
    if (worker_cpu_utilization(p, o) > cpu_utilization_warn)
        print_remark(&remarks, STYLE_WARNING,
                     "the benchmark itself was busy %.0f %% of the time; try more --threads",
                     worker_cpu_utilization(p, o) * 100);
    if (o->gave_up)
        print_remark(&remarks, STYLE_ERROR,
                     "gave up after %.1f s because the servers stopped replying", seconds);
    else if (m->was_stopped)
        print_remark(&remarks, STYLE_WARNING, "stopped early, after %.1f s", seconds);
}

/* Prints the latency histogram, with six rows per power of ten and round numbers as
 * limits. */
static void print_histogram(const struct keyspace_measurement *m)
{
    static const double steps[] = {1, 1.5, 2, 3, 5, 7};
    enum { STEPS = sizeof steps / sizeof steps[0], ROWS = STEPS * 11, BAR = 32 };
    const struct histogram *h = &m->load.latency;
    const uint64_t total = histogram_count(h);
    uint64_t counts[ROWS], count_max = 1, seen = 0;
    double limits[ROWS], power = ns_per_us;

    for (uint32_t i = 0; i < ROWS; i++) {
        limits[i] = steps[i % STEPS] * power;
        if (i % STEPS == STEPS - 1) power *= 10;
        counts[i] = histogram_count_below(h, (uint64_t)limits[i]) - seen;
        seen += counts[i];
        if (counts[i] > count_max) count_max = counts[i];
    }
    printf("\n  %s%s%10s %12s %9s %9s\n", m->keyspace != NULL ? m->keyspace : "",
           m->keyspace != NULL ? "\n  " : "", "UP TO", "REQUESTS", "SHARE", "TOTAL");
    seen = 0;
    for (uint32_t i = 0; i < ROWS && seen < total; i++) {
        seen += counts[i];
        if (seen == 0) continue;
        const int bar = (int)((counts[i] * BAR + count_max - 1) / count_max);
        printf("  %10.3f %12llu %7.2f %% %7.2f %%  %.*s\n", limits[i] / ns_per_ms,
               (unsigned long long)counts[i], (double)counts[i] * 100 / (double)total,
               (double)seen * 100 / (double)total, bar, "########################################");
    }
}

void bench_report_print_text(const struct bench_options *p,
                             const struct keyspace_measurement *measurements, uint32_t n)
{
    print_workload_summary(p);
    print_table(p, measurements, n);
    for (uint32_t i = 0; i < n; i++)
        print_remarks(p, &measurements[i]);
    for (uint32_t i = 0; i < n && p->histogram; i++)
        print_histogram(&measurements[i]);
}

/* ---- JSON output ---- */

static void add_result_json(struct buf *doc, const struct bench_result *o)
{
    const struct error_counts *f = &o->error_counts;

    json_add_fixed(doc, "seconds", 6, (double)o->took_ns / ns_per_s);
    json_add_uint(doc, "requests", histogram_count(&o->latency));
    json_add_fixed(doc, "rate", 1, bench_result_rate(o));
    json_add_uint(doc, "errors", atomic_load(&o->errors));
    json_open(doc, "error_kinds", '[');
    for (uint32_t i = 0; i < f->n; i++) {
        json_open(doc, NULL, '{');
        json_add_str(doc, "code", f->items[i].code);
        json_add_str(doc, "text", f->items[i].text);
        json_add_uint(doc, "count", f->items[i].count);
        json_close(doc, '}');
    }
    json_close(doc, ']');
}

static void add_options_json(struct buf *doc, const struct bench_options *p)
{
    const struct bench_traffic *t = &p->traffic;
    char mix[MIX_TEXT_MAX], distribution[DISTRIBUTION_TEXT_MAX];

    json_add_str(doc, "mix", traffic_describe(t, mix));
    json_add_uint(doc, "clients", p->clients);
    json_add_uint(doc, "threads", p->threads);
    json_add_uint(doc, "pipeline", p->pipeline);
    json_add_uint(doc, "keys", t->keys);
    json_add_uint(doc, "value_bytes_min", t->value_min);
    json_add_uint(doc, "value_bytes_max", t->value_max);
    json_add_str(doc, "distribution", distribution_format(&t->distribution, distribution));
    json_add_uint(doc, "rate_wanted", p->rate);
    json_add_bool(doc, "open_loop", p->open_loop);
}

static void add_measurement_json(struct buf *doc, const struct bench_options *p,
                                 const struct keyspace_measurement *m)
{
    const struct bench_result *o = &m->load;

    json_open(doc, NULL, '{');
    json_add_str(doc, "keyspace", m->keyspace);
    json_add_map(doc, "policy", m->policy.reply);
    add_options_json(doc, p);
    if (m->was_filled) {
        json_open(doc, "fill", '{');
        add_result_json(doc, &m->fill);
        json_add_bool(doc, "complete", atomic_load(&m->fill.errors) == 0);
        json_close(doc, '}');
    } else {
        json_add_null(doc, "fill");
    }
    add_result_json(doc, o);
    json_add_uint(doc, "misses", o->misses);
    json_add_uint(doc, "connections_lost", o->connections_lost);
    json_add_bool(doc, "rate_kept", bench_result_met_target_rate(o));
    json_add_bool(doc, "complete", !o->gave_up && !m->was_stopped);
    json_add_fixed(doc, "cpu_seconds", 3, (double)o->cpu_ns / ns_per_s);
    json_open(doc, "latency_us", '{');
    json_add_fixed(doc, "mean", 1, histogram_mean(&o->latency) / ns_per_us);
    for (uint32_t i = 0; i < N_QUANTILES; i++)
        json_add_fixed(doc, quantiles[i].name, 1, (double)quantile_ns(o, i) / ns_per_us);
    json_close(doc, '}');
    json_close(doc, '}');
}

void bench_report_print_json(const struct bench_options *p,
                             const struct keyspace_measurement *measurements, uint32_t n)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '[');
    for (uint32_t i = 0; i < n; i++)
        add_measurement_json(&doc, p, &measurements[i]);
    json_close(&doc, ']');
    json_print_line(stdout, &doc);
}
