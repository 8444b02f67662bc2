/* SPDX-License-Identifier: Apache-2.0 */
/* Creates or finds the cluster of servers that all have the same --join list.
 *
 * A server with an empty disk cannot know whether it is new or has lost its data, and an
 * init job may run again at any time. A majority of empty servers proves nothing either,
 * because the only surviving disk may be on the server that does not reply.
 *
 * A server without data therefore probes all listed addresses in rounds (peer/probe.h).
 * If a round finds a member, the server joins through that member. A listed server is
 * "empty" if it has no identity, has no join request in progress, and has the same list.
 * The "founder" is the server at the address that sorts first. A cluster is created only
 * under this rule:
 *
 *    1  Only the founder creates a cluster. Other servers pass SERVER INIT on to the
 *       founder, so concurrent requests cannot compete.
 *    2  The founder needs two rounds in which every listed server is empty, and in which
 *       the same process replies at each address. A process never loses its identity, so
 *       all listed servers were empty at the same moment between the rounds.
 *    3  The cluster exists once the founder has saved its identity. That is one atomic
 *       write, so a crash leaves either no cluster, or a cluster that the other servers
 *       find and join. No other state needs to be stored or undone.
 *    4  The new cluster is "forming", and refuses commands, until it has as many servers
 *       as the list and its shards have their replicas (meta_finish_forming()). No write
 *       is acknowledged while the founder's disk is the only one.
 *
 * The rule assumes that an existing cluster still has its data on at least one listed
 * server. As a second defense, a server objects while a cluster connects to it as to a
 * member, and the two rounds are far enough apart for such a connection to arrive.
 *
 * The rule also assumes that the first address leads to one process at a time. If two
 * processes both act as the founder, step 4 still lets only one cluster serve, unless
 * enough additional servers run to fill both. */
#include "controller/bootstrap.h"

#include <stdio.h>

#include "base/glob/glob.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "context/shell_command.h"
#include "controller/controller.h"
#include "peer/probe.h"

enum { ROUND_MS = 500, STATUS_MAX = 2 * PROBE_TEXT_MAX };

struct bootstrap {
    bool round_is_open;
    struct instant round_started_at, next_round_at;
    bool init_requested;
    /* Cluster creation was requested before the current round of probes began. */
    bool round_has_init;
    /* These fields describe the first of the consecutive probe rounds in which no server had data:
     * a hash of the processes that replied (0 if there is no such round), and the time at which
     * that round ended. */
    uint64_t empty_processes_hash;
    struct instant empty_since;
    /* Selects the member to join through, so that each is tried in turn. */
    uint32_t n_join_attempts;
    char problem[PROBE_TEXT_MAX];      /* A problem for the operator, or empty. */
    char join_refusal[PROBE_TEXT_MAX]; /* The cluster's last reason not to admit this server. */
    char status[STATUS_MAX];           /* The text that s->bootstrap_wait_reason points to. */
};

static struct bootstrap *get_bootstrap_state(struct server *s)
{
    if (s->controller->bootstrap == NULL)
        s->controller->bootstrap = mem_alloc_zeroed(s->mem, sizeof(struct bootstrap));
    return s->controller->bootstrap;
}

void bootstrap_free(struct server *s)
{
    if (s->controller->bootstrap != NULL)
        mem_free(s->mem, s->controller->bootstrap, sizeof(struct bootstrap));
}

/* ---- evaluating a round ---- */

/* Appends "ADDRESS what detail" to a list of problems. A full list ends with "...". */
static void add_problem(char list[PROBE_TEXT_MAX], const struct probe *p, const char *description,
                        const char *detail)
{
    const size_t len = strlen(list);
    const int added = snprintf(list + len, PROBE_TEXT_MAX - len, "%s%.*s %s%s", len > 0 ? "; " : "",
                               BYTES_ARGS(p->address), description, detail);

    if (len + (size_t)added >= PROBE_TEXT_MAX)
        memcpy(list + PROBE_TEXT_MAX - sizeof "...", "...", sizeof "...");
}

static bool has_duplicate_name(const struct probes *probes, const struct probe *p)
{
    for (const struct probe *other = probes->at; other < p; other++)
        if (other->result == PROBE_NO_CLUSTER && strcmp(other->name, p->name) == 0) return true;
    return false;
}

