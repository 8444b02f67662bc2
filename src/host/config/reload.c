/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads files on a thread. See reload.h. */
#include "host/config/reload.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/utf8.h"
#include "host/config/config_load.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"

static const char *const info_prefixes[RELOAD_KINDS] = {
    [RELOAD_TLS] = "tls",
    [RELOAD_PASSWORDS] = "password",
    [RELOAD_CLUSTER_SECRETS] = "cluster_secret",
    [RELOAD_JOBS] = "jobs",
    [RELOAD_INITIAL_USERS] = "initial_users",
};

struct reload_group {
    struct reloader reloader; /* `load` is NULL if the group has no reloader. */
    bool is_requested;
    uint64_t n_changes, n_failures;
    /* Why the configured files are invalid, or empty if they are valid. */
    char error[CONFIG_ERROR_MAX];
};

/* The thread owns this struct until it sets `is_done`. */
struct reload_run {
    struct config config;
    bool is_config_set;
    struct reload_result {
        bool is_included;
        void *loaded;
        struct config_error error;
    } results[RELOAD_KINDS];
    atomic_bool is_done;
};

struct reload {
    struct config config;
    /* The settings of RELOAD_JOBS that no flag or variable has set at the start. */
    bool follows_file[SETTINGS];
    const struct log *log;
    void (*wake)(void *ctx);
    void *wake_ctx;
    struct reload_group groups[RELOAD_KINDS];
    struct reload_run run;
    pthread_t thread;
    bool is_running;
    /* The id of the CONFIG SET whose reload is running or whose reply is unread, or 0. */
    uint64_t request;
    uint64_t n_requests;
    char reply[CONFIG_ERROR_MAX + 64]; /* Empty until that reload has ended. */
};

static void *reload_thread_main(void *ctx)
{
    struct reload *r = ctx;

    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        const struct reloader *reloader = &r->groups[k].reloader;
        struct reload_result *result = &r->run.results[k];
        if (!result->is_included) continue;
        if (k != RELOAD_JOBS || r->run.is_config_set ||
            config_load_changes(&r->run.config, r->follows_file, &result->error))
            result->loaded = reloader->load(reloader->ctx, &r->run.config, &result->error);
    }
    atomic_store(&r->run.is_done, true);
    r->wake(r->wake_ctx);
    return NULL;
}

/* ---- ending a run ---- */

static void install_loaded_files(struct reload *r, enum reload_kind kind)
{
    struct reload_group *g = &r->groups[kind];
    const bool changed = g->reloader.install(g->reloader.ctx, r->run.results[kind].loaded);

    g->n_changes += changed;
    if (changed || g->error[0] != 0)
        log_linef(r->log, LOG_INFO, "reloaded %s", g->reloader.description);
    g->error[0] = 0;
}

/* Records a failure. The text is escaped, because INFO shows it on one line. */
static void record_reload_failure(struct reload *r, enum reload_kind kind)
{
    struct reload_group *g = &r->groups[kind];
    struct bytes why = bytes_of_str(r->run.results[kind].error.text);
    char text[CONFIG_ERROR_MAX];

    text[utf8_escape(&why, text, sizeof text - 1)] = 0;
    g->n_failures++;
    if (strcmp(g->error, text) != 0)
        log_linef(r->log, LOG_ERROR, "cannot reload %s: %s; the previous state stays in use",
                  g->reloader.description, text);
    memcpy(g->error, text, sizeof text);
}

static void install_each_result(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        if (r->run.results[k].loaded != NULL)
            install_loaded_files(r, k);
        else if (r->run.results[k].is_included)
            record_reload_failure(r, k);
    }
}

static void discard_loaded_files(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        if (r->run.results[k].loaded != NULL)
            r->groups[k].reloader.discard(r->run.results[k].loaded);
}

static void set_error_reply(struct reload *r, const char *why)
{
    snprintf(r->reply, sizeof r->reply, "ERR CONFIG SET failed: %s; nothing was changed", why);
}

static void finish_config_set_reload(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        const struct reload_result *result = &r->run.results[k];
        if (!result->is_included || result->loaded != NULL) continue;
        r->groups[k].n_failures++;
        set_error_reply(r, result->error.text);
        discard_loaded_files(r);
        return;
    }
    r->config = r->run.config;
    install_each_result(r);
    snprintf(r->reply, sizeof r->reply, "OK");
}

static void finish_reload_run(struct reload *r)
{
    if (r->run.is_config_set) {
        finish_config_set_reload(r);
        return;
    }
    if (r->run.results[RELOAD_JOBS].loaded != NULL) r->config = r->run.config;
    install_each_result(r);
}

/* ---- starting a run ---- */

static void prepare_reload_run(struct reload *r, bool is_config_set)
{
    r->run.config = r->config;
    r->run.is_config_set = is_config_set;
    memset(r->run.results, 0, sizeof r->run.results);
    atomic_store(&r->run.is_done, false);
}

static void start_reload_thread(struct reload *r)
{
    const int error = pthread_create(&r->thread, NULL, reload_thread_main, r);

    r->is_running = error == 0;
    if (r->is_running) return;
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        snprintf(r->run.results[k].error.text, CONFIG_ERROR_MAX, "cannot start a thread: %s",
                 strerror(error));
    finish_reload_run(r);
}

static void start_requested_reloads(struct reload *r)
{
    bool any = false;

    if (r->is_running) return;
    prepare_reload_run(r, false);
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        struct reload_group *g = &r->groups[k];
        r->run.results[k].is_included = g->is_requested && g->reloader.load != NULL;
        any |= r->run.results[k].is_included;
        g->is_requested = false;
    }
    if (any) start_reload_thread(r);
}

