/* SPDX-License-Identifier: Apache-2.0 */
/* Starts sessions, and decides what follows their end. See session.h. */
#include "mirror/standby/session.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "host/os/entropy.h"
#include "host/os/memory.h"
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "mirror/standby/suspension.h"

enum { RETRY_MS = 200, FOREIGN_KEY_RESTARTS_MAX = 3 };
/* The first pause before a stopped keyspace is tried again, and how often that pause doubles. */
enum { STOPPED_RETRY_MS = 10000, STOPPED_RETRY_DOUBLINGS_MAX = 6 };

enum mirror_result session_fail(struct session *s, const char *keyspace, enum mirror_result result,
                                const char *format, ...)
{
    char text[sizeof s->target.error];
    va_list args;

    if (s->result != MIRROR_OK) return s->result;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(s->target.error, text, sizeof text);
    snprintf(s->failed_keyspace, sizeof s->failed_keyspace, "%s", keyspace != NULL ? keyspace : "");
    return s->result = result;
}

/* ---- keyspaces ---- */

struct followed_keyspace *session_find_keyspace(const struct session *s, struct bytes name)
{
    return hmap_find(&s->keyspaces, hash64(name));
}

struct followed_keyspace *session_next_keyspace(const struct session *s, uint64_t *at)
{
    return hmap_next_value(&s->keyspaces, at);
}

void followed_keyspace_set_policy(struct followed_keyspace *k, struct bytes policy)
{
    buf_set(&k->policy, policy);
    buf_put_u8(&k->policy, 0);
}

struct followed_keyspace *session_add_keyspace(struct session *s, struct bytes name,
                                               struct bytes policy, struct bytes catalog_id)
{
    struct followed_keyspace *k = mem_alloc_zeroed(&s->mem, sizeof *k);

    copy_to_str(k->name, sizeof k->name, name);
    k->policy = k->catalog_id = buf_new(&s->mem);
    followed_keyspace_set_policy(k, policy);
    buf_put(&k->catalog_id, catalog_id.at, catalog_id.len);
    hmap_put(&s->keyspaces, hash64(bytes_of_str(k->name)), k);
    return k;
}

void session_remove_keyspace(struct session *s, struct followed_keyspace *k)
{
    hmap_remove(&s->keyspaces, hash64(bytes_of_str(k->name)));
    buf_free(&k->policy);
    buf_free(&k->catalog_id);
    mem_free(&s->mem, k, sizeof *k);
}

bool standby_is_resharded(const struct standby *p, const char *keyspace)
{
    for (uint32_t i = 0; i < p->n_resharded; i++)
        if (strcmp(keyspace, p->resharded[i]) == 0) return true;
    return false;
}

static void require_all_snapshots(struct standby *p, const char *keyspace)
{
    mirror_print(keyspace, "comparing all keyspaces, because this one cannot be replaced alone");
    p->needs_snapshots = true;
}

void standby_mark_resharded(struct standby *p, const char *keyspace)
{
    if (standby_is_resharded(p, keyspace)) return;
    if (p->n_resharded == CLI_ARGS_MAX)
        require_all_snapshots(p, keyspace);
    else
        snprintf(p->resharded[p->n_resharded++], KEYSPACE_NAME_SIZE, "%s", keyspace);
}

enum mirror_result session_restart_comparing_all(struct session *s, const char *keyspace)
{
    require_all_snapshots(s->standby, keyspace);
    return session_retry_quietly(s);
}

void session_restart_with_snapshots(struct session *s, const char *keyspace)
{
    if (s->result != MIRROR_OK) return;
    mirror_print(keyspace, "starting a new snapshot, because the source has a new mode or shards");
    standby_mark_resharded(s->standby, keyspace);
    (void)session_retry_quietly(s);
}

bool standby_has_stopped(const struct standby *p, struct bytes name)
{
    for (uint32_t i = 0; i < p->n_stopped; i++)
        if (bytes_equal_str(name, p->stopped[i])) return true;
    return false;
}

