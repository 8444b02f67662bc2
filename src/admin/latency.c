/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the LATENCY subcommands. They report the events that reached
 * latency-monitor-threshold (context/latency.h) and the latency histogram of each
 * command. */
#include "admin/admin.h"

static const char *const event_names[LATENCY_EVENTS] = {
    [LATENCY_COMMAND] = "command",
    [LATENCY_SYNC] = "wal-sync",
    [LATENCY_JOB] = "checkpoint",
    [LATENCY_LOOP] = "eventloop",
};

void admin_latency_latest(const struct latency *all, struct reply *r)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < LATENCY_EVENTS; i++)
        n += all[i].n > 0;
    reply_array(r, n);
    for (uint32_t i = 0; i < LATENCY_EVENTS; i++) {
        const struct latency *l = &all[i];
        if (l->n == 0) continue;
        reply_array(r, 4);
        reply_bulk_str(r, event_names[i]);
        reply_int(r, l->samples[(l->n - 1) % LATENCY_SAMPLES].at_s);
        reply_int(r, l->samples[(l->n - 1) % LATENCY_SAMPLES].ms);
        reply_int(r, l->worst_ms);
    }
}

/* Executes LATENCY HISTORY. An unknown event name gets an empty list and not an error. */
void admin_latency_history(const struct latency *all, struct bytes name, struct reply *r)
{
    for (uint32_t i = 0; i < LATENCY_EVENTS; i++) {
        const struct latency *l = &all[i];
        if (!bytes_equal_nocase(name, event_names[i])) continue;
        const uint32_t n = l->n < LATENCY_SAMPLES ? l->n : LATENCY_SAMPLES;
        reply_array(r, n);
        for (uint32_t at = l->n - n; at < l->n; at++) {
            reply_array(r, 2);
            reply_int(r, l->samples[at % LATENCY_SAMPLES].at_s);
            reply_int(r, l->samples[at % LATENCY_SAMPLES].ms);
        }
        return;
    }
    reply_array(r, 0);
}

static bool is_selected_by_args(const char *name, const struct bytes *words, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal_nocase(words[i], name)) return true;
    return n == 0;
}

void admin_latency_reset(struct latency *all, const struct bytes *words, uint32_t n,
                         struct reply *r)
{
    int64_t n_reset = 0;

    for (uint32_t i = 0; i < LATENCY_EVENTS; i++) {
        if (!is_selected_by_args(event_names[i], words, n) || all[i].n == 0) continue;
        all[i].n = all[i].worst_ms = 0;
        n_reset++;
    }
    reply_int(r, n_reset);
}

/* Writes one command's cumulative histogram: for each power of two in microseconds, the
 * number of calls that took at most that long. Buckets that add no calls are left out. */
static void reply_command_histogram(struct reply *r, const struct call_stats *c)
{
    struct buf text = buf_new(r->out->mem);
    struct reply pairs = {&text, r->version};
    uint64_t cumulative = 0, reported = 0;
    uint32_t n = 0;

    for (uint32_t i = 0; i < CALL_BUCKETS; i++) {
        cumulative += c->buckets[i];
        const uint64_t end_us = calls_bucket_end_us(i);
        if ((end_us & (end_us - 1)) != 0 || cumulative == reported) continue;
        reply_int(&pairs, (int64_t)end_us);
        reply_int(&pairs, (int64_t)cumulative);
        reported = cumulative;
        n++;
    }
    reply_map(r, 2);
    reply_map_field_int(r, "calls", (int64_t)c->calls);
    reply_bulk_str(r, "histogram_usec");
    reply_map(r, n);
    buf_put(r->out, text.at, text.len);
    buf_free(&text);
}

void admin_latency_histogram(const struct command_stats *calls, const struct bytes *words,
                             uint32_t n, struct reply *r)
{
    uint32_t called = 0;

    for (uint32_t pass = 0; pass < 2; pass++) {
        if (pass == 1) reply_map(r, called);
        for (uint32_t i = 1; i < COMMAND_END; i++) {
            const char *name = command_by_id((enum command_id)i)->name;
            if (calls->by_command[i].calls == 0 || !is_selected_by_args(name, words, n)) continue;
            called += pass == 0;
            if (pass == 0) continue;
            reply_bulk_str(r, name);
            reply_command_histogram(r, &calls->by_command[i]);
        }
    }
}

void admin_latency_doctor(const struct server *s, struct reply *r)
{
    struct buf text = buf_new(s->mem);
    const unsigned long long threshold_ms = s->config.limits.latency_threshold_ns / NS_PER_MS;

    if (threshold_ms == 0)
        buf_putf(&text, "Latency monitoring is disabled. To enable it, use CONFIG SET "
                        "latency-monitor-threshold <milliseconds>.\n");
    for (uint32_t i = 0; i < LATENCY_EVENTS; i++) {
        const struct latency *l = &s->latencies[i];
        if (l->n > 0)
            buf_putf(&text,
                     "%s: worst latency %u ms; seconds in which the %llu ms threshold "
                     "was reached: %u.\n",
                     event_names[i], l->worst_ms, threshold_ms, l->n);
    }
    if (text.len == 0)
        buf_putf(&text, "No event has taken longer than %llu ms (latency-monitor-threshold).\n",
                 threshold_ms);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}