/* Lists in probes->problem the servers that are neither empty nor members. */
static void list_problems(const struct server *s, struct probes *probes)
{
    probes->problem[0] = 0;
    for (const struct probe *p = probes->at; p < probes->at + probes->n; p++) {
        if (p->result == PROBE_NO_REPLY) {
            if (!IS_MUTANT(s->config.mutant, init_skips_unreachable))
                add_problem(probes->problem, p, "is unreachable: ", p->text);
        } else if (p->result == PROBE_OBJECTS && s->identity.server.v == 0) {
            add_problem(probes->problem, p, "", p->text);
        } else if (p->result == PROBE_NO_CLUSTER && has_duplicate_name(probes, p)) {
            add_problem(probes->problem, p,
                        "has the same server name as another address: ", p->name);
        }
    }
}

/* Chooses the member through which to join. Returns false if the round found no member.
 * If the members belong to different clusters, chooses none and reports the problem. */
static bool choose_member_to_join(struct bootstrap *b, struct probes *probes)
{
    const struct probe *members[SERVER_JOIN_MAX];
    uint32_t n = 0;

    probes->member_address.len = 0;
    for (const struct probe *p = probes->at; p < probes->at + probes->n; p++)
        if (p->result == PROBE_MEMBER) members[n++] = p;
    if (n == 0) return false;
    for (uint32_t i = 1; i < n; i++) {
        if (members[i]->cluster.v == members[0]->cluster.v) continue;
        add_problem(b->problem, members[i], "belongs to another cluster than server ",
                    members[0]->name);
        return true;
    }
    probes->member_address = members[b->n_join_attempts++ % n]->address;
    return true;
}

static bool is_founder(const struct server *s, const struct probes *probes)
{
    return probes->at[0].incarnation.v == s->incarnation.v ||
           IS_MUTANT(s->config.mutant, init_any_founder);
}

/* Records a round of probes in which no server had data. Returns whether an earlier round had the
 * same result from the same processes, and ended long enough before this round began. */
static bool confirm_all_empty(const struct server *s, struct bootstrap *b,
                              const struct probes *probes)
{
    uint64_t processes = 0;

    for (uint32_t i = 0; i < probes->n; i++) {
        uint8_t id[8];
        store_u64le(id, probes->at[i].incarnation.v);
        processes = hash64_seed((struct bytes){id, sizeof id}, processes) | 1;
    }
    if (processes == b->empty_processes_hash)
        return b->round_started_at.ns >= b->empty_since.ns + s->config.new_cluster_wait_ns;
    b->empty_processes_hash = processes;
    b->empty_since = s->now;
    return false;
}

/* Evaluates a finished round. Returns whether this server must create the cluster. */
static bool evaluate_round(struct server *s, struct bootstrap *b, struct probes *probes)
{
    b->problem[0] = 0;
    list_problems(s, probes);
    if (s->identity.server.v != 0) {
        memcpy(b->problem, probes->problem, sizeof b->problem);
        return false;
    }
    if (choose_member_to_join(b, probes)) {
        b->empty_processes_hash = 0;
        b->init_requested = false;
        return false;
    }
    b->join_refusal[0] = 0;
    memcpy(b->problem, probes->problem, sizeof b->problem);
    if (b->problem[0] == 0 && !is_founder(s, probes) && probes->at[0].text[0] != 0)
        add_problem(b->problem, &probes->at[0], "reports that ", probes->at[0].text);
    if (b->problem[0] == 0)
        return confirm_all_empty(s, b, probes) && b->round_has_init && is_founder(s, probes);
    b->empty_processes_hash = 0;
    if (b->round_has_init) b->init_requested = false;
    return false;
}

/* Starts and ends the rounds of probes to the --join addresses. Returns whether this server must
 * create the cluster. */
static bool run_probe_rounds(struct server *s, struct bootstrap *b, struct probes *probes)
{
    if (probes->received_init) b->init_requested = true;
    probes->received_init = false;
    if (b->round_is_open && probes->n_open == 0) {
        b->round_is_open = false;
        b->next_round_at.ns = s->now.ns + ROUND_MS * NS_PER_MS;
        return evaluate_round(s, b, probes);
    }
    if (b->round_is_open || s->now.ns < b->next_round_at.ns) return false;
    b->round_is_open = true;
    b->round_started_at = s->now;
    b->round_has_init = b->init_requested && s->identity.server.v == 0;
    probes_start_round(s, b->round_has_init);
    return false;
}

