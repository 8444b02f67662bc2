/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a resharding and waits for its end. One connection sends the KEYSPACE command, and a
 * cluster link polls KEYSPACE INFO meanwhile. A resharding outlives both the command's timeout and
 * the server that received the command. In those cases, KEYSPACE INFO of any server shows the
 * result. */
#include "cli/commands/keyspace_command.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "cli/status/cluster_snapshot.h"
#include "cli/status/reshard_status.h"
#include "libclient/output/json_print.h"
#include "libclient/output/progress.h"
#include "libclient/warnings.h"

enum {
    POLL_MS = 200,
    /* The command gives up if no server has reported a state for this long. */
    UNKNOWN_MAX_MS = 60000,
    CONFIRM_MS = 3000, /* Longer than an election of the meta leader. */
};

enum reshard_poll_state { STATE_UNKNOWN, STATE_RUNNING, STATE_ENDED, STATE_FAILED };

struct reshard_watcher {
    struct cluster_link link;
    struct progress_line progress;
    const char *name;
    int64_t target_shards;   /* The value of SHARDS in an ALTER, or 0 if there is none. */
    const char *target_mode; /* The value of MODE, or NULL. */
    char failure[STATUS_TEXT_MAX];
};

/* Returns the index of an option in `words`, or 0 if the option is absent. Options are
 * followed by a value, except for ADOPT. */
static int option_index(const struct arg_list *words, const char *option)
{
    for (int i = 2; i < words->n; i += 2) {
        const struct bytes word = bytes_of_str(words->items[i]);

        if (bytes_equal_nocase(word, option)) return i;
        if (bytes_equal_nocase(word, "adopt")) i--;
    }
    return 0;
}

bool is_reshard_command(const struct arg_list *words)
{
    if (strcmp(words->items[0], "create") == 0) return option_index(words, "adopt") > 0;
    return strcmp(words->items[0], "alter") == 0 &&
           (option_index(words, "shards") > 0 || option_index(words, "mode") > 0);
}

/* Returns the value of SHARDS in an ALTER, or 0 if there is no valid value. */
static int64_t requested_shard_count(const struct arg_list *words)
{
    const int at = option_index(words, "shards");
    int64_t n;

    if (strcmp(words->items[0], "alter") != 0 || at == 0 || at + 1 >= words->n) return 0;
    return parse_i64(bytes_of_str(words->items[at + 1]), &n) ? n : 0;
}

static const char *requested_mode(const struct arg_list *words)
{
    const int at = option_index(words, "mode");

    return at > 0 && at + 1 < words->n ? words->items[at + 1] : NULL;
}

static bool has_requested_options(const struct reshard_watcher *w, const struct resp_value *info)
{
    return (w->target_shards == 0 || row_get_integer(info, "shards") == w->target_shards) &&
           (w->target_mode == NULL ||
            bytes_equal_nocase(row_get_text(info, "mode"), w->target_mode));
}

/* Queries any server for the state of the resharding, and updates the progress line. */
static enum reshard_poll_state poll_reshard_state(struct reshard_watcher *w)
{
    char text[RESHARD_TEXT_MAX];

    if (!w->link.is_open && !link_reconnect(&w->link)) return STATE_UNKNOWN;
    const struct resp_value *info = link_call(&w->link, COMMAND_WORDS("KEYSPACE", "INFO", w->name));
    if (info == NULL || (info->kind != VALUE_ARRAY && !has_error_code(info, "NOKEYSPACE")))
        return STATE_UNKNOWN;
    if (info->kind == VALUE_ARRAY && reshard_format_progress(info, text)) {
        progress_show(&w->progress, (double)row_get_integer(info, "reshard_progress") / 100, text);
        return STATE_RUNNING;
    }
    if (info->kind != VALUE_ARRAY) info = NULL;
    if (info != NULL && has_requested_options(w, info)) return STATE_ENDED;
    reshard_format_cancellation(info, w->failure);
    return STATE_FAILED;
}

