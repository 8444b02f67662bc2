/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread that receives the source's snapshot and commands. */
#include "migrate/source/receiver.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/file_error.h"
#include "host/os/allocation.h"
#include "libclient/report.h"
#include "migrate/source/handshake.h"
#include "migrate/source/locator.h"
#include "migrate/source/psync_decoder.h"
#include "migrate/source/source_watch.h"
#include "migrate/spool.h"

enum {
    /* The interval of acknowledgements. After a diskless snapshot, Redis sends no command
     * until it has received one. */
    ACK_INTERVAL_MS = 100,
    IDLE_TIMEOUT_MS = 60000, /* Redis' default for repl-timeout. */
    RETRY_DELAY_MAX_MS = 1000,
    /* Without --follow, the receiver gives up after this many broken links, or this many attempts
     * of any kind. With --follow, there is no limit. */
    BROKEN_LINKS_MAX = 3,
    ATTEMPTS_MAX = 120,
    RECEIVE_BYTES = 256 << 10,
    READ_BYTES = 1 << 20,
};

/* The result of one step of the thread. All but STEP_OK end the connection. */
enum step_result { STEP_OK, STEP_RETRY, STEP_FAILED, STEP_DONE };

struct psync_receiver {
    const struct import_options *options;
    pthread_t thread;
    atomic_bool must_stop;

    /* Only the thread uses these fields. */
    struct import_source source;
    struct psync_decoder decoder;
    int partial_fd; /* The snapshot that is being received, or -1. */
    struct handshake handshake;
    struct source_history history;
    struct source_watch watch;
    unsigned failures, broken_links;
    char last_logged_error[SOURCE_ERROR_MAX];
    uint8_t in[RECEIVE_BYTES];
    size_t in_len;

    /* `lock` guards the remaining fields. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct receiver_status status;
    char id[REPLICATION_ID_TEXT_MAX]; /* Empty until there is a history to continue. */
    bool has_new_id;
    struct receiver_item snapshot; /* A complete snapshot, if its descriptor is not -1. */
    struct spool spool;
};

static void close_file(int *fd)
{
    if (*fd >= 0) close(*fd);
    *fd = -1;
}

/* Reports the failed file operation that has set errno. */
static enum step_result report_spool_error(const struct psync_receiver *r)
{
    const int error = errno;

    print_note("cannot use the spool directory %s: %s; %s, or give another directory "
               "with --spool-dir, and then run the import again; the directory needs "
               "space for the snapshot and for the writes that arrive while it is loaded",
               r->options->spool_dir, file_error_text(error), file_error_remedy(error));
    return STEP_FAILED;
}

/* ---- events of the decoder; these functions run with the lock held ---- */

static void remember_history(struct psync_receiver *r, const char *id)
{
    const struct source_info *info = &r->handshake.info;

    memcpy(r->history.id, id, REPLICATION_ID_TEXT_MAX);
    snprintf(r->history.master_run_id, sizeof r->history.master_run_id, "%s",
             info->is_replica ? "" : info->run_id);
    r->handshake.is_reconnect = true;
}

static enum step_result on_snapshot_begin(struct psync_receiver *r)
{
    const struct source_info *info = &r->handshake.info;

    /* A replica may have replaced its data since the handshake checked its history. */
    if (info->is_replica && strcmp(r->decoder.id, info->replication_id) != 0) {
        source_fail(&r->source, "the replication id has just changed");
        return STEP_RETRY;
    }
    remember_history(r, r->decoder.id);
    r->history.offset = r->decoder.offset;
    if (r->id[0] != 0)
        print_note("full resynchronization: %s no longer has the writes after offset "
                   "%llu; a larger repl-backlog-size makes this less likely",
                   r->source.address, (unsigned long long)r->status.offset);
    r->status = (struct receiver_status){.is_connected = true, .has_new_snapshot = true};
    r->id[0] = 0;
    r->has_new_id = false;
    close_file(&r->snapshot.snapshot_fd);
    r->partial_fd = spool_file_create(r->options->spool_dir);
    return r->partial_fd >= 0 && spool_clear(&r->spool) ? STEP_OK : report_spool_error(r);
}

static enum step_result on_snapshot_end(struct psync_receiver *r)
{
    r->snapshot.snapshot_fd = r->partial_fd;
    r->snapshot.offset = r->status.offset = r->decoder.offset;
    memcpy(r->snapshot.id, r->decoder.id, REPLICATION_ID_TEXT_MAX);
    memcpy(r->id, r->decoder.id, REPLICATION_ID_TEXT_MAX);
    r->partial_fd = -1;
    r->failures = 0;
    return r->options->action == IMPORT_FOLLOW ? STEP_OK : STEP_DONE;
}

static enum step_result report_invalid_stream(struct psync_receiver *r, struct bytes cause)
{
    source_set_error(&r->source, "invalid replication stream: ", cause);
    print_note("%s", r->source.error);
    return STEP_FAILED;
}

