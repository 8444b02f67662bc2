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

#include "base/hash.h"
#include "base/text.h"
#include "context/shell_command.h"
#include "controller/controller.h"
#include "peer/probe.h"

enum { ROUND_MS = 500, STATUS_MAX = 2 * PROBE_TEXT_MAX };

struct bootstrap {
    bool round_is_open;
    struct instant round_began, next_round;
    bool init_requested;
    bool round_has_init; /* Init was requested before the current round began. */
    /* The first of the consecutive rounds that found all servers empty: a hash of the
     * processes that replied (0 if there is no such round), and when the round ended. */
    uint64_t empty_processes;
    struct instant empty_since;
    uint32_t joins; /* Counts the choices of a member, so that each member is tried. */
    char problem[PROBE_TEXT_MAX]; /* What needs an operator's attention, or empty. */
    char refusal[PROBE_TEXT_MAX]; /* The cluster's last reason not to admit this server. */
    char status[STATUS_MAX];      /* The text that s->waits_for points to. */
};

static struct bootstrap *state_of(struct server *s)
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
static void add_problem(char list[PROBE_TEXT_MAX], const struct probe *p, const char *what,
                        const char *detail)
{
    const size_t len = strlen(list);
    const int added = snprintf(list + len, PROBE_TEXT_MAX - len, "%s%.*s %s%s", len > 0 ? "; " : "",
                               (int)p->address.len, (const char *)p->address.at, what, detail);

    if (len + (size_t)added >= PROBE_TEXT_MAX)
        memcpy(list + PROBE_TEXT_MAX - sizeof "...", "...", sizeof "...");
}

static bool repeats_name(const struct probes *all, const struct probe *p)
{
    for (const struct probe *other = all->at; other < p; other++)
        if (other->result == PROBE_EMPTY && strcmp(other->name, p->name) == 0) return true;
    return false;
}

/* Lists in all->problem the servers that are neither empty nor members. */
static void list_problems(const struct server *s, struct probes *all)
{
    all->problem[0] = 0;
    for (const struct probe *p = all->at; p < all->at + all->n; p++) {
        if (p->result == PROBE_NO_REPLY) {
            if (s->config.mutant != MUTANT_init_skips_unreachable)
                add_problem(all->problem, p, "is unreachable: ", p->text);
        } else if (p->result == PROBE_OBJECTS && s->identity.server.v == 0) {
            add_problem(all->problem, p, "", p->text);
        } else if (p->result == PROBE_EMPTY && repeats_name(all, p)) {
            add_problem(all->problem, p, "has the same server name as another address: ", p->name);
        }
    }
}

/* Chooses the member through which to join. Returns false if the round found no member.
 * If the members belong to different clusters, chooses none and reports the problem. */
static bool choose_member(struct bootstrap *b, struct probes *all)
{
    const struct probe *members[SERVER_JOIN_MAX];
    uint32_t n = 0;

    all->member.len = 0;
    for (const struct probe *p = all->at; p < all->at + all->n; p++)
        if (p->result == PROBE_MEMBER) members[n++] = p;
    if (n == 0) return false;
    for (uint32_t i = 1; i < n; i++) {
        if (members[i]->cluster.v == members[0]->cluster.v) continue;
        add_problem(b->problem, members[i], "belongs to another cluster than server ",
                    members[0]->name);
        return true;
    }
    all->member = members[b->joins++ % n]->address;
    return true;
}

static bool is_founder(const struct server *s, const struct probes *all)
{
    return all->at[0].incarnation.v == s->incarnation.v ||
           s->config.mutant == MUTANT_init_any_founder;
}

/* Records a round that found all servers empty. Returns whether an earlier round found
 * the same processes empty, long enough before this round began. */
static bool confirms_empty(const struct server *s, struct bootstrap *b, const struct probes *all)
{
    uint64_t processes = 0;

    for (uint32_t i = 0; i < all->n; i++) {
        uint8_t id[8];
        store_u64le(id, all->at[i].incarnation.v);
        processes = hash64_seed((struct bytes){id, sizeof id}, processes) | 1;
    }
    if (processes == b->empty_processes)
        return b->round_began.ns >= b->empty_since.ns + s->config.claim_ns;
    b->empty_processes = processes;
    b->empty_since = s->now;
    return false;
}