bool standby_leaves_out(const struct standby *p, struct bytes name)
{
    return standby_has_stopped(p, name) || standby_is_suspended(p, name);
}

void standby_registration_name(const struct standby *p, const char *target_cluster,
                               char out[MIRROR_RECORD_NAME_MAX])
{
    const bool is_all = standby_follows_all(p);

    snprintf(out, MIRROR_RECORD_NAME_MAX, "%s%s%sto cluster %s",
             standby_is_partial(p) ? "part of " : "", is_all ? "" : p->options->keyspaces.items[0],
             is_all ? "" : " ", target_cluster);
}

/* ---- sessions ---- */

static enum mirror_result open_session(struct standby *p, struct session *s)
{
    *s = (struct session){.standby = p,
                          .mem = memory_malloc_allocator(),
                          .id = (uint32_t)entropy_u64() | 1,
                          .result = MIRROR_OK};
    s->queue = (struct cut_queue){.mem = &s->mem, .batch_bytes = JOURNAL_PAGE_BYTES};
    s->keyspaces = hmap_new(&s->mem);
    s->carried = s->atomic_changes = s->foreign_shards = buf_new(&s->mem);
    const enum mirror_result result = target_open(&s->target, &p->options->to);
    return result == MIRROR_OK ? session_set_up(s) : result;
}

static void close_session(struct session *s)
{
    struct followed_keyspace *k;

    s->standby->has_other_writer |= s->journal.has_other_writer;
    /* An old result must not replace that of the process which has taken over. */
    if (s->standby->has_other_writer || s->standby->is_standing_by)
        verifier_resume(s->standby->verifier, BYTES_OF(""), 0);
    verifier_pause(s->standby->verifier);
    if ((uint32_t)s->journal.last_stamp > 0) s->standby->last_session = s->id;
    while (s->queue.streams.first != NULL)
        session_remove_stream(s, FOLLOWED_STREAM_OF(s->queue.streams.first));
    if (s->queue.catalog != NULL)
        session_remove_stream(s, FOLLOWED_STREAM_OF(&s->queue.catalog->link));
    if (s->is_feed_open) cluster_feed_close(&s->feed);
    if (s->feed.catalog_name[0] != 0) *s->standby->source_link = s->feed.reader.link;
    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL; at = 0)
        session_remove_keyspace(s, k);
    hmap_free(&s->keyspaces);
    buf_free(&s->carried);
    buf_free(&s->atomic_changes);
    buf_free(&s->foreign_shards);
    feed_reader_close(&s->probes);
    link_close(&s->resharder);
    journal_close(&s->journal);
    target_close(&s->target);
}

static const char *label_failure(const struct session *s)
{
    const struct arg_list *names = &s->standby->options->keyspaces;

    return s->failed_keyspace[0] != 0 ? s->failed_keyspace
           : names->n == 1            ? names->items[0]
                                      : "mirror";
}

/* ---- stopped keyspaces ---- */

static bool has_copy_to_continue(const struct session *s)
{
    const struct target_keyspace *k;

    for (uint64_t at = 0; (k = target_next(&s->target, &at)) != NULL;)
        if (k->is_mirror && k->record.state == RECORD_AT_CUT &&
            !standby_has_stopped(s->standby, bytes_of_str(k->name)))
            return true;
    return false;
}

/* With --all, `default` has the catalog's position. That position must not pass the creation of a
 * keyspace, because no later session would create the keyspace. Without `default`, only the
 * keyspaces that have a copy continue, which is not enough for a switchover or for --replace. */
static bool can_follow_all_others(const struct session *s)
{
    const struct target_keyspace *home = target_find(&s->target, BYTES_OF("default"));
    const struct target_keyspace *failed = target_find(&s->target,
                                                       bytes_of_str(s->failed_keyspace));

    if (failed == NULL || failed->record.state == RECORD_NONE) return false;
    if (standby_leaves_out(s->standby, BYTES_OF("default")))
        return !s->standby->options->is_switchover && !s->standby->is_replacing &&
               has_copy_to_continue(s);
    return home != NULL && home->is_mirror && home->record.state == RECORD_AT_CUT;
}

