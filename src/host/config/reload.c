/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads files on a thread. See reload.h. */
#include "host/config/reload.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/utf8.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"

static const char *const labels[RELOAD_KINDS] = {
    [RELOAD_TLS] = "tls",
    [RELOAD_PASSWORDS] = "password",
    [RELOAD_CLUSTER_SECRETS] = "cluster_secret",
};

struct group {
    struct reloader reloader; /* `load` is NULL if the group has no reloader. */
    bool is_requested;
    uint64_t n_changes, n_failures;
    /* Why the configured files are invalid, or empty if they are valid. */
    char error[CONFIG_ERROR_MAX];
};

/* The thread owns this struct until it sets `is_done`. */
struct run {
    struct config config;
    bool is_for_client;
    struct part {
        bool is_included;
        void *loaded;
        struct config_error why;
    } parts[RELOAD_KINDS];
    atomic_bool is_done;
};

struct reload {
    struct config config;
    const struct log *log;
    void (*wake)(void *ctx);
    void *wake_ctx;
    struct group groups[RELOAD_KINDS];
    struct run run;
    pthread_t thread;
    bool is_running;
    /* The CONFIG SET whose run is active or whose reply has not been fetched, or 0. */
    uint64_t request;
    uint64_t n_requests;
    char reply[CONFIG_ERROR_MAX + 64]; /* Empty until that run has ended. */
};

static void *run_thread(void *ctx)
{
    struct reload *r = ctx;

    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        const struct reloader *by = &r->groups[k].reloader;
        struct part *part = &r->run.parts[k];
        if (part->is_included) part->loaded = by->load(by->ctx, &r->run.config, &part->why);
    }
    atomic_store(&r->run.is_done, true);
    r->wake(r->wake_ctx);
    return NULL;
}

/* ---- ending a run ---- */

static void install(struct reload *r, enum reload_kind kind)
{
    struct group *g = &r->groups[kind];
    const bool changed = g->reloader.install(g->reloader.ctx, r->run.parts[kind].loaded);

    g->n_changes += changed;
    if (changed || g->error[0] != 0) log_linef(r->log, LOG_INFO, "reloaded %s", g->reloader.what);
    g->error[0] = 0;
}

/* Records a failure. The text is escaped, because INFO shows it on one line. */
static void note_failure(struct reload *r, enum reload_kind kind)
{
    struct group *g = &r->groups[kind];
    struct bytes why = bytes_of_str(r->run.parts[kind].why.text);
    char text[CONFIG_ERROR_MAX];

    text[utf8_escape(&why, text, sizeof text - 1)] = 0;
    g->n_failures++;
    if (strcmp(g->error, text) != 0)
        log_linef(r->log, LOG_ERROR, "cannot reload %s: %s; the previous state stays in use",
                  g->reloader.what, text);
    memcpy(g->error, text, sizeof text);
    if (g->reloader.failed != NULL) g->reloader.failed(g->reloader.ctx, text);
}

static void finish_requested(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        if (r->run.parts[k].loaded != NULL)
            install(r, k);
        else if (r->run.parts[k].is_included)
            note_failure(r, k);
    }
}

static void discard_all(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        if (r->run.parts[k].loaded != NULL) r->groups[k].reloader.discard(r->run.parts[k].loaded);
}

static void refuse(struct reload *r, const char *why)
{
    snprintf(r->reply, sizeof r->reply, "ERR CONFIG SET failed: %s; nothing was changed", why);
}

static void finish_for_client(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        const struct part *part = &r->run.parts[k];
        if (!part->is_included || part->loaded != NULL) continue;
        r->groups[k].n_failures++;
        refuse(r, part->why.text);
        discard_all(r);
        return;
    }
    r->config = r->run.config;
    finish_requested(r);
    snprintf(r->reply, sizeof r->reply, "OK");
}

static void finish(struct reload *r)
{
    if (r->run.is_for_client)
        finish_for_client(r);
    else
        finish_requested(r);
}

/* ---- starting a run ---- */

static void prepare(struct reload *r, bool is_for_client)
{
    r->run.config = r->config;
    r->run.is_for_client = is_for_client;
    memset(r->run.parts, 0, sizeof r->run.parts);
    atomic_store(&r->run.is_done, false);
}

