/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and checker for ACL users. One client repeatedly changes or
 * deletes the user `app`. Version N of that user has the password pN and may write only
 * the keys acl:N:*. The other clients log in with recent passwords and write keys of
 * recent versions, with SET or with a script that does not declare its key. A version is
 * "guaranteed" if its command was acknowledged while all servers were reachable.
 *
 *   A1  A server never enforces a lower revision of the users than it has enforced
 *       before, even after a crash. If a full disk or a corrupt log has lost that revision, the
 *       rule holds again once the server has reached a quorum and caught up.
 *   A2  All servers have the same users in each revision, and all running servers end at
 *       the same revision.
 *   A3  A new server accepts clients only with the users that existed before it joined.
 *   A4  No login or write succeeds under a version whose command was rejected, or under a
 *       version older than a guaranteed one. A version whose command has an unknown
 *       outcome is exempt, because it may have been applied late.
 *   A5  A write that was denied is never applied. */
#include "context/users.h"
#include "base/hash.h"
#include "meta/users.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum { ADMIN = 0, CHANGE_PAUSE_MS = 100 };

struct user_version {
    enum op_outcome outcome; /* The outcome of the command that created this version. */
    bool was_used;
};

struct app_client {
    enum { STEP_LOGIN = 0, STEP_WRITE, STEP_RESET, STEP_VERIFY } step;
    uint32_t connection;  /* The connection (conn.n_conns) on which the client logged in. */
    uint32_t version;     /* The version of the user `app` that the pending request needs. */
    uint32_t version_min; /* The oldest version that servers may accept for that request. */
    uint32_t key;         /* The number in the key of the last write. */
};

struct server_history {
    struct server_id id;
    uint64_t revision; /* The highest revision that the server `id` has enforced. */
    bool is_unsaved;   /* The disk was full when the server enforced `revision`. */
    /* The highest committed revision when this server had not joined yet. */
    uint64_t revision_at_join;
};

struct user_clients {
    struct buf versions; /* An array of struct user_version, starting with version 1. */
    uint32_t newest, guaranteed, n_keys;
    bool is_newest_after_faults;
    /* A version sent after the faults was acknowledged while all servers were reachable, so the
     * client creates no further version. */
    bool is_last_version;
    struct app_client apps[WORKLOAD_CLIENTS];
    uint32_t finished_mask; /* One bit for each client that has written under the last version. */
    struct server_history servers[PLAN_MACHINES_MAX];
    uint64_t highest_revision; /* Only committed revisions count. */
    struct hmap hashes;        /* Maps a revision to the hash of its record. */
};

static struct user_version *get_version(const struct user_clients *all, uint32_t number)
{
    return (struct user_version *)(void *)all->versions.at + number - 1;
}

/* ---- the servers ---- */

static uint64_t enforced_revision(const struct server *s)
{
    return meta_users_revision(buf_bytes(&s->users->enforced));
}

static void check_same_users_record(struct workload_run *run, const struct machine *m)
{
    struct user_clients *all = run->state;
    const struct server *s = m->process->server;
    const uint64_t hash = hash64(buf_bytes(&s->users->enforced));
    uint64_t *known = hmap_find(&all->hashes, enforced_revision(s));

    if (known == NULL) {
        known = mem_alloc(&run->world->mem, sizeof *known);
        *known = hash;
        hmap_put(&all->hashes, enforced_revision(s), known);
    }
    if (*known != hash)
        world_fail(run->world, "s%u has other users than another server in revision %llu (A2)",
                   m->index + 1, (unsigned long long)enforced_revision(s));
}

/* Returns whether the server has caught up with the ACL changes that a quorum reported when the
 * server started. */
static bool has_caught_up(const struct users *u)
{
    return u->catch_up == CATCH_UP_INDEX_KNOWN && u->enforced_index.v >= u->catch_up_index.v;
}