/* Asks the servers in turn whether the resharding has really failed. A server that has just
 * restarted or was partitioned may have metadata from before the start of the resharding. */
static enum reshard_poll_state confirm_failure(struct reshard_watcher *w)
{
    uint32_t server = w->link.current;

    for (const uint64_t until = clock_ms() + CONFIRM_MS; clock_ms() < until; sleep_ms(POLL_MS)) {
        server = (server + 1) % w->link.n_servers;
        if (!link_connect_by_index(&w->link, server)) continue;
        const enum reshard_poll_state state = poll_reshard_state(w);
        if (state == STATE_RUNNING || state == STATE_ENDED) return state;
    }
    return STATE_FAILED;
}

/* Waits for the reply to the KEYSPACE command. Returns NULL if the connection fails. */
static const struct resp_value *wait_for_reply(struct reshard_watcher *w, struct resp_client *c)
{
    struct pollfd socket = {.fd = c->transport.fd, .events = POLLIN};
    const uint64_t until = clock_ms() + CALL_TIMEOUT_MS;
    const struct resp_value *reply;

    while (poll(&socket, 1, POLL_MS) <= 0)
        if (poll_reshard_state(w) != STATE_RUNNING && clock_ms() > until) break;
    return resp_client_receive(c, &reply) ? reply : NULL;
}

/* Waits until a resharding whose command got no definite reply has ended. Returns the exit
 * code. */
static int wait_for_reshard_end(struct reshard_watcher *w)
{
    struct retry retry = retry_begin(UNKNOWN_MAX_MS, POLL_MS);
    enum reshard_poll_state state = STATE_RUNNING;

    while (state == STATE_RUNNING || (state == STATE_UNKNOWN && !retry_has_expired(&retry))) {
        sleep_ms(retry.pause_ms);
        state = poll_reshard_state(w);
        if (state == STATE_FAILED) state = confirm_failure(w);
        if (state != STATE_UNKNOWN) retry = retry_begin(UNKNOWN_MAX_MS, POLL_MS);
    }
    progress_hide();
    if (state == STATE_FAILED)
        return print_problem("keyspace %s was not resharded%s; no keys were moved", w->name,
                             w->failure);
    if (state == STATE_UNKNOWN)
        return print_problem("no server reports the state of the resharding, which may continue; "
                             "see sennit status");
    return 0;
}

static int start_reshard_and_wait(struct reshard_watcher *w, struct resp_client *c,
                                  const struct keyspace_options *o, const char *const *args)
{
    const struct resp_value ok = {.kind = VALUE_SIMPLE, .text = BYTES_OF("OK"), .span = 1};

    if (!confirm_if_warned(print_dry_run_warnings(c, o->args.n + 1, args), o->yes)) return 1;
    if (!resp_client_send_command(c, o->args.n + 1, args)) return print_problem("%s", c->error);
    const struct resp_value *reply = wait_for_reply(w, c);
    /* If the reply is UNCERTAIN but no resharding is running, the error concerns the command's
     * other options, so there is nothing to wait for. */
    const bool continues = reply == NULL || (has_error_code(reply, "UNCERTAIN") &&
                                             poll_reshard_state(w) == STATE_RUNNING);

    progress_hide();
    if (!continues && reply->kind == VALUE_ERROR) return print_error_reply(reply);
    if (continues && wait_for_reshard_end(w) != 0) return 1;
    print_success_reply(stdout, o->json, &ok);
    return 0;
}

int run_reshard_command(struct resp_client *c, const struct keyspace_options *o,
                        const char *const *args)
{
    struct reshard_watcher w = {.progress = progress_begin("", 0, 0),
                                .name = o->args.items[1],
                                .target_mode = requested_mode(&o->args),
                                .target_shards = requested_shard_count(&o->args)};

    /* If the link cannot list the servers, for example for lack of permission, it can still poll
     * the target server. */
    if (!link_open(&w.link, &o->target, CALL_TIMEOUT_MS)) link_close(&w.link);
    const int code = start_reshard_and_wait(&w, c, o, args);
    link_close(&w.link);
    return code;
}
