/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HOTKEYS, with the options, the replies and the errors of Redis 8.8. */
#include "admin/hotkeys.h"

#include <stdio.h>

#include "admin/admin.h"
#include "base/text.h"
#include "route/viewer.h"
#include "shard/shard.h"

enum { COUNT_DEFAULT = 10, COUNT_MAX = 64, DURATION_S_MAX = 1000000, US_PER_SEC = 1000000 };

/* ---- the options of START ---- */

/* The arguments that are not parsed yet. */
struct words {
    const struct bytes *at;
    uint32_t n;
};

static struct bytes pop_word(struct words *w)
{
    w->n--;
    return *w->at++;
}

static bool pop_number(struct words *w, int64_t min, int64_t max, int64_t *out)
{
    return parse_i64(pop_word(w), out) && *out >= min && *out <= max;
}

/* This function and the next two return an error text, or NULL. Redis ignores an unknown metric
 * beside a known one. */
static const char *parse_metrics(struct words *w, struct hotkeys_options *o)
{
    int64_t n;

    if (w->n < 2 || !bytes_equal_nocase(pop_word(w), "metrics"))
        return "ERR METRICS parameter is required";
    if (!pop_number(w, 1, HOTKEYS_METRICS, &n)) return "ERR METRICS count must be > 0 and <= 2";
    if (n > w->n) return "ERR METRICS count does not match number of metric types provided";
    for (; n > 0; n--) {
        const struct bytes name = pop_word(w);
        const bool is_cpu = bytes_equal_nocase(name, "cpu");
        bool *has_metric = &o->has_metric[is_cpu ? HOTKEYS_CPU : HOTKEYS_NET];
        if (!is_cpu && !bytes_equal_nocase(name, "net")) continue;
        if (*has_metric)
            return is_cpu ? "ERR METRICS CPU defined more than once!"
                          : "ERR METRICS NET defined more than once!";
        *has_metric = true;
    }
    return o->has_metric[HOTKEYS_CPU] || o->has_metric[HOTKEYS_NET]
               ? NULL
               : "ERR METRICS no valid metrics passed. Supported: CPU|NET";
}

static const char *parse_slots(struct words *w, struct hotkeys_options *o)
{
    int64_t n, slot;

    if (o->has_slots) return "ERR SLOTS parameter already specified";
    o->has_slots = true;
    if (!pop_number(w, 1, SLOTS, &n)) return "ERR SLOTS count must be between 1 and 16384";
    if (n > w->n) return "ERR not enough slot numbers provided";
    for (; n > 0; n--) {
        if (!pop_number(w, 0, SLOTS - 1, &slot)) return "ERR Invalid or out of range slot";
        if (hotkeys_has_slot(o, (uint32_t)slot)) return "ERR duplicate slot number";
        o->slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    }
    return NULL;
}

static const char *parse_option(struct words *w, bool is_cluster, struct hotkeys_options *o)
{
    const struct bytes name = pop_word(w);

    if (w->n == 0) return error_by_code(ERROR_SYNTAX)->text;
    if (bytes_equal_nocase(name, "count"))
        return pop_number(w, 1, COUNT_MAX, &o->count) ? NULL : "ERR COUNT must be between 1 and 64";
    if (bytes_equal_nocase(name, "duration"))
        return pop_number(w, 1, DURATION_S_MAX, &o->duration_s)
                   ? NULL
                   : "ERR DURATION must be between 1 and 1000000";
    if (bytes_equal_nocase(name, "sample"))
        return pop_number(w, 1, INT32_MAX, &o->sample_ratio) ? NULL
                                                             : "ERR SAMPLE ratio must be positive";
    if (!bytes_equal_nocase(name, "slots")) return error_by_code(ERROR_SYNTAX)->text;
    return is_cluster ? parse_slots(w, o)
                      : "ERR SLOTS parameter cannot be used in non-cluster mode";
}

/* ---- starting and stopping ---- */

/* Returns a CPU time of the process, which the host writes in seconds with six decimals. */
static int64_t read_cpu_us(const struct server *s, const char *name)
{
    char text[32];
    int64_t us = 0;

    if (!server_read_host_text(s, name, text, sizeof text)) return 0;
    for (const char *at = text; *at != 0; at++)
        if (*at != '.') us = 10 * us + (*at - '0');
    return us;
}

static struct hotkeys_times read_times(const struct server *s)
{
    return (struct hotkeys_times){(int64_t)(s->now.ns / 1000), read_cpu_us(s, "used_cpu_user"),
                                  read_cpu_us(s, "used_cpu_sys")};
}

