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
#include "sim/workloads/workload.h"

enum { ADMIN = 0, CHANGE_PAUSE_MS = 100 };

struct version {
    enum fate fate; /* The outcome of the command that created this version. */
    bool was_used;
};

struct application {
    enum { STEP_LOGIN = 0, STEP_WRITE, STEP_RESET, STEP_VERIFY } step;
    uint32_t connection; /* The value of caller.conns at the login. */
    uint32_t version;    /* The version that the pending request needs. */
    uint32_t oldest;     /* The guaranteed version when that request was sent. */
    uint32_t key;        /* The number in the key of the last write. */
};

struct server_history {
    struct server_id id;
    uint64_t revision; /* The highest revision that the server `id` has enforced. */
    bool is_unsaved;   /* The disk was full when the server enforced `revision`. */
    /* The highest committed revision when this server had not joined yet. */
    uint64_t at_join;
};

struct user_clients {
    struct buf versions; /* An array of struct version, starting with version 1. */
    uint32_t newest, guaranteed, n_keys;
    bool is_final; /* The newest version was sent after the faults had ended. */
    bool is_last;  /* Such a version is guaranteed, so no other follows. */
    struct application applications[WORKLOAD_CLIENTS];
    uint32_t finished; /* One bit for each client that has written under the last version. */
    struct server_history servers[PLAN_MACHINES_MAX];
    uint64_t highest;   /* The highest committed revision. */
    struct hmap hashes; /* Maps a revision to the hash of its record. */
};

static struct version *version_of(const struct user_clients *all, uint32_t number)
{
    return (struct version *)(void *)all->versions.at + number - 1;
}

/* ---- the servers ---- */

static uint64_t revision_of(const struct server *s)
{
    return meta_users_revision(buf_bytes(&s->users->enforced));
}

static void check_record(struct workload_run *run, const struct machine *m)
{
    struct user_clients *all = run->state;
    const struct server *s = m->process->server;
    const uint64_t hash = hash64(buf_bytes(&s->users->enforced));
    uint64_t *known = hmap_find(&all->hashes, revision_of(s));

    if (known == NULL) {
        known = mem_alloc(&run->world->mem, sizeof *known);
        *known = hash;
        hmap_put(&all->hashes, revision_of(s), known);
    }
    if (*known != hash)
        world_fail(run->world, "s%u has other users than another server in revision %llu (A2)",
                   m->index + 1, (unsigned long long)revision_of(s));
}

/* Returns whether the server enforces the changes that a quorum reported at its start. */
static bool has_caught_up(const struct users *u)
{
    return u->catch_up == CATCH_UP_INDEX_KNOWN && u->enforced_index.v >= u->catch_up_index.v;
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    struct user_clients *all = run->state;
    struct server_history *history = &all->servers[m->index];
    const struct server *s = m->process->server;
    const uint64_t revision = revision_of(s);
    const uint64_t committed = meta_users_revision(buf_bytes(&s->users->committed));

    if (committed > all->highest) all->highest = committed;
    /* The server has lost its disk. */
    if (history->id.v != 0 && s->identity.server.v == 0) *history = (struct server_history){0};
    history->id = s->identity.server;
    if (history->id.v == 0 && s->phase == PHASE_JOINING && history->at_join == 0)
        history->at_join = all->highest;
    if (s->users->are_known && revision < history->at_join)
        world_fail(run->world,
                   "s%u accepts clients with revision %llu of the users, but revision %llu "
                   "existed before the server joined (A3)",
                   m->index + 1, (unsigned long long)revision,
                   (unsigned long long)history->at_join);
    /* A server whose metadata is corrupt has no users, and accepts no clients. */
    if (!s->users->are_known && (s->users->enforced_index.v == 0 || m->has_flipped_byte)) return;
    if (revision < history->revision && (m->damaged || history->is_unsaved) &&
        !has_caught_up(s->users))
        return;
    if (revision < history->revision)
        world_fail(run->world, "s%u went back from revision %llu of the users to %llu (A1)",
                   m->index + 1, (unsigned long long)history->revision,
                   (unsigned long long)revision);
    if (revision == history->revision) return;
    check_record(run, m);
    history->revision = revision;
    history->is_unsaved = s->store_errno != 0;
}

static bool have_converged(const struct workload_run *run)
{
    const struct user_clients *all = run->state;

    for (uint32_t i = 0; i < run->world->plan->machines; i++) {
        const struct process *p = run->world->machines[i].process;
        if (p != NULL && revision_of(p->server) != all->highest) return false;
    }
    return true;
}

/* ---- the client that changes the user ---- */

static void change(struct workload_client *m)
{
    struct user_clients *all = m->run->state;
    const uint32_t n = ++all->newest;

    buf_put(&all->versions, &(struct version){FATE_OPEN, false}, sizeof(struct version));
    all->is_final = m->run->ends;
    if (!all->is_final && prng_chance(&m->prng, 100))
        workload_send(m, "ACL DELUSER app");
    else
        workload_send(m, "ACL SETUSER app reset on >p%u ~acl:%u:* +set +eval", n, n);
}