static enum step_result on_partial_resync(struct psync_receiver *r)
{
    if (r->id[0] == 0)
        return report_invalid_stream(r, BYTES_OF("the server sent no snapshot after PSYNC ? -1"));
    if (r->decoder.id[0] != 0 && strcmp(r->decoder.id, r->id) != 0) {
        memcpy(r->id, r->decoder.id, REPLICATION_ID_TEXT_MAX);
        r->has_new_id = true;
    }
    remember_history(r, r->id);
    if (r->options->action == IMPORT_FOLLOW)
        print_note("partial resynchronization: continuing from offset %llu of %s%s",
                   (unsigned long long)r->status.offset, r->source.address,
                   r->has_new_id ? ", which has a new replication id" : "");
    r->status.is_connected = true;
    r->failures = 0;
    return STEP_OK;
}

static enum step_result on_psync_error(struct psync_receiver *r, struct bytes text)
{
    source_set_error(&r->source, "PSYNC failed: ", text);
    r->source.is_permanent = classify_error(text) == ERROR_CLASS_PERMANENT;
    r->handshake.is_refused = r->source.is_permanent;
    return STEP_RETRY;
}

static enum step_result handle_decoder_event(struct psync_receiver *r, enum psync_event event,
                                             struct bytes data)
{
    switch (event) {
    case PSYNC_NEED_INPUT: break;
    case PSYNC_FULL_RESYNC: return on_snapshot_begin(r);
    case PSYNC_CONTINUE: return on_partial_resync(r);
    case PSYNC_REFUSED: return on_psync_error(r, data);
    case PSYNC_PROTOCOL_ERROR: return report_invalid_stream(r, data);
    case PSYNC_SNAPSHOT_END: return on_snapshot_end(r);
    case PSYNC_SNAPSHOT_DATA:
        if (!spool_file_append(r->partial_fd, &r->status.snapshot_bytes, data))
            return report_spool_error(r);
        break;
    case PSYNC_COMMAND_DATA:
        if (!spool_write(&r->spool, data)) return report_spool_error(r);
        r->history.offset = r->status.offset += data.len;
        break;
    }
    return STEP_OK;
}

/* ---- the thread ---- */

static enum step_result decode_input(struct psync_receiver *r)
{
    struct cursor in = cursor_of((struct bytes){r->in, r->in_len});
    enum psync_event event;
    enum step_result step;

    pthread_mutex_lock(&r->lock);
    do {
        struct bytes data = {NULL, 0};
        event = psync_decode(&r->decoder, &in, &data);
        step = handle_decoder_event(r, event, data);
    } while (step == STEP_OK && event != PSYNC_NEED_INPUT);
    pthread_mutex_unlock(&r->lock);
    pthread_cond_signal(&r->changed);
    r->in_len = cursor_remaining(&in);
    memmove(r->in, in.at, r->in_len);
    return step;
}

/* Acknowledges and watches the source. Returns false if the link must be closed. */
static bool maintain_link(struct psync_receiver *r, bool is_idle)
{
    const bool in_commands = r->decoder.state == PSYNC_IN_COMMANDS;

    if (r->handshake.snapshot_only) return true;
    return (!in_commands || handshake_send_ack(&r->source, &r->handshake)) &&
           source_watch_poll(&r->watch, &r->source, in_commands ? r->history.offset : UINT64_MAX,
                             is_idle);
}

/* Receives everything that follows PSYNC, until the connection ends. */
static enum step_result receive_until_disconnect(struct psync_receiver *r)
{
    struct resp_client *c = &r->source.client;
    const struct timeval timeout = {.tv_usec = (suseconds_t)ACK_INTERVAL_MS * 1000};
    uint64_t received_ms = clock_ms(), acknowledged_ms = 0;

    setsockopt(c->transport.fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    while (!r->must_stop) {
        const ssize_t n = transport_receive(&c->transport, r->in + r->in_len,
                                            sizeof r->in - r->in_len);
        const bool is_idle = n < 0 && (errno == EAGAIN || errno == EINTR);
        const uint64_t now = clock_ms();
        if (n > 0) {
            received_ms = now;
            r->in_len += (size_t)n;
            const enum step_result step = decode_input(r);
            if (step != STEP_OK) return step;
        } else if (!is_idle || now - received_ms > IDLE_TIMEOUT_MS) {
            resp_client_set_receive_error(c, n);
            source_close_on_error(&r->source);
            return STEP_RETRY;
        }
        if (!is_idle && now - acknowledged_ms < ACK_INTERVAL_MS) continue;
        acknowledged_ms = now;
        if (!source_check_current(&r->source, r->options)) return STEP_RETRY;
        if (!maintain_link(r, is_idle)) return STEP_RETRY;
    }
    return STEP_DONE;
}

/* Reports a broken link and waits before the next attempt, or else gives up. */
static enum step_result prepare_retry(struct psync_receiver *r)
{
    const bool follows = r->options->action == IMPORT_FOLLOW;

