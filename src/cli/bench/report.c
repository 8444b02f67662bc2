/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the results of `sennit bench`, and warns when they may be misleading. */
#include "cli/bench/report.h"

#include <stdarg.h>
#include <stdio.h>

#include "cli/grid.h"
#include "cli/json.h"
#include "cli/units.h"

static const double ns_per_s = 1e9, ns_per_ms = 1e6, ns_per_us = 1e3;
/* A run with --rate counts as having kept its rate if, at the end, it is behind its
 * sending schedule by less than 1 % of the run's duration, or by less than 50 ms. */
static const double late_share = 0.01, late_min_ns = 50e6;
/* Above this CPU utilization, the benchmark itself may be the bottleneck. */
static const double busy_share = 0.9;

double outcome_rate(const struct outcome *o)
{
    return o->took_ns == 0 ? 0
                           : (double)histogram_count(&o->latency) * ns_per_s / (double)o->took_ns;
}

bool outcome_kept_up(const struct outcome *o)
{
    const double late = (double)o->late_ns;

    return late < late_min_ns || late < (double)o->took_ns * late_share;
}

/* Returns the average CPU utilization of the worker threads, from 0 to 1. */
static double busy(const struct plan *p, const struct outcome *o)
{
    return o->took_ns == 0 ? 0 : (double)o->cpu_ns / (double)o->took_ns / p->threads;
}

static const struct quantile {
    const char *head, *name;
    double share;
} quantiles[] = {{"P50", "p50", 0.5},
                 {"P90", "p90", 0.9},
                 {"P99", "p99", 0.99},
                 {"P99.9", "p999", 0.999},
                 {"MAX", "max", 1}};
enum { QUANTILES = sizeof quantiles / sizeof quantiles[0] };

static uint64_t quantile_ns(const struct outcome *o, uint32_t i)
{
    return quantiles[i].share < 1 ? histogram_quantile(&o->latency, quantiles[i].share)
                                  : atomic_load(&o->latency.max_ns);
}

/* ---- text output ---- */

enum { POLICY_COLUMNS = 4, COLUMNS = 1 + POLICY_COLUMNS + 3 + QUANTILES };
static const char *const policy_keys[POLICY_COLUMNS] = {"mode", "ack", "durability", "read"};

static void put_row(struct grid *g, const struct measurement *m)
{
    const struct outcome *o = &m->load;
    const uint64_t errors = atomic_load(&o->errors);

    grid_putf(g, TONE_PLAIN, "%s", m->keyspace != NULL ? m->keyspace : "");
    for (uint32_t i = 0; i < POLICY_COLUMNS; i++)
        grid_put(
            g,
            value_text(m->policy.reply == NULL ? NULL : value_of(m->policy.reply, policy_keys[i])),
            TONE_PLAIN);
    grid_putf(g, TONE_PLAIN, "%.0f", outcome_rate(o));
    if (errors > 0)
        grid_putf(g, TONE_BAD, "%llu", (unsigned long long)errors);
    else
        grid_put(g, BYTES_OF(""), TONE_PLAIN);
    grid_putf(g, TONE_PLAIN, "%.3f", histogram_mean(&o->latency) / ns_per_ms);
    for (uint32_t i = 0; i < QUANTILES; i++)
        grid_putf(g, TONE_PLAIN, "%.3f", (double)quantile_ns(o, i) / ns_per_ms);
}

static void print_table(const struct plan *p, const struct measurement *all, uint32_t n)
{
    struct grid_column columns[COLUMNS] = {{"KEYSPACE", GRID_TEXT}, {"MODE", GRID_TEXT},
                                           {"ACK", GRID_TEXT},      {"DURABILITY", GRID_TEXT},
                                           {"READ", GRID_TEXT},     {"PER SECOND", GRID_NUMBER},
                                           {"ERRORS", GRID_NUMBER}, {"MEAN", GRID_NUMBER}};

    for (uint32_t i = 0; i < QUANTILES; i++)
        columns[COLUMNS - QUANTILES + i] = (struct grid_column){quantiles[i].head, GRID_NUMBER};
    struct grid g = grid_new(columns, COLUMNS);
    for (uint32_t i = 0; i < n; i++)
        put_row(&g, &all[i]);
    grid_print(&g, stdout, p->coloured);
    grid_free(&g);
}

