/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the changes of masters, replicas and Sentinels, and publishes them. See
 * sentinel_events.h. */
#include "admin/sentinel_events.h"

#include "pubsub/pubsub.h"

enum { KEYSPACES_PER_SWEEP = 64 };

enum instance_role { ROLE_MASTER, ROLE_REPLICA, ROLE_SENTINEL };

/* A server in one role, as SENTINEL lists it. */
struct instance {
    enum instance_role role;
    bool is_up;
    struct host_port address;
};

/* The instances of one keyspace. The first is the master. Only `default` includes the Sentinels,
 * because they are the same for all keyspaces. */
struct topology {
    uint32_t n, capacity;
    struct instance instances[];
};

struct sentinel_watch {
    enum client_port port;
    struct hmap topologies; /* Maps a keyspace id to the last struct topology. */
    uint32_t next_keyspace; /* The index in meta.keyspaces at which the next sweep continues. */
};

/* ---- topologies ---- */

static size_t topology_bytes(uint32_t capacity)
{
    return sizeof(struct topology) + capacity * sizeof(struct instance);
}

static void topology_free(struct server *s, struct topology *t)
{
    if (t != NULL) mem_free(s->mem, t, topology_bytes(t->capacity));
}

static struct host_port *add_instance(const struct server *s, struct topology *t,
                                      enum instance_role role, struct server_id id)
{
    struct instance *instance = &t->instances[t->n++];

    instance->role = role;
    instance->is_up = admin_is_server_up(s, id);
    return &instance->address;
}

static struct topology *topology_new(struct server *s, enum client_port port,
                                     const struct meta_shard *shard)
{
    const struct server_id master = admin_reported_master(s, shard);
    struct server_id members[2 * META_REPLICAS_MAX];
    const uint32_t n_members = meta_shard_list_members(shard, members);
    const uint32_t n_servers = shard == admin_default_shard(s, 0) ? s->meta.n_servers : 0;
    struct topology *t = mem_alloc(s->mem, topology_bytes(1 + n_members + n_servers));

    *t = (struct topology){.capacity = 1 + n_members + n_servers};
    address_as_master(s, master, port, add_instance(s, t, ROLE_MASTER, master));
    for (uint32_t i = 0; i < n_members; i++)
        if (members[i].v != master.v)
            address_as_replica(s, members[i], port, add_instance(s, t, ROLE_REPLICA, members[i]));
    for (uint32_t i = 0; i < n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v != s->identity.server.v && address_is_listed(s, id, port))
            address_as_node(s, id, port, add_instance(s, t, ROLE_SENTINEL, id));
    }
    return t;
}

/* Returns the instance of `t` that has the role and the address of `like`, or NULL. */
static const struct instance *find_instance(const struct topology *t, const struct instance *like)
{
    for (uint32_t i = 0; i < t->n; i++) {
        const struct instance *other = &t->instances[i];
        if (other->role == like->role && other->address.port == like->address.port &&
            strcmp(other->address.host, like->address.host) == 0)
            return other;
    }
    return NULL;
}

/* ---- events ---- */

/* The change of one master name. */
struct change {
    struct server *s;
    enum client_port port;
    struct bytes name;
    const struct topology *before, *after;
};

static void append_address(struct buf *out, const struct host_port *address)
{
    buf_putf(out, " %s %lld", address->host, (long long)address->port);
}

static void publish_and_free(const struct change *c, const char *channel, struct buf *text)
{
    pubsub_deliver_sentinel_event(c->s, c->port, bytes_of_str(channel), buf_bytes(text));
    buf_free(text);
}

/* Publishes "master NAME HOST PORT", or "ROLE HOST:PORT HOST PORT @ NAME HOST PORT". The last two
 * words are the address of the master. */
static void publish_instance(const struct change *c, const char *channel,
                             const struct instance *instance)
{
    const struct host_port *at = &instance->address;
    struct buf text = buf_new(c->s->mem);

    if (instance->role == ROLE_MASTER) {
        buf_putf(&text, "master ");
    } else {
        buf_putf(&text, "%s %s:%lld", instance->role == ROLE_REPLICA ? "slave" : "sentinel",
                 at->host, (long long)at->port);
        append_address(&text, at);
        buf_putf(&text, " @ ");
        at = &c->after->instances[0].address;
    }
    buf_put(&text, c->name.at, c->name.len);
    append_address(&text, at);
    publish_and_free(c, channel, &text);
}

static void publish_switch(const struct change *c)
{
    struct buf text = buf_new(c->s->mem);

    buf_put(&text, c->name.at, c->name.len);
    append_address(&text, &c->before->instances[0].address);
    append_address(&text, &c->after->instances[0].address);
    publish_and_free(c, "+switch-master", &text);
}

