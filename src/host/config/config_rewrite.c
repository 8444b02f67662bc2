/* SPDX-License-Identifier: Apache-2.0 */
/* Saves changed settings to the config file. See config_rewrite.h. */
#include "host/config/config_rewrite.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "host/config/config_edit.h"
#include "host/config/config_load.h"
#include "host/config/replace_file.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"

struct rewrite_entry {
    bool is_unsaved;
    char value[CONFIG_PATH_MAX + 1];
    uint64_t known_hash; /* See config_change.known_hash. */
};

/* The thread owns this struct until it sets `is_done`. */
struct rewrite_run {
    const char *path;
    struct rewrite_entry entries[SETTINGS];
    bool replaced_edit[SETTINGS]; /* The result of config_edit_setting() for each setting. */
    char error[CONFIG_ERROR_MAX]; /* Empty if the rewrite succeeded. */
    atomic_bool is_done;
};

struct config_rewrite {
    const struct config *config;
    const struct log *log;
    struct rewrite_entry entries[SETTINGS];
    struct rewrite_run run;
    pthread_t thread;
    uint64_t n_started, n_finished; /* The counts of started and finished rewrites. */
    char reply[CONFIG_ERROR_MAX];   /* The reply of the last finished rewrite. */
};

/* ---- the thread ---- */

/* Appends `raw` with all changes applied to `out`, in the encoding of `raw`. Returns
 * NULL, or an error message. */
static const char *apply_config_changes(struct rewrite_run *run, struct bytes raw, struct buf *out)
{
    struct buf text = buf_new(out->mem);
    size_t len = 0;
    const char *problem = text_file_decode(raw, buf_extend(&text, TEXT_DECODED_BYTES_MAX(raw.len)),
                                           &len);

    text.len = len;
    for (enum setting_id id = 0; problem == NULL && id < SETTINGS; id++) {
        const struct rewrite_entry *e = &run->entries[id];
        if (!e->is_unsaved) continue;
        struct buf edited = buf_new(out->mem);
        run->replaced_edit[id] = config_edit_setting(
            buf_bytes(&text), &(struct config_change){id, e->value, e->known_hash}, &edited);
        buf_free(&text);
        text = edited;
    }
    if (problem == NULL) text_file_encode_like(raw, buf_bytes(&text), out);
    buf_free(&text);
    if (out->len > CONFIG_FILE_MAX) return "the file would be too large: at most 1 MB";
    return problem;
}

static void *config_rewrite_thread_main(void *ctx)
{
    struct rewrite_run *run = ctx;
    struct mem mem = memory_malloc_allocator();
    struct buf before = buf_new(&mem), after = buf_new(&mem);
    struct replace_file file;

    if (replace_file_begin(&file, run->path, CONFIG_FILE_MAX, &before)) {
        const char *problem = apply_config_changes(run, buf_bytes(&before), &after);
        if (problem != NULL)
            snprintf(run->error, sizeof run->error, "%.400s: %s", run->path, problem);
        else if (!bytes_equal(buf_bytes(&before), buf_bytes(&after)))
            (void)!replace_file_commit(&file, buf_bytes(&after));
    }
    if (file.error[0] != 0) snprintf(run->error, sizeof run->error, "%s", file.error);
    replace_file_end(&file);
    buf_free(&before);
    buf_free(&after);
    atomic_store(&run->is_done, true);
    return NULL;
}

/* ---- the event loop ---- */

/* Records that a setting was saved. If a flag or variable overrides the file, reports that in the
 * log and in the reply. */