static void set_active(struct server *s, bool is_active)
{
    s->hotkeys.is_active = is_active;
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->shard != NULL)
            shard_set_hotkeys(s->all_groups[i]->shard, is_active ? &s->hotkeys : NULL);
}

static void start_tracking(struct server *s, const struct hotkeys_options *o)
{
    struct hotkeys *h = &s->hotkeys;

    hotkeys_free(h, s->mem);
    h->session = mem_alloc(s->mem, sizeof *h->session);
    *h->session = (struct hotkeys_session){
        .options = *o,
        .prng = prng_seed(prng_next(&s->prng)),
        .keys = {top_keys_new(s->mem), top_keys_new(s->mem)},
        .start_time = s->wall,
        .start = read_times(s),
    };
    h->n_sessions++;
    h->clock = s->config.clock;
    h->clock_ctx = s->config.host_ctx;
    set_active(s, true);
}

static void stop_tracking(struct server *s)
{
    s->hotkeys.session->end = read_times(s);
    set_active(s, false);
}

void hotkeys_start_command(struct server *s, const struct client_ctx *c, const struct bytes *args,
                           uint32_t n_args, struct reply *r)
{
    struct hotkeys_options o = {.count = COUNT_DEFAULT, .sample_ratio = 1};
    struct words w = {args + 2, n_args - 2};
    const bool is_cluster = presentation_role_for_client(s, c).cluster_enabled;
    const char *error = s->hotkeys.is_active ? "ERR hotkey tracking session already in progress"
                                             : parse_metrics(&w, &o);

    while (error == NULL && w.n > 0)
        error = parse_option(&w, is_cluster, &o);
    if (error != NULL) {
        reply_error(r, error);
        return;
    }
    start_tracking(s, &o);
    reply_ok(r);
}

void hotkeys_stop_command(struct server *s, struct reply *r)
{
    if (!s->hotkeys.is_active) {
        reply_null(r);
        return;
    }
    stop_tracking(s);
    reply_ok(r);
}

void hotkeys_reset_command(struct server *s, struct reply *r)
{
    if (s->hotkeys.is_active) {
        reply_error(r, "ERR hotkey tracking session in progress, stop tracking first");
        return;
    }
    hotkeys_free(&s->hotkeys, s->mem);
    reply_ok(r);
}

void hotkeys_on_sweep(struct server *s)
{
    const struct hotkeys_session *session = s->hotkeys.session;

    if (s->hotkeys.is_active && session->options.duration_s > 0 &&
        (int64_t)(s->now.ns / 1000) - session->start.elapsed_us >=
            session->options.duration_s * US_PER_SEC)
        stop_tracking(s);
}

/* ---- the results ---- */

/* An array or a map whose length is known only at its end. */
struct counted_reply {
    struct buf bytes;
    struct reply r;
    uint32_t n;
};

static void counted_begin(struct counted_reply *list, const struct reply *r)
{
    *list = (struct counted_reply){buf_new(r->out->mem), {&list->bytes, r->version}, 0};
}

static void counted_end(struct counted_reply *list, void (*header)(struct reply *, uint64_t),
                        struct reply *r)
{
    header(r, list->n);
    buf_put(r->out, list->bytes.at, list->bytes.len);
    buf_free(&list->bytes);
}

/* Starts a field of a map, and returns the reply for its value. */
static struct reply *add_field(struct counted_reply *map, const char *name)
{
    map->n++;
    reply_bulk_str(&map->r, name);
    return &map->r;
}

static void reply_slot_ranges(const struct hotkeys_options *o, struct reply *r)
{
    struct counted_reply ranges;

    counted_begin(&ranges, r);
    for (uint32_t slot = 0; slot < SLOTS; slot++) {
        const uint32_t first = slot;
        if (!hotkeys_has_slot(o, slot)) continue;
        while (slot + 1 < SLOTS && hotkeys_has_slot(o, slot + 1))
            slot++;
        reply_array(&ranges.r, slot > first ? 2 : 1);
        reply_int(&ranges.r, first);
        if (slot > first) reply_int(&ranges.r, slot);
        ranges.n++;
    }
    counted_end(&ranges, reply_array, r);
}

static int64_t in_reported_unit(enum hotkeys_metric metric, uint64_t figure)
{
    return (int64_t)(metric == HOTKEYS_CPU ? figure / 1000 : figure);
}

/* A truncated name may be that of any key. */
static bool may_see_key(const struct client_ctx *c, const struct top_key *k)
{
    if (client_viewer(c, COMMAND_HOTKEYS_GET).level >= SEES_NAMES) return true;
    return k->id.len <= TOP_KEY_BYTES_MAX &&
           acl_key_allowed(c->user, ACL_ALL_DATABASES, command_by_id(COMMAND_HOTKEYS_GET),
                           (struct bytes){k->name, k->id.len}, ACL_READ);
}