/* Applies one value of CONFIG SET to the configuration that the next reload will use. */
static bool apply_config_set_value(struct reload *r, const struct setting *setting,
                                   struct bytes value, struct config_error *why)
{
    const struct config_source source = {CONFIG_FROM_FLAG, 0};
    const enum setting_id id = (enum setting_id)(setting - settings);
    char current[CONFIG_PATH_MAX + 1];
    /* CONFIG REWRITE must be able to save the value. */
    bool is_single_line = text_is_printable(value);

    for (size_t i = 0; i < value.len; i++)
        is_single_line &= value.at[i] >= ' ';
    config_format_value(&r->config, id, current, sizeof current);
    /* Setting an unchanged value succeeds even if there is no file to reload. */
    if (bytes_equal(value, bytes_of_str(current)) &&
        (value.len == 0 || r->groups[setting->reloads].reloader.load == NULL))
        return true;
    if (!is_single_line || r->groups[setting->reloads].reloader.load == NULL) {
        snprintf(why->text, sizeof why->text,
                 !is_single_line ? "the value of %s must be UTF-8 without control characters"
                                 : "%s is not in use; turning it on needs a restart",
                 setting->name);
        return false;
    }
    r->run.results[setting->reloads].is_included = true;
    return (setting->kind == SETTING_IS_PASSPHRASE &&
            bytes_equal(value, BYTES_OF(SETTING_HIDDEN))) ||
           config_set_value(&r->run.config, id, source, value, why);
}

static void start_config_set_reload(struct reload *r, const struct bytes *pairs, uint32_t n)
{
    struct config_error why;

    r->reply[0] = 0;
    prepare_reload_run(r, true);
    for (uint32_t i = 0; i < n; i += 2) {
        const struct setting *setting = setting_find(pairs[i]);
        if (setting == NULL || setting->reloads == RELOAD_NONE) continue;
        if (apply_config_set_value(r, setting, pairs[i + 1], &why)) continue;
        set_error_reply(r, why.text);
        return;
    }
    start_reload_thread(r);
}

/* ---- entry points ---- */

void reload_request(struct reload *r, enum reload_kind kind)
{
    r->groups[kind].is_requested = true;
    start_requested_reloads(r);
}

void reload_request_all(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        r->groups[k].is_requested = true;
    start_requested_reloads(r);
}

const char *reload_poll_config_set(struct reload *r, const struct bytes *pairs, uint32_t n,
                                   uint64_t *request)
{
    if (*request == 0) {
        if (r->is_running || r->request != 0) return NULL;
        *request = r->request = ++r->n_requests;
        start_config_set_reload(r, pairs, n);
    }
    check(*request == r->request);
    if (r->reply[0] == 0) return NULL;
    r->request = 0;
    return r->reply;
}

bool reload_is_running(const struct reload *r)
{
    return r->is_running;
}

void reload_append_errors(const struct reload *r, struct buf *out)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        const struct reload_group *g = &r->groups[k];
        if (g->error[0] != 0)
            buf_putf(out, "cannot reload %s: %s; ", g->reloader.description, g->error);
    }
}

bool reload_is_done(const struct reload *r)
{
    return r->is_running && atomic_load(&r->run.is_done);
}

void reload_finish(struct reload *r)
{
    check(pthread_join(r->thread, NULL) == 0);
    finish_reload_run(r);
    r->is_running = false;
    start_requested_reloads(r);
}

static bool get_group_info_field(const struct reload_group *g, const char *name, char *out,
                                 size_t out_bytes)
{
    uint64_t number;

    if (strcmp(name, "_reload_error") == 0) return snprintf(out, out_bytes, "%s", g->error) > 0;
    if (strcmp(name, "_reloads") == 0)
        number = g->n_changes;
    else if (strcmp(name, "_reload_failures") == 0)
        number = g->n_failures;
    else if (strcmp(name, "_reload_failed") == 0)
        number = g->error[0] != 0;
    else
        return false;
    return snprintf(out, out_bytes, "%llu", (unsigned long long)number) > 0;
}

bool reload_get_info_field(const struct reload *r, const char *name, char *out, size_t out_bytes)
{
    for (enum reload_kind k = RELOAD_NONE + 1; k < RELOAD_KINDS; k++) {
        if (r->groups[k].reloader.load == NULL) continue;
        const size_t len = strlen(info_prefixes[k]);
        if (strncmp(name, info_prefixes[k], len) == 0)
            return get_group_info_field(&r->groups[k], name + len, out, out_bytes);
    }
    return false;
}

const struct config *reload_current_config(const struct reload *r)
{
    return &r->config;
}

void reload_register(struct reload *r, enum reload_kind kind, const struct reloader *reloader)
{
    check(kind != RELOAD_NONE && !r->is_running);
    r->groups[kind].reloader = *reloader;
}

struct reload *reload_new(const struct config *c, const struct log *log, void (*wake)(void *ctx),
                          void *ctx)
{
    struct reload *r = calloc_or_exit(1, sizeof *r);

    r->config = *c;
    for (enum setting_id id = 0; id < SETTINGS; id++)
        r->follows_file[id] = settings[id].reloads == RELOAD_JOBS &&
                              c->sources[id].origin <= CONFIG_FROM_FILE;
    r->log = log;
    r->wake = wake;
    r->wake_ctx = ctx;
    return r;
}

void reload_free(struct reload *r)
{
    if (r->is_running) {
        check(pthread_join(r->thread, NULL) == 0);
        discard_loaded_files(r);
    }
    free(r);
}