static void start(struct reload *r)
{
    const int error = pthread_create(&r->thread, NULL, run_thread, r);

    r->is_running = error == 0;
    if (r->is_running) return;
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        snprintf(r->run.parts[k].why.text, CONFIG_ERROR_MAX, "cannot start a thread: %s",
                 strerror(error));
    finish(r);
}

static void start_requested(struct reload *r)
{
    bool any = false;

    if (r->is_running) return;
    prepare(r, false);
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++) {
        struct group *g = &r->groups[k];
        r->run.parts[k].is_included = g->is_requested && g->reloader.load != NULL;
        any |= r->run.parts[k].is_included;
        g->is_requested = false;
    }
    if (any) start(r);
}

/* Applies one value of CONFIG SET to the configuration of the prepared run. */
static bool take_value(struct reload *r, const struct setting *at, struct bytes value,
                       struct config_error *why)
{
    const struct config_source source = {CONFIG_FROM_FLAG, 0};
    const enum setting_id id = (enum setting_id)(at - settings);
    char current[CONFIG_PATH_MAX + 1];
    /* CONFIG REWRITE must be able to save the value. */
    bool is_line = plain_is_text(value);

    for (size_t i = 0; i < value.len; i++)
        is_line &= value.at[i] >= ' ';
    config_value(&r->config, id, current, sizeof current);
    /* Setting the current value succeeds also if there is nothing to reload. */
    if (bytes_equal(value, bytes_of_str(current)) &&
        (value.len == 0 || r->groups[at->reloads].reloader.load == NULL))
        return true;
    if (!is_line || r->groups[at->reloads].reloader.load == NULL) {
        snprintf(why->text, sizeof why->text,
                 !is_line ? "the value of %s must be UTF-8 without control characters"
                          : "%s is not in use; turning it on needs a restart",
                 at->name);
        return false;
    }
    r->run.parts[at->reloads].is_included = true;
    return (at->kind == SETTING_IS_PASSPHRASE && bytes_equal(value, BYTES_OF(SETTING_HIDDEN))) ||
           config_set_value(&r->run.config, id, source, value, why);
}

static void start_for_client(struct reload *r, const struct bytes *pairs, uint32_t n)
{
    struct config_error why;

    r->reply[0] = 0;
    prepare(r, true);
    for (uint32_t i = 0; i < n; i += 2) {
        const struct setting *at = setting_find(pairs[i]);
        if (at == NULL || at->reloads == RELOAD_NONE) continue;
        if (take_value(r, at, pairs[i + 1], &why)) continue;
        refuse(r, why.text);
        return;
    }
    start(r);
}

/* ---- entry points ---- */

void reload_request(struct reload *r, enum reload_kind kind)
{
    r->groups[kind].is_requested = true;
    start_requested(r);
}

void reload_request_all(struct reload *r)
{
    for (enum reload_kind k = 0; k < RELOAD_KINDS; k++)
        r->groups[k].is_requested = true;
    start_requested(r);
}

const char *reload_poll(struct reload *r, const struct bytes *pairs, uint32_t n, uint64_t *request)
{
    if (*request == 0) {
        if (r->is_running || r->request != 0) return NULL;
        *request = r->request = ++r->n_requests;
        start_for_client(r, pairs, n);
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

bool reload_is_done(const struct reload *r)
{
    return r->is_running && atomic_load(&r->run.is_done);
}

void reload_finish(struct reload *r)
{
    check(pthread_join(r->thread, NULL) == 0);
    finish(r);
    r->is_running = false;
    start_requested(r);
}

static bool group_text(const struct group *g, const char *name, char *out, size_t out_bytes)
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

bool reload_text(const struct reload *r, const char *name, char *out, size_t out_bytes)
{
    for (enum reload_kind k = RELOAD_NONE + 1; k < RELOAD_KINDS; k++) {
        if (r->groups[k].reloader.load == NULL) continue;
        const size_t len = strlen(labels[k]);
        if (strncmp(name, labels[k], len) == 0)
            return group_text(&r->groups[k], name + len, out, out_bytes);
    }
    return false;
}

const struct config *reload_config(const struct reload *r)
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
    struct reload *r = calloc(1, sizeof *r);

    exit_unless_allocated(r);
    r->config = *c;
    r->log = log;
    r->wake = wake;
    r->wake_ctx = ctx;
    return r;
}

void reload_free(struct reload *r)
{
    if (r->is_running) {
        check(pthread_join(r->thread, NULL) == 0);
        discard_all(r);
    }
    free(r);
}
