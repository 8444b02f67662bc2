/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the options, polling loop and output of `sennit cluster wait`. */
#include "cli/commands/cluster_wait.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "cli/commands/safe_stop.h"
#include "libclient/output/json_print.h"
#include "libclient/output/units.h"

enum { POLL_MS = 200, PROGRESS_MS = 2000, REPLY_TIMEOUT_MS = 3000 };
enum wait_exit_code { WAIT_SAFE = 0, WAIT_TIMED_OUT = 1, WAIT_NO_REPLY = 3 };

struct wait_state {
    struct cluster_link link;
    struct safe_stop safety;
    uint64_t started_ms, timeout_ms;
    bool json;
    /* The last printed reason why a server cannot be stopped yet. */
    char printed_reason[MESSAGE_TEXT_MAX];
    uint64_t printed_at_ms;
};

static bool parse_time_option(const char *flag, const char *text, uint64_t *ms)
{
    uint64_t ns;

    if (text == NULL) return true;
    if (!parse_duration(bytes_of_str(text), &ns)) {
        usage_error("cluster wait: %s must be a time such as 500ms, 30s or 10m, not '%s'", flag,
                    text);
        return false;
    }
    *ms = ns / NS_PER_MS;
    return true;
}

/* Connects or reconnects to the cluster, and returns whether the connection is open. The
 * server at the --server address may still be starting. So until the other servers'
 * addresses are known, each attempt starts again from that address. */
static bool connect_link(struct cluster_link *link, const struct cli_target *target)
{
    if (link->n_servers <= 1) {
        link_close(link);
        return link_open(link, target, REPLY_TIMEOUT_MS);
    }
    return link->is_open || link_reconnect(link);
}

static void print_progress(struct wait_state *w)
{
    const struct message_list *m = &w->safety.blockers;
    const uint32_t more = m->n - 1 + m->n_omitted;

    if (w->json || strcmp(w->printed_reason, m->text[0]) == 0) return;
    if (w->printed_reason[0] != 0 && clock_ms() < w->printed_at_ms + PROGRESS_MS) return;
    memcpy(w->printed_reason, m->text[0], sizeof w->printed_reason);
    w->printed_at_ms = clock_ms();
    printf("waiting: %s", m->text[0]);
    if (more > 0) printf(" (and %u more)", more);
    putchar('\n');
    fflush(stdout);
}

static enum wait_exit_code poll_until_safe(struct wait_state *w, const struct cli_target *target)
{
    const struct retry retry = retry_begin(w->timeout_ms, POLL_MS);

    for (;; sleep_ms(retry.pause_ms)) {
        const enum safe_stop_result result = connect_link(&w->link, target)
                                                 ? safe_stop_check(&w->safety, &w->link)
                                                 : SAFE_STOP_NO_REPLY;
        if (result == SAFE_STOP_SAFE) return WAIT_SAFE;
        if (result == SAFE_STOP_PENDING) continue;
        w->safety.warnings.n = w->safety.warnings.n_omitted = 0;
        if (result == SAFE_STOP_NO_REPLY) {
            w->safety.blockers.n = w->safety.blockers.n_omitted = 0;
            message_list_add(&w->safety.blockers, "%s", w->link.error);
            if (w->link.is_denied) return WAIT_NO_REPLY;
        }
        if (retry_has_expired(&retry))
            return result == SAFE_STOP_NO_REPLY ? WAIT_NO_REPLY : WAIT_TIMED_OUT;
        print_progress(w);
    }
}

static void add_messages_json(struct buf *doc, const char *name, const struct message_list *m)
{
    char omitted[32];

    json_open(doc, name, '[');
    for (uint32_t i = 0; i < m->n; i++)
        json_add_str(doc, NULL, m->text[i]);
    snprintf(omitted, sizeof omitted, "and %u more", m->n_omitted);
    if (m->n_omitted > 0) json_add_str(doc, NULL, omitted);
    json_close(doc, ']');
}

static void print_messages(FILE *out, const char *prefix, const struct message_list *m)
{
    for (uint32_t i = 0; i < m->n; i++)
        fprintf(out, "%s%s\n", prefix, m->text[i]);
    if (m->n_omitted > 0) fprintf(out, "%sand %u more\n", prefix, m->n_omitted);
}

/* Waiting cannot prevent an outage that lacking replicas cause, so the command still succeeds. */
static const char *describe_success(const struct safe_stop *safety)
{
    if (safety->is_single_server)
        return "nothing to wait for, but this is the only server: all data is unavailable while it "
               "is stopped";
    if (safety->may_cause_outage)
        return "all servers are connected and all replicas have caught up, but stopping a server "
               "can interrupt the keyspaces above";
    return "safe to stop one server: all servers are connected and all replicas have caught up";
}

static void print_result(const struct wait_state *w, enum wait_exit_code code)
{
    const uint64_t waited_ms = clock_ms() - w->started_ms;
    char waited[UNIT_TEXT_MAX];

    if (w->json) {
        struct buf doc = json_begin_object();
        json_add_bool(&doc, "ok", code == WAIT_SAFE);
        json_add_int(&doc, "code", code);
        json_add_uint(&doc, "waited_ms", waited_ms);
        add_messages_json(&doc, "waiting_for", &w->safety.blockers);
        add_messages_json(&doc, "warnings", &w->safety.warnings);
        json_print_object(&doc);
    } else if (code == WAIT_SAFE) {
        print_messages(stdout, "warning: ", &w->safety.warnings);
        puts(describe_success(&w->safety));
    } else if (code == WAIT_NO_REPLY) {
        print_problem("cannot query the cluster: %s", w->link.error);
    } else {
        print_problem("not safe to stop a server after %s:",
                      format_human_duration(waited_ms, waited));
        print_messages(stderr, "  ", &w->safety.blockers);
    }
}

int cluster_wait(const struct cli_target *target, const struct cluster_wait_options *options)
{
    static struct wait_state w; /* Static because it is too large for the stack. */

    w.json = options->json;
    w.timeout_ms = UINT64_C(5) * 60 * 1000;
    w.safety.round_ms = 1000;
    if (!parse_time_option("--timeout", options->timeout, &w.timeout_ms) ||
        !parse_time_option("--max-lag", options->max_lag, &w.safety.round_ms))
        return 2;
    w.started_ms = clock_ms();
    const enum wait_exit_code code = poll_until_safe(&w, target);
    print_result(&w, code);
    link_close(&w.link);
    safe_stop_free(&w.safety);
    return (int)code;
}