static void print_head(const struct plan *p)
{
    const struct traffic *t = &p->traffic;
    char mix[MIX_TEXT_MAX], distribution[DISTRIBUTION_TEXT_MAX];

    char text[MIX_TEXT_MAX + DISTRIBUTION_TEXT_MAX + 456], most[32] = "", rate[48] = "";

    if (t->value_max > t->value_min)
        snprintf(most, sizeof most, " to %llu", (unsigned long long)t->value_max);
    if (p->rate > 0)
        snprintf(rate, sizeof rate, "; target rate %llu/s%s", (unsigned long long)p->rate,
                 p->open_loop ? ", open loop" : "");
    snprintf(text, sizeof text,
             "%.200s; %llu keys, %s; values of %llu%s bytes; %u client%s, pipeline %u%s; "
             "latency in ms",
             traffic_text(t, mix), (unsigned long long)t->keys,
             distribution_text(&t->distribution, distribution), (unsigned long long)t->value_min,
             most, p->clients, p->clients == 1 ? "" : "s", p->pipeline, rate);
    print_wrapped(stdout, screen_width(), 0, text);
    fputs("\n\n", stdout);
}

/* State for printing the remarks on one measurement below the table. */
struct notes {
    const struct plan *plan;
    const struct measurement *of;
    uint32_t n;
};

PRINTF_LIKE(3, 4)
static void note(struct notes *notes, enum grid_tone tone, const char *format, ...)
{
    const bool coloured = notes->plan->coloured && tone != TONE_PLAIN;
    const char *keyspace = notes->of->keyspace;
    va_list args;

    if (notes->n++ == 0) putchar('\n');
    fputs("  ", stdout);
    if (keyspace != NULL) printf("%s: ", keyspace);
    tone_set(stdout, coloured, tone);
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    tone_set(stdout, coloured, TONE_PLAIN);
    putchar('\n');
}

static void note_faults(struct notes *notes, const struct faults *f, const char *what)
{
    for (uint32_t i = 0; i < f->n; i++)
        note(notes, TONE_BAD, "%llu %s: %s", (unsigned long long)f->all[i].count, what,
             f->all[i].text);
}

static void note_fill(struct notes *notes)
{
    const struct outcome *o = &notes->of->fill;
    char rate[UNIT_TEXT_MAX];

    note(notes, TONE_PLAIN, "--fill wrote %llu keys in %.1f s (%s)",
         (unsigned long long)histogram_count(&o->latency), (double)o->took_ns / ns_per_s,
         rate_text(outcome_rate(o), rate));
    note_faults(notes, &o->faults, "keys may not have been written");
}

static void print_notes(const struct plan *p, const struct measurement *m)
{
    struct notes notes = {.plan = p, .of = m};
    const struct outcome *o = &m->load;
    const double seconds = (double)o->took_ns / ns_per_s;

    if (m->was_filled) note_fill(&notes);
    note_faults(&notes, &o->faults, "errors");
    if (o->connections_lost > 0)
        note(&notes, TONE_BAD, "connections broke %llu times",
             (unsigned long long)o->connections_lost);
    if (o->misses > 0)
        note(&notes, TONE_WARN, "%llu misses (no such key)%s", (unsigned long long)o->misses,
             p->fill ? "" : "; use --fill to write all keys first");
    if (!outcome_kept_up(o))
        note(&notes, TONE_WARN,
             "the target rate was not reached: the last requests were %.1f s late",
             (double)o->late_ns / ns_per_s);
    if (busy(p, o) > busy_share)
        note(&notes, TONE_WARN,
             "the benchmark itself was busy %.0f %% of the time; try more --threads",
             busy(p, o) * 100);
    if (o->gave_up)
        note(&notes, TONE_BAD, "gave up after %.1f s because the servers stopped replying",
             seconds);
    else if (m->was_stopped)
        note(&notes, TONE_WARN, "stopped early, after %.1f s", seconds);
}

/* Prints the latency histogram, with six rows per power of ten and round numbers as
 * limits. */
static void print_histogram(const struct measurement *m)
{
    static const double steps[] = {1, 1.5, 2, 3, 5, 7};
    enum { STEPS = sizeof steps / sizeof steps[0], ROWS = STEPS * 11, BAR = 32 };
    const struct histogram *h = &m->load.latency;
    const uint64_t all = histogram_count(h);
    uint64_t counts[ROWS], most = 1, seen = 0;
    double bounds[ROWS], power = ns_per_us;

    for (uint32_t i = 0; i < ROWS; i++) {
        bounds[i] = steps[i % STEPS] * power;
        if (i % STEPS == STEPS - 1) power *= 10;
        counts[i] = histogram_count_below(h, (uint64_t)bounds[i]) - seen;
        seen += counts[i];
        if (counts[i] > most) most = counts[i];
    }
    printf("\n  %s%s%10s %12s %9s %9s\n", m->keyspace != NULL ? m->keyspace : "",
           m->keyspace != NULL ? "\n  " : "", "UP TO", "REQUESTS", "SHARE", "TOTAL");
    seen = 0;
    for (uint32_t i = 0; i < ROWS && seen < all; i++) {
        seen += counts[i];
        if (seen == 0) continue;
        const int bar = (int)((counts[i] * BAR + most - 1) / most);
        printf("  %10.3f %12llu %7.2f %% %7.2f %%  %.*s\n", bounds[i] / ns_per_ms,
               (unsigned long long)counts[i], (double)counts[i] * 100 / (double)all,
               (double)seen * 100 / (double)all, bar, "########################################");
    }
}

