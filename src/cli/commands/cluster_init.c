/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the polling loop and the output of `sennit cluster init`. */
#include "cli/commands/cluster_init.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "libclient/cluster_link.h"
#include "libclient/output/json_print.h"

enum {
    POLL_MS = 100,
    REPLY_TIMEOUT_MS = 3000,
    /* Without --wait, a problem that lasts this long is a failure. A shorter one may come
     * from a probe that was sent before the last server had started. */
    PROBLEM_GRACE_MS = 4000,
    TIMEOUT_DEFAULT_MS = 5 * 60 * 1000,
};

enum init_status { INIT_READY, INIT_PENDING, INIT_NO_REPLY, INIT_FAILED };

struct init_state {
    struct cluster_link link;
    bool is_new_cluster; /* The cluster did not exist or was still forming during this run. */
    bool cluster_exists; /* The server has found a cluster. */
    char problem[LINK_ERROR_MAX], printed_problem[LINK_ERROR_MAX];
};

/* Sends SERVER INIT once, to link.servers[server_index]. */
static enum init_status send_server_init(struct init_state *state, uint32_t server_index)
{
    static const char unknown[] = "ERR unknown subcommand";
    struct cluster_link *link = &state->link;
    const bool open = (link->is_open && link->current == server_index) ||
                      link_connect_by_index(link, server_index);
    const struct resp_value *reply = open ? link_call(link, COMMAND_WORDS("SERVER", "INIT")) : NULL;

    if (reply == NULL) {
        copy_to_str(state->problem, sizeof state->problem, bytes_of_str(link->error));
        return link->is_denied ? INIT_FAILED : INIT_NO_REPLY;
    }
    if (reply->kind == VALUE_ERROR) {
        copy_to_str(state->problem, sizeof state->problem, reply->text);
        if (has_error_code(reply, "NOAUTH"))
            copy_to_str(state->problem, sizeof state->problem,
                        BYTES_OF("the server requires a password: use "
                                 "--password-file FILE"));
        /* An older version does not know SERVER INIT, but accepts clients only once it is a member
         * of a cluster. So that error means that the cluster is ready. */
        return strncmp(state->problem, unknown, sizeof unknown - 1) == 0 ? INIT_READY : INIT_FAILED;
    }
    const struct bytes cluster_state = row_get_text(reply, "state");
    const bool forming = bytes_equal_str(cluster_state, "forming");
    copy_to_str(state->problem, sizeof state->problem, row_get_text(reply, "problem"));
    state->is_new_cluster = state->is_new_cluster || forming ||
                            bytes_equal_str(cluster_state, "creating");
    state->cluster_exists = forming || bytes_equal_str(cluster_state, "joining");
    return bytes_equal_str(cluster_state, "ready") ? INIT_READY : INIT_PENDING;
}

static void print_progress(struct init_state *state)
{
    if (state->problem[0] == 0 || strcmp(state->problem, state->printed_problem) == 0) return;
    memcpy(state->printed_problem, state->problem, sizeof state->printed_problem);
    printf("waiting: %s\n", state->problem);
    fflush(stdout);
}

static enum init_status poll_until_ready(struct init_state *state,
                                         const struct cluster_init_options *o, uint64_t timeout_ms)
{
    const struct retry retry = retry_begin(timeout_ms, POLL_MS);

    for (uint64_t no_problem_ms = clock_ms();;) {
        const enum init_status status = send_server_init(state, 0);
        const uint64_t now_ms = clock_ms();
        if (status == INIT_READY || status == INIT_FAILED) return status;
        if (state->problem[0] == 0) no_problem_ms = now_ms;
        if (!o->wait && (status == INIT_NO_REPLY || now_ms - no_problem_ms >= PROBLEM_GRACE_MS))
            return status;
        if (o->wait && !o->json && !retry_has_expired(&retry)) print_progress(state);
        if (!retry_wait(&retry)) return status;
    }
}

/* Gives the other servers time to learn that the cluster is ready, so that a script can
 * use any of them next. Skips the servers that this machine cannot reach. */
static void wait_for_other_servers(struct init_state *state)
{
    const struct retry retry = retry_begin(PROBLEM_GRACE_MS, POLL_MS);

    link_add_servers(&state->link, value_text(link_call_checked(
                                       &state->link, COMMAND_WORDS("CLUSTER", "NODES"))));
    for (uint32_t at = 1; at < state->link.n_servers; at++)
        while (!retry_has_expired(&retry) && send_server_init(state, at) == INIT_PENDING)
            sleep_ms(retry.pause_ms);
}

static int print_init_failure(const struct init_state *state, const struct cluster_init_options *o,
                              enum init_status status)
{
    const char *why = state->problem[0] != 0 ? state->problem : "timed out";
    const char *outcome = status != INIT_PENDING   ? "cannot initialize the cluster"
                          : !state->cluster_exists ? "no cluster was created"
                          : state->is_new_cluster  ? "the new cluster is not complete yet"
                                                   : "a cluster exists, but this server has not "
                                                     "joined it";

    if (o->json) {
        struct buf doc = json_begin_object();
        json_add_bool(&doc, "ok", false);
        json_add_str(&doc, "error", why);
        json_print_object(&doc);
    }
    print_problem("%s: %s", outcome, why);
    if (status != INIT_FAILED)
        fprintf(stderr, "        it is safe to run this command again%s\n",
                o->wait ? "" : "; --wait waits for servers that are still starting");
    return 1;
}

int cluster_init(const struct cli_target *target, const struct cluster_init_options *options)
{
    static struct init_state state; /* Static because it is too large for the stack. */
    uint64_t timeout_ns = TIMEOUT_DEFAULT_MS * NS_PER_MS;

    if (options->timeout != NULL && !parse_duration(bytes_of_str(options->timeout), &timeout_ns))
        return usage_error("cluster init: --timeout must be a time such as 30s or 10m, "
                           "not '%s'",
                           options->timeout);
    state.link.target = *target;
    /* If no server replies yet, the polling loop waits for the first server or reports it. */
    const bool has_server = target_choose_server(&state.link.target, &state.link.client);
    state.link.servers[state.link.n_servers++] = has_server ? state.link.target.server
                                                            : target->server;
    state.link.timeout_ms = REPLY_TIMEOUT_MS;
    const enum init_status status = poll_until_ready(&state, options, timeout_ns / NS_PER_MS);
    if (status == INIT_READY && state.is_new_cluster) wait_for_other_servers(&state);
    link_close(&state.link);
    if (status != INIT_READY) return print_init_failure(&state, options, status);
    if (options->json) {
        struct buf doc = json_begin_object();
        json_add_bool(&doc, "ok", true);
        json_add_bool(&doc, "created", state.is_new_cluster);
        json_print_object(&doc);
    } else {
        puts(state.is_new_cluster ? "the cluster was created, and all its servers have joined"
                                  : "the cluster already exists; nothing was changed");
    }
    return 0;
}