static void check_users_revision(struct workload_run *run, const struct machine *m)
{
    struct user_clients *all = run->state;
    struct server_history *history = &all->servers[m->index];
    const struct server *s = m->process->server;
    const uint64_t revision = enforced_revision(s);
    const uint64_t committed = meta_users_revision(buf_bytes(&s->users->committed));

    if (committed > all->highest_revision) all->highest_revision = committed;
    /* The server has lost its disk. */
    if (history->id.v != 0 && s->identity.server.v == 0) *history = (struct server_history){0};
    history->id = s->identity.server;
    if (history->id.v == 0 && s->phase == PHASE_JOINING && history->revision_at_join == 0)
        history->revision_at_join = all->highest_revision;
    if (s->users->are_known && revision < history->revision_at_join)
        world_fail(run->world,
                   "s%u accepts clients with revision %llu of the users, but revision %llu "
                   "existed before the server joined (A3)",
                   m->index + 1, (unsigned long long)revision,
                   (unsigned long long)history->revision_at_join);
    /* A server whose metadata is corrupt has no users, and accepts no clients. */
    if (!s->users->are_known && (s->users->enforced_index.v == 0 || m->has_flipped_byte)) return;
    if (revision < history->revision &&
        EXEMPT(users_lost_with_disk,
               (m->is_disk_corrupt || history->is_unsaved) && !has_caught_up(s->users)))
        return;
    if (revision < history->revision)
        world_fail(run->world, "s%u went back from revision %llu of the users to %llu (A1)",
                   m->index + 1, (unsigned long long)history->revision,
                   (unsigned long long)revision);
    if (revision == history->revision) return;
    check_same_users_record(run, m);
    history->revision = revision;
    history->is_unsaved = s->store_errno != 0;
}

static bool have_converged(const struct workload_run *run)
{
    const struct user_clients *all = run->state;

    for (uint32_t i = 0; i < run->world->plan->machines; i++) {
        const struct process *p = run->world->machines[i].process;
        if (p != NULL && enforced_revision(p->server) != all->highest_revision) return false;
    }
    return true;
}

/* ---- the client that changes the user ---- */

static void send_user_change(struct workload_client *client)
{
    struct user_clients *all = client->run->state;
    const uint32_t n = ++all->newest;

    buf_put(&all->versions, &(struct user_version){OUTCOME_UNKNOWN, false},
            sizeof(struct user_version));
    all->is_newest_after_faults = client->run->is_finishing;
    if (!all->is_newest_after_faults && prng_chance(&client->prng, 100))
        workload_send(client, "ACL DELUSER app");
    else
        workload_send(client, "ACL SETUSER app reset on >p%u ~acl:%u:* +set +eval", n, n);
}

static void on_user_change_reply(struct workload_client *client, enum op_outcome outcome)
{
    struct user_clients *all = client->run->state;
    struct world *w = client->run->world;
    struct user_version *v = get_version(all, all->newest);

    v->outcome = outcome;
    if (outcome == OUTCOME_FAILED && v->was_used)
        world_fail(w, "version %u of the user was used, but its command was rejected (A4)",
                   all->newest);
    if (outcome == OUTCOME_OK &&
        !EXEMPT(user_change_during_fault, !workload_is_fault_free_since(w, client->conn.sent_ns))) {
        all->guaranteed = all->newest;
        all->is_last_version = all->is_newest_after_faults;
    }
    client->next_ns += prng_below(&client->prng, CHANGE_PAUSE_MS * NS_PER_MS);
}

/* ---- the clients that log in ---- */

static void check_version_is_valid(struct workload_client *client, const char *action)
{
    struct user_clients *all = client->run->state;
    const struct app_client *a = &all->apps[client->index];
    struct user_version *v = get_version(all, a->version);

    v->was_used = true;
    if (v->outcome == OUTCOME_FAILED || (v->outcome == OUTCOME_OK && a->version < a->version_min))
        world_fail(client->run->world,
                   "s%u accepted a %s under version %u of the user, which was rejected or "
                   "replaced; version %u was guaranteed (A4)",
                   client->conn.target + 1, action, a->version, a->version_min);
}

