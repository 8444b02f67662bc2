/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit feed`, which prints the change feed of a keyspace as JSON lines.
 *
 * The lines of an event are written before the next event is read, and the cursor file is
 * saved only between events. The file therefore never covers an unwritten line. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cli/cli.h"
#include "cli/feed/cursor_file.h"
#include "cli/feed/lines.h"
#include "host/os/memory.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/streams.h"
#include "mirror/mirror.h"

static const char help[] =
    "usage: sennit feed [options] KEYSPACE\n"
    "       sennit feed [options] --catalog\n"
    "\n"
    "  Prints a snapshot of a keyspace and then every change, as one JSON line for each\n"
    "  entry of the change feed. Reads all shards, follows reshardings, and reconnects\n"
    "  after failures. SIGINT and SIGTERM save the position and exit with code 0. A gap\n"
    "  in the feed is an error with exit code 1.\n"
    "\n"
    "  --catalog                print the keyspaces, functions and users instead of keys\n"
    "  --cursor-file FILE       resume from the position in FILE, and save the position\n"
    "                           there; a crash may repeat lines, but skips none\n"
    "  --from START             snapshot or now: where to start if there is no cursor\n"
    "                           file yet (default snapshot)\n"
    "  --once                   exit after the changes that were made before the start\n"
    "  --prefix PREFIX          print only the keys that start with PREFIX; may be\n"
    "                           repeated\n"
    "  --resnapshot             after a gap (GONE or LOST), print a new "
    "snapshot\n" HELP_SERVER "\n"
    "example: append all changes to a file, and continue after a restart\n"
    "  sennit feed orders --cursor-file orders.pos >> orders.jsonl\n";

enum {
    SAVE_INTERVAL_MS = 200,
    WARNING_INTERVAL_MS = 10000,
    ONCE_BLOCK_MS = 100,
    /* With --once, give up after this many failures. The pauses between the attempts add up to 20
     * seconds. */
    ONCE_FAILURES_MAX = 40,
    STOP_WAIT_S = 2, /* How long a stalled consumer may delay the exit. */
};

struct feed_job {
    const char *keyspace;
    struct arg_list prefixes;
    bool is_once, may_resnapshot;
    /* With --from now, true until the cursor file has an id for each stream. No change is printed
     * until then. */
    bool is_starting;
    struct feed_reader reader;
    struct cursor_file file; /* `name` is NULL without --cursor-file. */
    struct buf lines;
    bool has_unsaved_position;
    uint64_t save_due_ms, warning_due_ms;
};

/* ---- signals ---- */

static volatile sig_atomic_t is_stopping, is_exit_overdue;

/* Requests the exit. Also sets an alarm, which interrupts any system call that starts to block
 * after this signal. */
static void on_signal(int number)
{
    if (number == SIGALRM) is_exit_overdue = 1;
    is_stopping = 1;
    alarm(STOP_WAIT_S);
}

static void install_signal_handlers(void)
{
    const struct sigaction action = {.sa_handler = on_signal};

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGALRM, &action, NULL);
    /* A write beyond the file size limit then returns an error instead of killing the process. */
    signal(SIGXFSZ, SIG_IGN);
}

/* ---- streams ---- */

/* Removes a stream and frees its `context`, which with --once holds the id at which to stop. */
static void remove_stream(struct feed_job *job, struct feed_stream *s)
{
    free(s->context);
    feed_reader_remove_stream(&job->reader, s);
}

static void remove_all_streams(struct feed_job *job)
{
    while (job->reader.n_streams > 0)
        remove_stream(job, job->reader.streams[0]);
}

static bool add_keyspace_streams(struct feed_job *job, const char *id)
{
    return feed_reader_add_keyspace(&job->reader, job->keyspace, id) ||
           print_failure("%s", job->reader.link.error);
}

static bool save_position(struct feed_job *job)
{
    job->has_unsaved_position = false;
    const bool ok = job->file.name == NULL ||
                    (feed_lines_sync() && cursor_file_save(&job->file, &job->reader));
    job->save_due_ms = clock_ms() + SAVE_INTERVAL_MS;
    return ok;
}

/* With --from now, resumes the streams and saves the position once every stream has a start id. */
static bool finish_start_from_now(struct feed_job *job)
{
    const struct feed_reader *r = &job->reader;

    for (uint32_t i = 0; i < r->n_streams; i++)
        if (strcmp(r->streams[i]->id, "$") == 0) return true;
    for (uint32_t i = 0; i < r->n_streams; i++)
        r->streams[i]->is_paused = false;
    job->is_starting = false;
    return save_position(job);
}

/* Starts a new snapshot of a stream, or of all current streams if a resharding has
 * replaced the stream. */
static bool start_new_snapshot(struct feed_job *job, struct feed_stream *s)
{
    const struct resp_value *names = feed_reader_list_streams(&job->reader, job->keyspace);

    if (names == NULL) return print_failure("%s", job->reader.link.error);
    FOR_ELEMENTS (element, names) {
        if (!bytes_equal_str(value_text(element), s->name)) continue;
        feed_stream_rewind(s, BYTES_OF("0"));
        s->wants_info = job->is_once;
        return true;
    }
    remove_all_streams(job);
    return add_keyspace_streams(job, "0");
}

/* ---- events ---- */

/* Records where --once stops. MODE multi and paxos, whose XINFO has no field `prepared`, can
 * compare only the first number of two ids. */
static void record_stop_id(struct feed_stream *s, const struct resp_value *info)
{
    char *end = feed_copy_text(row_get_text(info, "last-generated-id"));

    if (value_map_get(info, "prepared") == NULL) end[strcspn(end, "-")] = 0;
    free(s->context);
    s->context = end;
}

/* Returns whether --once may stop reading the stream. In those modes, the stream must also have
 * caught up, because its keys may otherwise be from different points in time. */
static bool has_reached_stop_id(const struct feed_stream *s, bool is_current)
{
    const char *end = s->context;
    const bool is_in_log = s->id[0] != '0' && s->id[0] != '$';

    return end != NULL && is_in_log && (is_current || strchr(end, '-') != NULL) &&
           feed_id_compare(bytes_of_str(s->id), bytes_of_str(end)) >= 0;
}

static bool print_entries(struct feed_job *job, const struct feed_event *e)
{
    struct feed_stream *s = e->stream;
    const struct feed_entry *last = &e->entries[e->n_entries - 1];

    job->lines.len = 0;
    for (uint32_t i = 0; i < e->n_entries; i++)
        feed_lines_format(&job->lines, s->shard, &e->entries[i]);
    if (!feed_lines_write(buf_bytes(&job->lines), &is_exit_overdue)) return false;
    job->has_unsaved_position = true;
    s->is_paused = job->is_starting ||
                   has_reached_stop_id(s, value_map_get(last->fields, "current") != NULL);
    if (s->is_finished) remove_stream(job, s);
    return true;
}

static bool handle_retry(struct feed_job *job, const struct feed_event *e)
{
    if (job->is_once && e->stream->n_failures >= ONCE_FAILURES_MAX)
        return print_failure("cannot read shard %u: %s", e->stream->shard, e->error);
    if (clock_ms() < job->warning_due_ms) return true;
    job->warning_due_ms = clock_ms() + WARNING_INTERVAL_MS;
    print_problem("warning: cannot read shard %u, retrying: %s", e->stream->shard, e->error);
    return true;
}

/* Starts a new snapshot, or saves the position and returns false. */
static bool handle_failure(struct feed_job *job, const struct feed_event *e)
{
    const bool is_gap = has_error_code(e->reply, "GONE") || has_error_code(e->reply, "LOST");

    /* A key that is renamed into the prefixes must appear, even without --resnapshot. */
    if (is_gap && (job->may_resnapshot || mirror_reply_is_error(e->reply, ERROR_FEED_RENAMED))) {
        print_problem("warning: starting a new snapshot after a gap in shard %u: %s",
                      e->stream->shard, e->error);
        return start_new_snapshot(job, e->stream);
    }
    print_problem("cannot read shard %u: %s", e->stream->shard, e->error);
    if (is_gap)
        fputs("        add --resnapshot to continue with a new snapshot\n", stderr);
    else if (has_error_code(e->reply, "NOKEYSPACE") && job->file.name != NULL)
        fprintf(stderr, "        if the keyspace was created again, remove %s\n", job->file.name);
    if (job->has_unsaved_position && !job->is_starting) save_position(job);
    return false;
}

static bool handle_event(struct feed_job *job, const struct feed_event *e)
{
    switch (e->kind) {
    case FEED_STARTING: e->stream->wants_info = job->is_once; break;
    case FEED_INFO: record_stop_id(e->stream, e->reply); break;
    case FEED_IDLE: e->stream->is_paused = has_reached_stop_id(e->stream, true); break;
    case FEED_ENTRIES: return print_entries(job, e);
    case FEED_RETRYING: return handle_retry(job, e);
    case FEED_FAILED: return handle_failure(job, e);
    case FEED_WOKEN: break;
    }
    return true;
}

/* Returns whether --once has finished (paused) every stream, except for streams that still wait for
 * the source shard of a resharding. */
static bool are_all_streams_done(const struct feed_job *job)
{
    for (uint32_t i = 0; i < job->reader.n_streams; i++) {
        const struct feed_stream *s = job->reader.streams[i];
        if (!s->is_paused && s->pending_sources[0] == 0) return false;
    }
    return true;
}

static bool run_feed_loop(struct feed_job *job)
{
    /* Even with no events requested, poll() reports that the consumer has closed the pipe. */
    struct pollfd output = {.fd = STDOUT_FILENO};

    while (is_stopping == 0 && !are_all_streams_done(job)) {
        const bool must_save = job->has_unsaved_position && !job->is_starting;
        const uint64_t now = clock_ms();
        if (must_save && now >= job->save_due_ms) {
            if (!save_position(job)) return false;
            continue;
        }
        const struct feed_event e = feed_reader_wait(
            &job->reader, &output, 1, must_save ? (int)(job->save_due_ms - now) : -1);
        if (output.revents != 0) {
            raise(SIGPIPE);
            return feed_lines_report_error(EPIPE);
        }
        if (!handle_event(job, &e) || (job->is_starting && !finish_start_from_now(job)))
            return false;
    }
    return !job->has_unsaved_position || job->is_starting || save_position(job);
}

/* ---- the command line ---- */

static bool start_feed_job(struct feed_job *job, const struct cli_target *target, bool is_from_now)
{
    const struct feed_reader_options options = {.block_ms = job->is_once ? ONCE_BLOCK_MS
                                                                         : FEED_BLOCK_MS,
                                                .count = FEED_XREAD_COUNT,
                                                .prefixes = &job->prefixes};

    if (fcntl(STDOUT_FILENO, F_GETFD) < 0) return feed_lines_report_error(errno);
    if (job->file.name != NULL && !cursor_file_open(&job->file, job->file.name)) return false;
    if (!feed_reader_open(&job->reader, target, &options))
        return print_failure("%s", job->reader.link.error);
    /* A reader that resumes must still get the deletes of an ADOPT that has taken its prefixes. */
    if (job->file.fd < 0 &&
        !feed_check_prefixes(&job->reader.link, job->reader.options.prefixes, job->keyspace))
        return print_failure("%s", job->reader.link.error);
    if (!add_keyspace_streams(job, is_from_now ? "$" : "0")) return false;
    install_signal_handlers();
    if (job->file.fd >= 0) return cursor_file_load(&job->file, &job->reader);
    job->is_starting = is_from_now;
    /* Save the cursor file now, so that an unwritable file is reported before the first line is
     * printed. */
    return is_from_now || save_position(job);
}

int command_feed(int n, const char *const *args)
{
    static struct feed_job job = {.file.fd = -1};
    static struct mem mem;
    struct cli_target target;
    const char *from = "snapshot";
    struct arg_list words;
    bool is_catalog = false;
    const struct cli_option options[] = {
        {"--catalog", .flag = &is_catalog},
        {"--cursor-file", .value = &job.file.name, .value_hint = "a file"},
        {"--from", .value = &from, .value_hint = "snapshot or now"},
        {"--once", .flag = &job.is_once},
        {"--prefix", .values = &job.prefixes, .value_hint = "the start of a key"},
        {"--resnapshot", .flag = &job.may_resnapshot},
        {0}};

    if (print_help_if_requested(help, n, args)) return 0;
    if (cli_parse_args("feed", options, &target, n, args, &words) != 0) return 2;
    if (is_catalog && words.n != 0) return usage_error("feed: --catalog takes no keyspace");
    if (is_catalog && job.prefixes.n > 0) return usage_error("feed: --catalog takes no --prefix");
    if (!is_catalog && words.n != 1)
        return usage_error("feed: expected one keyspace; see `sennit feed --help`");
    if (strcmp(from, "now") != 0 && strcmp(from, "snapshot") != 0)
        return usage_error("feed: --from must be snapshot or now");

    mem = memory_malloc_allocator();
    job.keyspace = is_catalog ? "*" : words.items[0];
    job.lines = buf_new(&mem);
    const bool ok = start_feed_job(&job, &target, strcmp(from, "now") == 0) && run_feed_loop(&job);
    remove_all_streams(&job);
    feed_reader_close(&job.reader);
    cursor_file_close(&job.file);
    buf_free(&job.lines);
    return ok ? 0 : 1;
}