/* Evaluates a finished round. Returns whether this server must create the cluster. */
static bool round_ended(struct server *s, struct bootstrap *b, struct probes *all)
{
    b->problem[0] = 0;
    list_problems(s, all);
    if (s->identity.server.v != 0) {
        memcpy(b->problem, all->problem, sizeof b->problem);
        return false;
    }
    if (choose_member(b, all)) {
        b->empty_processes = 0;
        b->init_requested = false;
        return false;
    }
    b->refusal[0] = 0;
    memcpy(b->problem, all->problem, sizeof b->problem);
    if (b->problem[0] == 0 && !is_founder(s, all) && all->at[0].text[0] != 0)
        add_problem(b->problem, &all->at[0], "reports that ", all->at[0].text);
    if (b->problem[0] == 0)
        return confirms_empty(s, b, all) && b->round_has_init && is_founder(s, all);
    b->empty_processes = 0;
    if (b->round_has_init) b->init_requested = false;
    return false;
}

/* Starts and ends rounds. Returns whether this server must create the cluster. */
static bool run_rounds(struct server *s, struct bootstrap *b, struct probes *all)
{
    if (all->received_init) b->init_requested = true;
    all->received_init = false;
    if (b->round_is_open && all->n_open == 0) {
        b->round_is_open = false;
        b->next_round.ns = s->now.ns + ROUND_MS * NS_PER_MS;
        return round_ended(s, b, all);
    }
    if (b->round_is_open || s->now.ns < b->next_round.ns) return false;
    b->round_is_open = true;
    b->round_began = s->now;
    b->round_has_init = b->init_requested && s->identity.server.v == 0;
    probes_start_round(s, b->round_has_init);
    return false;
}

/* ---- reporting ---- */

static bool is_joining(const struct server *s)
{
    const struct probes *all = probes_of(s);

    return s->identity.server.v == 0 && all->member.len > 0;
}

static void describe(const struct server *s, const struct bootstrap *b, char out[STATUS_MAX])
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
                 b->refusal[0] != 0 ? ": " : "", b->refusal);
    else
        snprintf(out, STATUS_MAX,
                 "waiting for a cluster: this server has no data. If the cluster is new, "
                 "start all servers in --join and run `sennit cluster init --server "
                 "%.*s`%s%s",
                 (int)s->config.advertise_client.len, (const char *)s->config.advertise_client.at,
                 separator, b->problem);
}

/* Updates s->waits_for, and logs a new text. A refused join request is logged by
 * server/start.c instead. */
static void report(struct server *s, struct bootstrap *b)
{
    char status[STATUS_MAX];

    describe(s, b, status);
    s->waits_for = b->status;
    if (strcmp(status, b->status) == 0) return;
    memcpy(b->status, status, strlen(status) + 1);
    if (!is_joining(s) || b->refusal[0] == 0) {
        server_log(s, LOG_INFO, "%s", status);
        if (glob_match(BYTES_OF("*sennit cluster *"), bytes_of_str(status)))
            shell_log_tls_options(s);
    }
}

/* ---- entry points ---- */

void bootstrap_wait(struct server *s)
{
    if (probes_of(s) == NULL) return;
    report(s, state_of(s));
    server_act(s, SERVER_READY)->text = "waiting for a cluster";
}

bool bootstrap_on_iteration(struct server *s)
{
    const bool is_member = s->phase == PHASE_RUNNING || s->phase == PHASE_STOPPING;

    if (s->meta.cluster.forming_size == 0 && (s->waits_for == NULL || is_member)) {
        if (s->waits_for != NULL) server_log(s, LOG_INFO, "the cluster is ready");
        s->waits_for = NULL;
        return false;
    }
    struct bootstrap *b = state_of(s);
    struct probes *all = probes_of(s);
    const bool creates = all != NULL && run_rounds(s, b, all);
    report(s, b);
    return creates;
}

void bootstrap_join_refused(struct server *s, struct bytes why)
{
    if (probes_of(s) != NULL) probe_copy_text(state_of(s)->refusal, PROBE_TEXT_MAX, why);
}

void bootstrap_request_init(struct server *s)
{
    if (s->waits_for == NULL || s->identity.server.v != 0) return;
    struct bootstrap *b = state_of(s);
    if (!b->init_requested && !is_joining(s)) b->next_round = s->now;
    b->init_requested = true;
}

void bootstrap_command(struct server *s, struct reply *r)
{
    const char *state = "ready", *problem = "";

    bootstrap_request_init(s);
    if (s->waits_for != NULL) {
        const struct bootstrap *b = state_of(s);
        state = s->meta.cluster.forming_size != 0            ? "forming"
                : s->identity.server.v != 0 || is_joining(s) ? "joining"
                : b->empty_processes != 0                    ? "creating"
                                                             : "searching";
        problem = is_joining(s) ? b->refusal : b->problem;
    }
    reply_map(r, 2);
    reply_map_field_str(r, "state", state);
    reply_map_field_str(r, "problem", problem);
}