    r->failures++;
    if (r->source.is_permanent || r->source.is_denied ||
        (!follows && (r->broken_links == BROKEN_LINKS_MAX || r->failures == ATTEMPTS_MAX))) {
        print_note("%s", r->source.error);
        return STEP_FAILED;
    }
    if (r->failures == 1 || strcmp(r->last_logged_error, r->source.error) != 0)
        print_note("link is down, reconnecting: %s", r->source.error);
    memcpy(r->last_logged_error, r->source.error, sizeof r->last_logged_error);
    for (unsigned i = 0; i < r->failures && i < RETRY_DELAY_MAX_MS / ACK_INTERVAL_MS; i++)
        if (!r->must_stop) sleep_ms(ACK_INTERVAL_MS);
    return r->must_stop ? STEP_DONE : STEP_RETRY;
}

static void *receiver_thread_main(void *receiver)
{
    struct psync_receiver *r = receiver;
    enum step_result step = STEP_RETRY;

    while (step == STEP_RETRY) {
        r->decoder = (struct psync_decoder){0};
        r->in_len = 0;
        /* Only this thread changes the id, so it may read the id unlocked. */
        r->handshake.resumes = r->id[0] != 0;
        if (source_connect(&r->source, r->options) &&
            handshake_start_psync(&r->source, &r->handshake))
            step = receive_until_disconnect(r);
        r->broken_links += !r->source.is_open;
        source_close(&r->source);
        source_watch_reset(&r->watch);
        close_file(&r->partial_fd);
        pthread_mutex_lock(&r->lock);
        r->status.is_connected = false;
        pthread_mutex_unlock(&r->lock);
        if (step == STEP_RETRY) step = prepare_retry(r);
    }
    pthread_mutex_lock(&r->lock);
    r->status.has_failed = step == STEP_FAILED;
    r->status.is_psync_refused = r->handshake.is_refused;
    pthread_mutex_unlock(&r->lock);
    pthread_cond_signal(&r->changed);
    return NULL;
}

/* ---- functions for the main thread ---- */

struct psync_receiver *receiver_start(const struct import_options *options,
                                      const struct import_position *position, bool resumes)
{
    struct psync_receiver *r = calloc_or_exit(1, sizeof *r);

    r->options = options;
    r->partial_fd = r->snapshot.snapshot_fd = -1;
    r->handshake = (struct handshake){.history = &r->history,
                                      .snapshot_only = options->action == IMPORT_SNAPSHOT};
    if (position != NULL) {
        memcpy(r->history.id, position->replication_id, REPLICATION_ID_TEXT_MAX);
        r->history.offset = position->offset;
    }
    if (resumes) {
        memcpy(r->id, r->history.id, REPLICATION_ID_TEXT_MAX);
        r->status.offset = r->history.offset;
    }
    /* A limit on the file size then causes an error instead of ending the process. */
    signal(SIGXFSZ, SIG_IGN);
    if (!spool_open(&r->spool, options->spool_dir)) {
        report_spool_error(r);
        spool_close(&r->spool);
        free(r);
        return NULL;
    }
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->changed, NULL);
    const int error = pthread_create(&r->thread, NULL, receiver_thread_main, r);
    check(error == 0);
    return r;
}

void receiver_stop(struct psync_receiver *r)
{
    r->must_stop = true;
    pthread_join(r->thread, NULL);
    close_file(&r->snapshot.snapshot_fd);
    spool_close(&r->spool);
    pthread_cond_destroy(&r->changed);
    pthread_mutex_destroy(&r->lock);
    free(r);
}

static enum receiver_event poll_event(struct psync_receiver *r, struct receiver_item *item,
                                      struct buf *commands)
{
    if (r->status.has_failed) return RECEIVER_FAILED;
    if (r->snapshot.snapshot_fd >= 0) {
        *item = r->snapshot;
        r->snapshot.snapshot_fd = -1;
        r->status.has_new_snapshot = false;
        return RECEIVER_SNAPSHOT;
    }
    /* The new replication id is also valid for all spooled commands, so it may be reported before
     * them. */
    if (r->has_new_id) {
        memcpy(item->id, r->id, REPLICATION_ID_TEXT_MAX);
        r->has_new_id = false;
        return RECEIVER_NEW_ID;
    }
    if (spool_unread_bytes(&r->spool) == 0) return RECEIVER_NOTHING;
    if (spool_read(&r->spool, commands, READ_BYTES)) return RECEIVER_COMMANDS;
    report_spool_error(r);
    return RECEIVER_FAILED;
}

enum receiver_event receiver_next_event(struct psync_receiver *r, unsigned wait_ms,
                                        struct receiver_item *item, struct buf *commands)
{
    const uint64_t deadline_ms = clock_ms() + wait_ms;
    const struct timespec end = {(time_t)(deadline_ms / 1000),
                                 (long)(deadline_ms % 1000) * 1000000};

    pthread_mutex_lock(&r->lock);
    enum receiver_event event = poll_event(r, item, commands);
    while (event == RECEIVER_NOTHING && wait_ms > 0 &&
           pthread_cond_clockwait(&r->changed, &r->lock, CLOCK_MONOTONIC, &end) == 0)
        event = poll_event(r, item, commands);
    pthread_mutex_unlock(&r->lock);
    return event;
}

struct receiver_status receiver_status(struct psync_receiver *r)
{
    pthread_mutex_lock(&r->lock);
    const struct receiver_status status = r->status;
    pthread_mutex_unlock(&r->lock);
    return status;
}
