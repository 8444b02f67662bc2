/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the first pass of an import without PSYNC, and loads the resulting file (loader.h). */
#include <errno.h>

#include "data/rdb/file_writer.h"
#include "libclient/output/progress.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/scan/history.h"
#include "migrate/scan/scan_state.h"

enum { ATTEMPTS_MAX = 5, RETRY_PAUSE_MS = 500 };

struct first_pass {
    struct scan_import *import;
    struct progress_line progress;
};

struct hash128 scan_key_id(const struct scan_import *s, const struct fetched_key *key)
{
    struct import_destination to;

    /* A database without a destination keeps its number, which no destination has. */
    if (!import_target_map_database(&s->target, key->database, &to)) to.database = key->database;
    return digest_table_id(to.database, to.prefix, key->name);
}

void scan_remember_key(struct scan_import *s, struct hash128 id, const struct fetched_key *key)
{
    if (!digest_table_put(&s->table,
                          &(struct digest_entry){id, key->digest, key->database, s->pass}))
        s->fetcher.file.error = errno;
}

/* Keeps only the first value of a key that SCAN returns several times. */
static bool keep_if_new(void *context, const struct fetched_key *key)
{
    struct first_pass *p = context;
    const struct hash128 id = scan_key_id(p->import, key);
    const struct digest_entry *known = digest_table_find(&p->import->table, id);

    if (!key->exists || (known != NULL && known->database == key->database)) return false;
    scan_remember_key(p->import, id, key);
    p->progress.keys++;
    return true;
}

static bool show_progress(void *context)
{
    struct first_pass *p = context;

    p->progress.bytes = dump_file_size(&p->import->fetcher.file);
    progress_add(&p->progress, 0, 0);
    return true;
}

/* Checks that the source has kept its history since the sample `h`. A change is only a temporary
 * error, because sennit has no keys of that history yet. */
static bool check_same_history(struct history *h, struct import_source *source)
{
    struct scan_position p = {.run_id = h->last.identity.run_id,
                              .replication_id = h->last.identity.replication_id};

    if (history_check(h, &p, source)) return true;
    if (!source->is_denied) return false;
    source->is_denied = false;
    return source_fail(source, "the server has replaced its data");
}

static bool read_source(struct scan_import *s, struct server_identity *server)
{
    struct first_pass p = {s, progress_begin("read", 0, 0)};
    struct fetcher *f = &s->fetcher;
    struct history history = {.last_ms = clock_ms()};
    struct bytes name, code;

    digest_table_clear(&s->table);
    s->libraries.len = 0;
    f->n_stray_keys = 0;
    f->on_key = keep_if_new;
    f->context = &p;
    const bool ok = (f->source.is_open || fetch_connect(f)) &&
                    inspect_read_state(&f->source, &history.last) &&
                    fetch_libraries(f, &s->libraries) && fetch_all_keys(f, show_progress) &&
                    check_same_history(&history, &f->source);
    progress_hide();
    if (!ok) return false;
    *server = history.last.identity;
    for (struct cursor at = cursor_of(buf_bytes(&s->libraries));
         get_blob(&at, &name) && get_blob(&at, &code);)
        rdb_put_function(&f->file.tail, code);
    return dump_file_end_on_disk(&f->file) || fetch_fail_spool(f, f->file.error);
}

/* Starts over after a temporary error, because a cursor is not valid on a restarted server. */
static bool read_source_with_retries(struct scan_import *s, struct server_identity *server)
{
    struct import_source *source = &s->fetcher.source;

    for (unsigned attempt = 1; !read_source(s, server); attempt++) {
        if (source->is_denied || (s->applier == NULL && attempt == ATTEMPTS_MAX)) {
            source_print_error(source);
            return print_failure("nothing was imported");
        }
        print_note("reading the keys again: %s", source->error);
        source_close(source);
        sleep_ms(RETRY_PAUSE_MS * (attempt < ATTEMPTS_MAX ? attempt : ATTEMPTS_MAX));
    }
    return true;
}

static bool prepare_target(void *context)
{
    struct scan_import *s = context;

    if (s->applier != NULL && apply_begin_snapshot(s->applier) != APPLY_OK)
        return print_failure("%s", apply_error(s->applier));
    if (s->reporter == NULL) s->reporter = job_reporter_start(s->options);
    return s->applier == NULL || import_target_enable_import(&s->target);
}

bool scan_load_snapshot(struct scan_import *s, const struct scan_position *required,
                        struct server_identity *server, struct import_result *out)
{
    const uint64_t start_ms = clock_ms();

    if (!read_source_with_retries(s, server)) return false;
    if (required != NULL && !position_check_server(required, server, &s->fetcher.source))
        return source_print_error(&s->fetcher.source);
    const struct import_request request = {.fd = s->fetcher.file.fd,
                                           .name = "the source's data",
                                           .overwrite = s->applier != NULL || s->options->overwrite,
                                           .dry_run = s->options->dry_run,
                                           .keep_expired = s->applier != NULL,
                                           .applier = s->applier,
                                           .on_validated = prepare_target,
                                           .context = s};
    const bool ok = import_load_rdb(&s->target, &request, out);

    dump_file_begin(&s->fetcher.file, s->fetcher.info.has_valkey_format);
    out->seconds = (double)(clock_ms() - start_ms) / 1000;
    out->is_scanned = true;
    out->skipped_stray_keys = s->fetcher.n_stray_keys;
    return ok;
}