/* Takes a keyspace out of the mirror. Returns whether other keyspaces continue. */
static bool stop_failed_keyspace(struct standby *p, const struct session *s)
{
    const struct arg_list *names = &p->options->keyspaces;

    if (s->failed_keyspace[0] == 0 || p->n_stopped == CLI_ARGS_MAX) return false;
    memcpy(p->stopped[p->n_stopped++], s->failed_keyspace, sizeof s->failed_keyspace);
    snprintf(p->problem, sizeof p->problem, "keyspace %.64s has stopped: %.168s",
             s->failed_keyspace, s->target.error);
    p->retry_due_ms = clock_ms() + ((uint64_t)STOPPED_RETRY_MS << p->n_retries);
    for (int i = 0; i < names->n; i++)
        if (!standby_has_stopped(p, bytes_of_str(names->items[i]))) return true;
    return standby_follows_all(p) && can_follow_all_others(s);
}

enum mirror_result session_retry_stopped_keyspaces(struct session *s)
{
    struct standby *p = s->standby;

    if (p->n_stopped == 0 || !job_mode_is_enabled() || clock_ms() < p->retry_due_ms)
        return MIRROR_OK;
    p->n_stopped = 0;
    p->n_retries = (uint32_t)min_u64(p->n_retries + 1, STOPPED_RETRY_DOUBLINGS_MAX);
    return session_retry_quietly(s);
}

/* Returns whether an earlier process has copied one of the other keyspaces. Otherwise a refusal
 * is probably a mistake in the command, which then must change nothing. */
static bool has_other_copy(const struct session *s)
{
    const struct standby *p = s->standby;
    const struct target_keyspace *k;
    struct keyspace_state state;

    for (uint64_t at = 0; !p->options->may_replace && (k = target_next(&s->target, &at)) != NULL;)
        if ((standby_follows_all(p) || arg_list_contains(&p->options->keyspaces, k->name)) &&
            strcmp(k->name, s->failed_keyspace) != 0 && k->is_mirror &&
            k->record.state != RECORD_PROMOTED && get_saved_state(k, &state) &&
            bytes_equal_str(state.catalog_name, s->feed.catalog_name))
            return true;
    return false;
}

static void print_end(struct session *s, enum mirror_result result)
{
    if (result == MIRROR_FAILED)
        s->standby->has_failed = print_problem("%s: stopped: %s", label_failure(s),
                                               s->target.error);
    if (result == MIRROR_PROMOTED && !s->standby->options->is_switchover)
        mirror_print(label_failure(s), "stopped, because the target has been promoted");
}

/* ---- the sequence of sessions ---- */

/* Closes a session that has ended with `result`, and opens sessions until one is set up or has
 * failed permanently. Prints the reason for the first retry. */
static enum mirror_result reopen_session(struct standby *p, struct session *s,
                                         enum mirror_result result)
{
    bool has_warned = false;

    do {
        if (result == MIRROR_RETRY && !has_warned && s->target.error[0] != 0) {
            print_problem("%s: %s; retrying", label_failure(s), s->target.error);
            has_warned = true;
        }
        close_session(s);
        sleep_ms(RETRY_MS);
        result = open_session(p, s);
    } while (result == MIRROR_RETRY && !(p->delays_switchover && p->is_standing_by));
    return result;
}

/* Leaves the reason for the standby's end in the source's BACKUP LIST. A switchover reports its
 * promotion itself. */
static void report_end(struct session *s, enum mirror_result result)
{
    const bool is_promoted = result == MIRROR_PROMOTED;

    if (s->is_feed_open && s->target.cluster[0] != 0 &&
        !(is_promoted && s->standby->options->is_switchover))
        (void)session_report_and_wait(s, session_oldest_cut(s),
                                      is_promoted ? STANDBY_PROMOTED_TEXT : s->target.error);
}