static void changed(struct workload_client *m, enum fate fate)
{
    struct user_clients *all = m->run->state;
    struct world *w = m->run->world;
    struct version *v = version_of(all, all->newest);

    v->fate = fate;
    if (fate == FATE_REFUSED && v->was_used)
        world_fail(w, "version %u of the user was used, but its command was rejected (A4)",
                   all->newest);
    if (fate == FATE_DONE && workload_is_fault_free_since(w, m->caller.asked_ns)) {
        all->guaranteed = all->newest;
        all->is_last = all->is_final;
    }
    m->next_ns += prng_below(&m->prng, CHANGE_PAUSE_MS * NS_PER_MS);
}

/* ---- the clients that log in ---- */

static void use(struct workload_client *m, const char *what)
{
    struct user_clients *all = m->run->state;
    const struct application *a = &all->applications[m->number];
    struct version *v = version_of(all, a->version);

    v->was_used = true;
    if (v->fate == FATE_REFUSED || (v->fate == FATE_DONE && a->version < a->oldest))
        world_fail(m->run->world,
                   "s%u accepted a %s under version %u of the user, which was rejected or "
                   "replaced; version %u was guaranteed (A4)",
                   m->caller.target + 1, what, a->version, a->oldest);
}

static void send_step(struct workload_client *m)
{
    struct user_clients *all = m->run->state;
    struct application *a = &all->applications[m->number];

    /* A new connection is logged in as `default`. */
    if (a->step == STEP_WRITE && a->connection != m->caller.conns) a->step = STEP_LOGIN;
    if (a->step == STEP_LOGIN || a->step == STEP_WRITE) {
        const uint32_t age = (uint32_t)prng_below(&m->prng, 3);
        a->version = all->newest > age ? all->newest - age : 1;
        a->oldest = all->guaranteed;
        a->connection = m->caller.conns;
    }
    switch (a->step) {
    case STEP_LOGIN: workload_send(m, "AUTH app p%u", a->version); break;
    case STEP_WRITE:
        a->key = ++all->n_keys;
        /* A script cannot write an undeclared key if `default` has several shards. */
        if (prng_chance(&m->prng, 500) || plan_reshards(m->run->world->plan))
            workload_send(m, "SET acl:%u:%u x", a->version, a->key);
        else
            workload_send(m, "EVAL \"return redis.call('SET', ARGV[1], 'x')\" 0 acl:%u:%u",
                          a->version, a->key);
        break;
    case STEP_RESET: workload_send(m, "RESET"); break;
    case STEP_VERIFY: workload_send(m, "EXISTS acl:%u:%u", a->version, a->key); break;
    }
}

static void step_ended(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct user_clients *all = m->run->state;
    struct application *a = &all->applications[m->number];
    struct world *w = m->run->world;

    if (a->step == STEP_WRITE &&
        (reply_begins(reply, "-NOPERM") || reply_begins(reply, "-ERR ACL failure")))
        a->step = STEP_RESET;
    if (fate != FATE_DONE) return;
    switch (a->step) {
    case STEP_LOGIN:
        use(m, "login");
        w->report.marks[MARK_logins]++;
        a->step = STEP_WRITE;
        break;
    case STEP_WRITE:
        use(m, "write");
        if (all->is_last && a->version == all->newest) all->finished |= 1u << m->number;
        if (prng_chance(&m->prng, 500)) a->step = STEP_LOGIN;
        break;
    case STEP_RESET: a->step = STEP_VERIFY; break;
    case STEP_VERIFY:
        if (!reply_begins(reply, ":0"))
            world_fail(w, "the denied write to acl:%u:%u was applied (A5)", a->version, a->key);
        w->report.marks[MARK_denied]++;
        a->step = STEP_LOGIN;
        break;
    }
}

/* ---- the workload ---- */

static void ask(struct workload_client *m)
{
    struct user_clients *all = m->run->state;

    m->run->done = (all->finished | 1u << ADMIN) == (1u << WORKLOAD_CLIENTS) - 1 &&
                   have_converged(m->run);
    if (prng_chance(&m->prng, m->number == ADMIN ? 200 : 30)) {
        caller_next(&m->caller);
        caller_give_up(&m->caller);
    } else if (m->number == ADMIN) {
        if (!all->is_last) change(m);
    } else if (all->newest > 0) {
        send_step(m);
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    if (m->number == ADMIN)
        changed(m, fate);
    else
        step_ended(m, fate, reply);
}

static void begin(struct workload_run *run)
{
    struct user_clients *all = run->state;

    all->versions = buf_new(&run->world->mem);
    all->hashes = hmap_new(&run->world->mem);
}

const struct workload workload_users = {
    .state_bytes = sizeof(struct user_clients),
    .begin = begin,
    .ask = ask,
    .told = told,
    .inspect = inspect,
    .pause_ms = 40,
    .stuck = "in the quiet period, the servers do not agree on the users, or a change, login "
             "or write does not succeed (A2)",
};