static void reply_key_name(const struct top_key *k, struct reply *r)
{
    const size_t len = top_key_name_len(k->id);
    char rest[48] = "";

    if (k->id.len > len)
        snprintf(rest, sizeof rest, "... (%llu more bytes)", (unsigned long long)(k->id.len - len));
    reply_bulk_begin(r, len + strlen(rest));
    buf_put(r->out, k->name, len);
    buf_put(r->out, rest, strlen(rest));
    reply_bulk_end(r);
}

static void reply_top_keys(const struct hotkeys_session *session, enum hotkeys_metric metric,
                           const struct client_ctx *c, struct reply *r)
{
    const struct top_key *keys[TOP_KEYS_MAX];
    const uint32_t n = top_keys_sort(&session->keys[metric], keys);
    struct counted_reply list;

    counted_begin(&list, r);
    for (uint32_t i = 0; i < n && list.n < 2 * session->options.count; i++) {
        if (!may_see_key(c, keys[i])) continue;
        reply_key_name(keys[i], &list.r);
        reply_int(&list.r, in_reported_unit(metric, keys[i]->weight));
        list.n += 2;
    }
    counted_end(&list, reply_array, r);
}

static void add_totals(const struct hotkeys_session *session, struct counted_reply *map)
{
    static const char *const names[HOTKEYS_METRICS][HOTKEYS_SCOPES] = {
        {"all-commands-all-slots-us", "all-commands-selected-slots-us",
         "sampled-commands-selected-slots-us"},
        {"net-bytes-all-commands-all-slots", "net-bytes-all-commands-selected-slots",
         "net-bytes-sampled-commands-selected-slots"},
    };
    const struct hotkeys_options *o = &session->options;
    const int narrowest = !o->has_slots         ? HOTKEYS_ALL
                          : o->sample_ratio > 1 ? HOTKEYS_SAMPLED
                                                : HOTKEYS_SELECTED;

    for (enum hotkeys_metric m = 0; m < HOTKEYS_METRICS; m++)
        for (int scope = narrowest; scope >= HOTKEYS_ALL; scope--)
            reply_int(add_field(map, names[m][scope]),
                      in_reported_unit(m, session->totals[scope][m]));
}

void hotkeys_get_command(const struct server *s, const struct client_ctx *c, struct reply *r)
{
    const struct hotkeys_session *session = s->hotkeys.session;
    struct counted_reply map;

    if (session == NULL) {
        reply_null(r);
        return;
    }
    const struct hotkeys_options *o = &session->options;
    const struct hotkeys_times start = session->start,
                               end = s->hotkeys.is_active ? read_times(s) : session->end;
    counted_begin(&map, r);
    reply_int(add_field(&map, "tracking-active"), s->hotkeys.is_active);
    reply_int(add_field(&map, "sample-ratio"), o->sample_ratio);
    reply_slot_ranges(o, add_field(&map, "selected-slots"));
    add_totals(session, &map);
    reply_int(add_field(&map, "collection-start-time-unix-ms"), session->start_time.ms);
    reply_int(add_field(&map, "collection-duration-ms"),
              (end.elapsed_us - start.elapsed_us) / 1000);
    if (o->has_metric[HOTKEYS_CPU]) {
        reply_int(add_field(&map, "total-cpu-time-user-ms"), (end.user_us - start.user_us) / 1000);
        reply_int(add_field(&map, "total-cpu-time-sys-ms"),
                  (end.system_us - start.system_us) / 1000);
    }
    if (o->has_metric[HOTKEYS_NET])
        reply_int(add_field(&map, "total-net-bytes"), (int64_t)session->keys[HOTKEYS_NET].total);
    if (o->has_metric[HOTKEYS_CPU])
        reply_top_keys(session, HOTKEYS_CPU, c, add_field(&map, "by-cpu-time-us"));
    if (o->has_metric[HOTKEYS_NET])
        reply_top_keys(session, HOTKEYS_NET, c, add_field(&map, "by-net-bytes"));
    reply_array(r, 1);
    counted_end(&map, reply_map, r);
}

void hotkeys_write_info(const struct server *s, struct buf *out)
{
    if (s->hotkeys.session == NULL) return;
    buf_putf(out, "hotkeys-tracking-active:%d\r\nhotkeys-cmd-cpu-time:%llu\r\n",
             s->hotkeys.is_active,
             (unsigned long long)(s->hotkeys.session->overhead_ns / NS_PER_MS));
}