static void send_app_request(struct workload_client *client)
{
    struct user_clients *all = client->run->state;
    struct app_client *a = &all->apps[client->index];

    /* A new connection is logged in as `default`. */
    if (a->step == STEP_WRITE && a->connection != client->conn.n_conns) a->step = STEP_LOGIN;
    if (a->step == STEP_LOGIN || a->step == STEP_WRITE) {
        const uint32_t age = (uint32_t)prng_below(&client->prng, 3);
        a->version = all->newest > age ? all->newest - age : 1;
        a->version_min = all->guaranteed;
        a->connection = client->conn.n_conns;
    }
    switch (a->step) {
    case STEP_LOGIN: workload_send(client, "AUTH app p%u", a->version); break;
    case STEP_WRITE:
        a->key = ++all->n_keys;
        /* A script cannot write an undeclared key if `default` has several shards. */
        if (prng_chance(&client->prng, 500) || plan_has_resharding(client->run->world->plan))
            workload_send(client, "SET acl:%u:%u x", a->version, a->key);
        else
            workload_send(client, "EVAL \"return redis.call('SET', ARGV[1], 'x')\" 0 acl:%u:%u",
                          a->version, a->key);
        break;
    case STEP_RESET: workload_send(client, "RESET"); break;
    case STEP_VERIFY: workload_send(client, "EXISTS acl:%u:%u", a->version, a->key); break;
    }
}

static void on_app_reply(struct workload_client *client, enum op_outcome outcome,
                         struct bytes reply)
{
    struct user_clients *all = client->run->state;
    struct app_client *a = &all->apps[client->index];
    struct world *w = client->run->world;

    if (a->step == STEP_WRITE &&
        (bytes_start_with(reply, "-NOPERM") || bytes_start_with(reply, "-ERR ACL failure")))
        a->step = STEP_RESET;
    if (outcome != OUTCOME_OK) return;
    switch (a->step) {
    case STEP_LOGIN:
        check_version_is_valid(client, "login");
        w->report.marks[MARK_logins]++;
        a->step = STEP_WRITE;
        break;
    case STEP_WRITE:
        check_version_is_valid(client, "write");
        if (all->is_last_version && a->version == all->newest)
            all->finished_mask |= 1u << client->index;
        if (prng_chance(&client->prng, 500)) a->step = STEP_LOGIN;
        break;
    case STEP_RESET: a->step = STEP_VERIFY; break;
    case STEP_VERIFY:
        if (!bytes_start_with(reply, ":0"))
            world_fail(w, "the denied write to acl:%u:%u was applied (A5)", a->version, a->key);
        w->report.marks[MARK_writes_denied]++;
        a->step = STEP_LOGIN;
        break;
    }
}

/* ---- the workload ---- */

static void send_next_request(struct workload_client *client)
{
    struct user_clients *all = client->run->state;

    client->run->is_done = (all->finished_mask | 1u << ADMIN) == (1u << WORKLOAD_CLIENTS) - 1 &&
                           have_converged(client->run);
    if (prng_chance(&client->prng, client->index == ADMIN ? 200 : 30)) {
        sim_conn_select_next_server(&client->conn);
        sim_conn_disconnect(&client->conn);
    } else if (client->index == ADMIN) {
        if (!all->is_last_version) send_user_change(client);
    } else if (all->newest > 0) {
        send_app_request(client);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    if (client->index == ADMIN)
        on_user_change_reply(client, outcome);
    else
        on_app_reply(client, outcome, reply);
}

static void init_workload(struct workload_run *run)
{
    struct user_clients *all = run->state;

    all->versions = buf_new(&run->world->mem);
    all->hashes = hmap_new(&run->world->mem);
}

const struct workload workload_users = {
    .state_bytes = sizeof(struct user_clients),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = check_users_revision,
    .pause_ms_max = 40,
    .timeout_message =
        "in the quiet period, the servers do not agree on the users, or a change, login "
        "or write does not succeed (A2)",
};