static void mark_setting_saved(struct config_rewrite *r, enum setting_id id)
{
    const struct rewrite_entry *saved = &r->run.entries[id];
    const size_t len = strlen(r->reply);

    r->entries[id].known_hash = hash64(bytes_of_str(saved->value));
    if (strcmp(r->entries[id].value, saved->value) == 0) r->entries[id].is_unsaved = false;
    log_linef(r->log, r->run.replaced_edit[id] ? LOG_WARNING : LOG_INFO,
              "CONFIG REWRITE saved %s = %s in %s%s", settings[id].name,
              settings[id].kind == SETTING_IS_PASSPHRASE ? SETTING_HIDDEN : saved->value,
              r->run.path,
              r->run.replaced_edit[id]
                  ? "; the file had been edited to another value, which is now a comment"
                  : "");
    if (r->config->sources[id].origin <= CONFIG_FROM_FILE) return;
    log_linef(r->log, LOG_WARNING,
              "saved setting overridden: %s takes precedence over the config file; remove "
              "it before the next start",
              config_location(r->config, id).at);
    snprintf(r->reply + len, sizeof r->reply - len, "%s%s",
             strcmp(r->reply, "OK") == 0 ? " but at the next start the saved values are "
                                           "overridden by "
                                         : ", ",
             config_location(r->config, id).at);
}

static void finish_rewrite(struct config_rewrite *r)
{
    r->n_finished = r->n_started;
    if (r->run.error[0] != 0) {
        log_linef(r->log, LOG_WARNING, "CONFIG REWRITE failed: %s", r->run.error);
        snprintf(r->reply, sizeof r->reply, "ERR Rewriting config file: %.900s", r->run.error);
        return;
    }
    snprintf(r->reply, sizeof r->reply, "OK");
    for (enum setting_id id = 0; id < SETTINGS; id++)
        if (r->run.entries[id].is_unsaved) mark_setting_saved(r, id);
}

/* Returns whether a server could start with the memory limit that is about to be saved. CONFIG SET
 * accepts a lower limit than the config file does. */
static bool is_memory_limit_valid(const struct rewrite_entry *e)
{
    uint64_t bytes;

    return !e->is_unsaved ||
           !setting_parse(&settings[SETTING_MEMORY], bytes_of_str(e->value), &bytes) ||
           bytes == 0 || bytes >= CONFIG_MEMORY_MIN;
}

static void start_rewrite(struct config_rewrite *r)
{
    struct rewrite_run *run = &r->run;

    r->n_started++;
    *run = (struct rewrite_run){.path = r->config->config_file};
    memcpy(run->entries, r->entries, sizeof run->entries);
    if (is_memory_limit_valid(&run->entries[SETTING_MEMORY])) {
        const int error = pthread_create(&r->thread, NULL, config_rewrite_thread_main, run);
        if (error == 0) return;
        snprintf(run->error, sizeof run->error, "cannot start a thread: %s", strerror(error));
    } else {
        snprintf(run->error, sizeof run->error,
                 "a server cannot start with memory = %.32s; set at least 64mb, or 0 for "
                 "unlimited",
                 run->entries[SETTING_MEMORY].value);
    }
    finish_rewrite(r);
}

const char *config_rewrite_poll(struct config_rewrite *r, uint64_t *request)
{
    /* A rewrite in progress may miss the latest changes, so a new request waits for the next
     * rewrite. */
    if (*request == 0) *request = r->n_started + 1;
    if (r->n_finished < r->n_started && atomic_load(&r->run.is_done)) {
        check(pthread_join(r->thread, NULL) == 0);
        finish_rewrite(r);
    }
    if (r->n_finished == r->n_started && r->n_finished < *request) start_rewrite(r);
    return r->n_finished >= *request ? r->reply : NULL;
}

void config_rewrite_record_change(struct config_rewrite *r, enum setting_id id, const char *value)
{
    r->entries[id].is_unsaved = true;
    snprintf(r->entries[id].value, sizeof r->entries[id].value, "%s", value);
}

struct config_rewrite *config_rewrite_new(const struct config *c, const struct log *log)
{
    struct config_rewrite *r = calloc_or_exit(1, sizeof *r);

    r->config = c;
    r->log = log;
    for (enum setting_id id = 0; id < SETTINGS; id++)
        r->entries[id].known_hash = c->file_hashes[id];
    return r;
}

void config_rewrite_free(struct config_rewrite *r)
{
    if (r->n_finished < r->n_started) check(pthread_join(r->thread, NULL) == 0);
    free(r);
}
