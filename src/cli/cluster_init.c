/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the polling loop and the output of `sennit cluster init`. */
#include "cli/cluster_init.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "cli/json.h"
#include "cli/link.h"

enum {
    POLL_MS = 100,
    REPLY_TIMEOUT_MS = 3000,
    /* Without --wait, a problem that lasts this long is a failure. A shorter one may come
     * from a probe that was sent before the last server had started. */
    PROBLEM_MS = 4000,
    TIMEOUT_DEFAULT_MS = 5 * 60 * 1000,
};

enum init_step { INIT_READY, INIT_PENDING, INIT_NO_REPLY, INIT_FAILED };

struct init {
    struct link link;
    bool creates; /* The cluster did not exist or was still forming during this run. */
    bool exists;  /* The server has found a cluster. */
    char problem[LINK_ERROR_MAX], printed[LINK_ERROR_MAX];
};

static void set_problem(struct init *in, struct bytes text)
{
    snprintf(in->problem, sizeof in->problem, "%.*s", (int)text.len, (const char *)text.at);
}

/* Sends SERVER INIT once to the server with the index `at` in the link. */
static enum init_step ask(struct init *in, uint32_t at)
{
    static const char *const args[] = {"SERVER", "INIT"};
    static const char unknown[] = "ERR unknown subcommand";
    struct link *link = &in->link;
    const bool open = (link->open && link->at == at) || link_to(link, at);
    const struct value *reply = open ? link_call(link, 2, args) : NULL;

    if (reply == NULL) {
        set_problem(in, bytes_of_str(link->error));
        return link->is_denied ? INIT_FAILED : INIT_NO_REPLY;
    }
    if (reply->kind == VALUE_ERROR) {
        set_problem(in, reply->text);
        if (is_code(reply, "NOAUTH"))
            set_problem(in, BYTES_OF("the server requires a password: use "
                                     "--password-file FILE"));
        /* An older version accepts clients only when it is a member of a cluster. */
        return strncmp(in->problem, unknown, sizeof unknown - 1) == 0 ? INIT_READY : INIT_FAILED;
    }
    const struct bytes state = value_text(value_of(reply, "state"));
    const bool forming = bytes_equal(state, BYTES_OF("forming"));
    set_problem(in, value_text(value_of(reply, "problem")));
    in->creates = in->creates || forming || bytes_equal(state, BYTES_OF("creating"));
    in->exists = forming || bytes_equal(state, BYTES_OF("joining"));
    return bytes_equal(state, BYTES_OF("ready")) ? INIT_READY : INIT_PENDING;
}

static void print_progress(struct init *in)
{
    if (in->problem[0] == 0 || strcmp(in->problem, in->printed) == 0) return;
    memcpy(in->printed, in->problem, sizeof in->printed);
    printf("waiting: %s\n", in->problem);
    fflush(stdout);
}

static enum init_step poll_until_ready(struct init *in, const struct init_options *o,
                                       uint64_t timeout_ms)
{
    const uint64_t started_ms = clock_ms();

    for (uint64_t no_problem_ms = started_ms;; sleep_ms(POLL_MS)) {
        const enum init_step step = ask(in, 0);
        const uint64_t now_ms = clock_ms();
        if (step == INIT_READY || step == INIT_FAILED) return step;
        if (in->problem[0] == 0) no_problem_ms = now_ms;
        if (!o->wait && (step == INIT_NO_REPLY || now_ms - no_problem_ms >= PROBLEM_MS))
            return step;
        if (now_ms - started_ms >= timeout_ms) return step;
        if (o->wait && !o->json) print_progress(in);
    }
}

/* Gives the other servers time to learn that the cluster is ready, so that a script can
 * use any of them next. Skips the servers that this machine cannot reach. */
static void wait_for_others(struct init *in)
{
    static const char *const nodes[] = {"CLUSTER", "NODES"};
    const uint64_t until_ms = clock_ms() + PROBLEM_MS;

    link_add_servers(&in->link, value_text(link_ask(&in->link, 2, nodes)));
    for (uint32_t at = 1; at < in->link.n_servers; at++)
        while (clock_ms() < until_ms && ask(in, at) == INIT_PENDING)
            sleep_ms(POLL_MS);
}

static int print_failure(const struct init *in, const struct init_options *o, enum init_step step)
{
    const char *why = in->problem[0] != 0 ? in->problem : "timed out";
    const char *outcome = step != INIT_PENDING ? "cannot initialize the cluster"
                          : !in->exists        ? "no cluster was created"
                          : in->creates        ? "the new cluster is not complete yet"
                                               : "a cluster exists, but this server has not "
                                                 "joined it";

    if (o->json) {
        fputs("{\"ok\":false,\"error\":", stdout);
        json_text(stdout, bytes_of_str(why));
        puts("}");
    }
    problem("%s: %s", outcome, why);
    if (step != INIT_FAILED)
        fprintf(stderr, "        it is safe to run this command again%s\n",
                o->wait ? "" : "; --wait waits for servers that are still starting");
    return 1;
}

int cluster_init(const struct target *target, const struct init_options *options)
{
    static struct init in; /* Static because it is too large for the stack. */
    uint64_t timeout_ns = TIMEOUT_DEFAULT_MS * NS_PER_MS;

    if (options->timeout != NULL && !parse_duration(bytes_of_str(options->timeout), &timeout_ns))
        return usage_error("cluster init: --timeout must be a time such as 30s or 10m, "
                           "not '%s'",
                           options->timeout);
    in.link.target = *target;
    in.link.servers[in.link.n_servers++] = target->server;
    in.link.timeout_ms = REPLY_TIMEOUT_MS;
    const enum init_step step = poll_until_ready(&in, options, timeout_ns / NS_PER_MS);
    if (step == INIT_READY && in.creates) wait_for_others(&in);
    link_close(&in.link);
    if (step != INIT_READY) return print_failure(&in, options, step);
    if (options->json)
        printf("{\"ok\":true,\"created\":%s}\n", in.creates ? "true" : "false");
    else
        puts(in.creates ? "the cluster was created, and all its servers have joined"
                        : "the cluster already exists; nothing was changed");
    return 0;
}