static void publish_change(const struct change *c)
{
    const bool has_switched = find_instance(c->before, &c->after->instances[0]) == NULL;

    if (has_switched) publish_switch(c);
    for (uint32_t i = 0; i < c->after->n; i++) {
        const struct instance *now = &c->after->instances[i];
        const struct instance *old = find_instance(c->before, now);
        if (now->address.port == 0) continue; /* The server was replaced and has no address. */
        /* As in Redis, all replicas are new to a new master. */
        if (now->role == ROLE_REPLICA && has_switched) old = NULL;
        if (old == NULL && now->role != ROLE_MASTER)
            publish_instance(c, now->role == ROLE_REPLICA ? "+slave" : "+sentinel", now);
        if (now->is_up != (old == NULL || old->is_up))
            publish_instance(c, now->is_up ? "-sdown" : "+sdown", now);
    }
    /* Sentinel has no event for a removal, so a removed instance is reported as down. */
    for (uint32_t i = 1; i < c->before->n; i++) {
        const struct instance *old = &c->before->instances[i];
        if (old->role == ROLE_REPLICA && has_switched) continue;
        if (old->is_up && find_instance(c->after, old) == NULL) publish_instance(c, "+sdown", old);
    }
}

/* ---- watches ---- */

static void watch_keyspace(struct server *s, struct sentinel_watch *w,
                           const struct meta_keyspace *k)
{
    struct bytes names[MASTER_NAMES_MAX];
    const uint32_t n_names = admin_sentinel_master_names(s, k, names);

    if (n_names == 0 || k->state == KEYSPACE_STAGING) return;
    struct topology *before = hmap_find(&w->topologies, k->id);
    /* A server without a quorum only guesses the master, and must not redirect clients that know
     * the real one. */
    if (before != NULL && steer_should_redirect_keyspace(s, k)) return;
    struct topology *after = topology_new(s, w->port, meta_keyspace_shard_at(&s->meta, k->id, 0));

    if (before != NULL && after->instances[0].address.port == 0) {
        topology_free(s, after);
        return;
    }
    for (uint32_t i = 0; before != NULL && i < n_names; i++)
        publish_change(&(struct change){s, w->port, names[i], before, after});
    hmap_put(&w->topologies, k->id, after);
    topology_free(s, before);
}

/* Frees the topology of one keyspace that no longer exists, if there is such a keyspace. */
static void free_dropped_keyspace(struct server *s, struct sentinel_watch *w)
{
    uint64_t at = 0, id;
    void *topology;

    if (w->topologies.count <= s->meta.n_keyspaces) return;
    while (hmap_next(&w->topologies, &at, &id, &topology)) {
        if (meta_keyspace(&s->meta, (uint32_t)id) != NULL) continue;
        topology_free(s, hmap_remove(&w->topologies, id));
        return;
    }
}

/* Returns whether the channel or pattern could match the name of an event. */
static bool may_match_event(struct bytes name)
{
    return name.len > 0 && name.at[0] != 0 && strchr("+-*?[\\", name.at[0]) != NULL;
}

void sentinel_events_on_subscribe(struct server *s, const struct client_ctx *c,
                                  const struct bytes *names, uint32_t n_names)
{
    const bool is_sentinel = c->port == PORT_SENTINEL ||
                             (c->port == PORT_MAIN && present_includes_sentinel(s->config.present));
    bool wants_events = false;

    if (!is_sentinel || s->admin->sentinel_watches[c->port] != NULL) return;
    for (uint32_t i = 0; i < n_names; i++)
        wants_events |= may_match_event(names[i]);
    if (!wants_events) return;

    struct sentinel_watch *w = mem_alloc(s->mem, sizeof *w);
    *w = (struct sentinel_watch){.port = c->port, .topologies = hmap_new(s->mem)};
    s->admin->sentinel_watches[c->port] = w;
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        watch_keyspace(s, w, s->meta.keyspaces[i]);
}

void sentinel_events_on_sweep(struct server *s)
{
    for (enum client_port port = PORT_MAIN; port < N_CLIENT_PORTS; port++) {
        struct sentinel_watch *w = s->admin->sentinel_watches[port];
        if (w == NULL) continue;
        for (uint32_t i = 0; i < s->meta.n_keyspaces && i < KEYSPACES_PER_SWEEP; i++) {
            if (w->next_keyspace >= s->meta.n_keyspaces) w->next_keyspace = 0;
            watch_keyspace(s, w, s->meta.keyspaces[w->next_keyspace++]);
        }
        free_dropped_keyspace(s, w);
    }
}

void sentinel_events_free(struct server *s)
{
    for (enum client_port port = PORT_MAIN; port < N_CLIENT_PORTS; port++) {
        struct sentinel_watch *w = s->admin->sentinel_watches[port];
        struct topology *topology;

        if (w == NULL) continue;
        for (uint64_t at = 0; (topology = hmap_next_value(&w->topologies, &at)) != NULL;)
            topology_free(s, topology);
        hmap_free(&w->topologies);
        mem_free(s->mem, w, sizeof *w);
    }
}