/* ---- reporting ---- */

static bool is_joining(const struct server *s)
{
    const struct probes *probes = probes_get(s);

    return s->identity.server.v == 0 && probes->member_address.len > 0;
}

static void format_wait_status(const struct server *s, const struct bootstrap *b,
                               char out[STATUS_MAX])
{
    const char *separator = b->problem[0] != 0 ? "; " : "";

    if (s->meta.cluster.forming_size != 0)
        snprintf(out, STATUS_MAX,
                 "waiting for the new cluster to have its %u servers and their "
                 "replicas%s%s",
                 s->meta.cluster.forming_size, separator, b->problem);
    else if (s->identity.server.v != 0)
        snprintf(out, STATUS_MAX, "waiting for the cluster metadata%s%s", separator, b->problem);
    else if (is_joining(s))
        snprintf(out, STATUS_MAX, "waiting to join the existing cluster%s%s",
                 b->join_refusal[0] != 0 ? ": " : "", b->join_refusal);
    else
        snprintf(out, STATUS_MAX,
                 "waiting for a cluster: this server has no data. If the cluster is new, "
                 "start all servers in --join and run `sennit cluster init --server "
                 "%.*s`%s%s",
                 BYTES_ARGS(s->config.advertise_client), separator, b->problem);
}

/* Updates s->bootstrap_wait_reason, and logs a new text. A refused join request is logged by
 * server/startup.c instead. */
static void update_wait_status(struct server *s, struct bootstrap *b)
{
    char status[STATUS_MAX];

    format_wait_status(s, b, status);
    s->bootstrap_wait_reason = b->status;
    if (strcmp(status, b->status) == 0) return;
    memcpy(b->status, status, strlen(status) + 1);
    if (!is_joining(s) || b->join_refusal[0] == 0) {
        server_log(s, LOG_INFO, "%s", status);
        if (glob_match(BYTES_OF("*sennit cluster *"), bytes_of_str(status)))
            shell_log_tls_options(s);
    }
}

/* ---- entry points ---- */

void bootstrap_wait_for_cluster(struct server *s)
{
    if (probes_get(s) == NULL) return;
    update_wait_status(s, get_bootstrap_state(s));
    server_add_action(s, SERVER_READY)->text = "waiting for a cluster";
}

bool bootstrap_on_iteration(struct server *s)
{
    const bool is_member = s->phase == PHASE_RUNNING || s->phase == PHASE_STOPPING;

    if (s->meta.cluster.forming_size == 0 && (s->bootstrap_wait_reason == NULL || is_member)) {
        if (s->bootstrap_wait_reason != NULL) server_log(s, LOG_INFO, "the cluster is ready");
        s->bootstrap_wait_reason = NULL;
        return false;
    }
    struct bootstrap *b = get_bootstrap_state(s);
    struct probes *probes = probes_get(s);
    const bool must_create = probes != NULL && run_probe_rounds(s, b, probes);
    update_wait_status(s, b);
    return must_create;
}

void bootstrap_on_join_refused(struct server *s, struct bytes reason)
{
    if (probes_get(s) != NULL)
        probe_copy_text(get_bootstrap_state(s)->join_refusal, PROBE_TEXT_MAX, reason);
}

void bootstrap_mark_init_requested(struct server *s)
{
    if (s->bootstrap_wait_reason == NULL || s->identity.server.v != 0) return;
    struct bootstrap *b = get_bootstrap_state(s);
    if (!b->init_requested && !is_joining(s)) b->next_round_at = s->now;
    b->init_requested = true;
}

void bootstrap_init_command(struct server *s, struct reply *r)
{
    const char *state = "ready", *problem = "";

    bootstrap_mark_init_requested(s);
    if (s->bootstrap_wait_reason != NULL) {
        const struct bootstrap *b = get_bootstrap_state(s);
        state = s->meta.cluster.forming_size != 0            ? "forming"
                : s->identity.server.v != 0 || is_joining(s) ? "joining"
                : b->empty_processes_hash != 0               ? "creating"
                                                             : "searching";
        problem = is_joining(s) ? b->join_refusal : b->problem;
    }
    reply_map(r, 2);
    reply_map_field_str(r, "state", state);
    reply_map_field_str(r, "problem", problem);
}