void report_text(const struct plan *p, const struct measurement *all, uint32_t n)
{
    print_head(p);
    print_table(p, all, n);
    for (uint32_t i = 0; i < n; i++)
        print_notes(p, &all[i]);
    for (uint32_t i = 0; i < n && p->histogram; i++)
        print_histogram(&all[i]);
}

/* ---- JSON output ---- */

static void json_number(const char *name, uint64_t v)
{
    printf("\"%s\":%llu,", name, (unsigned long long)v);
}

static void json_outcome(const struct outcome *o)
{
    const struct faults *f = &o->faults;

    printf("\"seconds\":%.6f,", (double)o->took_ns / ns_per_s);
    json_number("requests", histogram_count(&o->latency));
    printf("\"rate\":%.1f,", outcome_rate(o));
    json_number("errors", atomic_load(&o->errors));
    fputs("\"error_kinds\":[", stdout);
    for (uint32_t i = 0; i < f->n; i++) {
        fputs(i > 0 ? ",{" : "{", stdout);
        json_field(stdout, "code", bytes_of_str(f->all[i].code));
        json_field(stdout, "text", bytes_of_str(f->all[i].text));
        printf("\"count\":%llu}", (unsigned long long)f->all[i].count);
    }
    fputs("],", stdout);
}

static void json_plan(const struct plan *p)
{
    const struct traffic *t = &p->traffic;
    char mix[MIX_TEXT_MAX], distribution[DISTRIBUTION_TEXT_MAX];

    json_field(stdout, "mix", bytes_of_str(traffic_text(t, mix)));
    json_number("clients", p->clients);
    json_number("threads", p->threads);
    json_number("pipeline", p->pipeline);
    json_number("keys", t->keys);
    json_number("value_bytes_min", t->value_min);
    json_number("value_bytes_max", t->value_max);
    json_field(stdout, "distribution",
               bytes_of_str(distribution_text(&t->distribution, distribution)));
    json_number("rate_wanted", p->rate);
    printf("\"open_loop\":%s,", p->open_loop ? "true" : "false");
}

static void json_measurement(const struct plan *p, const struct measurement *m)
{
    const struct outcome *o = &m->load;

    fputs("{\"keyspace\":", stdout);
    if (m->keyspace != NULL)
        json_text(stdout, bytes_of_str(m->keyspace));
    else
        fputs("null", stdout);
    fputs(",\"policy\":", stdout);
    if (m->policy.reply != NULL)
        json_map(stdout, m->policy.reply);
    else
        fputs("null", stdout);
    putchar(',');
    json_plan(p);
    fputs("\"fill\":", stdout);
    if (m->was_filled) {
        putchar('{');
        json_outcome(&m->fill);
        printf("\"complete\":%s},", atomic_load(&m->fill.errors) == 0 ? "true" : "false");
    } else {
        fputs("null,", stdout);
    }
    json_outcome(o);
    json_number("misses", o->misses);
    json_number("connections_lost", o->connections_lost);
    printf("\"rate_kept\":%s,", outcome_kept_up(o) ? "true" : "false");
    printf("\"complete\":%s,", o->gave_up || m->was_stopped ? "false" : "true");
    printf("\"cpu_seconds\":%.3f,", (double)o->cpu_ns / ns_per_s);
    printf("\"latency_us\":{\"mean\":%.1f", histogram_mean(&o->latency) / ns_per_us);
    for (uint32_t i = 0; i < QUANTILES; i++)
        printf(",\"%s\":%.1f", quantiles[i].name, (double)quantile_ns(o, i) / ns_per_us);
    fputs("}}", stdout);
}

void report_json(const struct plan *p, const struct measurement *all, uint32_t n)
{
    putchar('[');
    for (uint32_t i = 0; i < n; i++) {
        if (i > 0) putchar(',');
        json_measurement(p, &all[i]);
    }
    puts("]");
}