/* Returns whether the first snapshot of `default` may have had a key of a keyspace that the source
 * has just dropped. Those entries are applied before the session reaches the DROP in the catalog. A
 * keyspace that only the target has causes the same error every time, hence the limit. */
static bool may_have_passed_drop(const struct session *s)
{
    const struct followed_keyspace *k = session_find_keyspace(s, BYTES_OF("default"));

    return k != NULL && k->is_loading && standby_follows_all(s->standby) &&
           s->journal.has_foreign_key &&
           s->standby->n_foreign_key_restarts < FOREIGN_KEY_RESTARTS_MAX;
}

/* Runs sessions until all keyspaces have stopped. `s` is open, and is closed afterwards. */
static int standby_follow(struct standby *p, struct session *s)
{
    enum mirror_result result = p->has_started ? MIRROR_OK : MIRROR_RETRY;

    for (;;) {
        if (result == MIRROR_OK) result = session_follow(s);
        /* Another process has repeated a SWAPDB of the source. */
        if (mirror_reply_is_error(&s->target.refusal, ERROR_RECORD_NAME)) result = MIRROR_RETRY;
        if (result == MIRROR_FAILED && may_have_passed_drop(s)) {
            p->n_foreign_key_restarts++;
            p->needs_snapshots = true;
            result = MIRROR_RETRY;
        }
        print_end(s, result);
        if (result != MIRROR_RETRY && !stop_failed_keyspace(p, s)) break;
        /* A switchover needs all keyspaces. */
        if (result == MIRROR_FAILED && p->options->is_switchover) break;
        result = reopen_session(p, s, result);
    }
    p->has_ended = true;
    report_end(s, result);
    close_session(s);
    verifier_stop(p->verifier);
    return p->has_failed;
}

static void *follower_thread_main(void *arg)
{
    struct session *s = arg;

    (void)standby_follow(s->standby, s);
    return NULL;
}

/* Exits without joining the thread, which may be waiting for a server and has nothing to save. */
static int run_switchover(struct standby *p, struct session *s)
{
    const struct standby at_start = *p;
    pthread_t thread;

    p->delays_switchover = false;
    if (pthread_create(&thread, NULL, follower_thread_main, s) != 0)
        return print_problem("cannot start a thread; nothing was switched");
    pthread_detach(thread);
    const int code = standby_switch_over(p, &at_start);
    fflush(NULL);
    _exit(code);
}

int standby_run(const struct mirror_options *options, struct cluster_link *source_link)
{
    static struct standby p;
    static struct session s;

    p = (struct standby){.options = options,
                         .source_link = source_link,
                         .is_replacing = options->may_replace,
                         .delays_switchover = options->is_switchover};
    enum mirror_result result = open_session(&p, &s);
    if (result == MIRROR_RETRY) result = reopen_session(&p, &s, result);
    /* An interrupted switchover has promoted some keyspaces. */
    while (result != MIRROR_OK && result != MIRROR_RETRY &&
           (options->is_switchover ? result == MIRROR_PROMOTED : has_other_copy(&s)) &&
           stop_failed_keyspace(&p, &s)) {
        print_end(&s, result);
        result = reopen_session(&p, &s, result);
    }
    if (result == MIRROR_OK && !options->is_switchover)
        p.verifier = verifier_start(options, s.feed.catalog_name);
    if (result == MIRROR_OK || result == MIRROR_RETRY)
        return options->is_switchover ? run_switchover(&p, &s) : standby_follow(&p, &s);
    const bool completes_switchover = result == MIRROR_PROMOTED && options->is_switchover;
    if (!completes_switchover) print_problem("%s: %s", label_failure(&s), s.target.error);
    close_session(&s);
    p.has_ended = true;
    return completes_switchover ? standby_switch_over(&p, &p) : 1;
}
