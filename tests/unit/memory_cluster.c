/* SPDX-License-Identifier: Apache-2.0 */
/* Plays the host for the servers of memory_cluster.h. The result of an action is reported
 * in the server's next event loop iteration. */
#include "memory_cluster.h"

#include <stdio.h>

#include "base/hash.h"
#include "context/context.h"
#include "server/server.h"
#include "store/disk/kv_memory.h"
#include "wire/frame.h"

enum {
    SOCKETS_MAX = 128,
    FILES_MAX = 64,
    ROUND_NS = 10000,
};

static const char *const server_names[] = {"s0", "s1", "s2"};
static const char *const client_addresses[] = {"s0:6379", "s1:6379", "s2:6379"};
static const char *const peer_addresses[] = {"s0:7379", "s1:7379", "s2:7379"};

struct machine {
    struct server *server;
    struct mem mem;
    struct kv_memory *engine;
    struct buf files[FILES_MAX]; /* The write-ahead log, by file number. */
    struct buf pending;          /* The struct server_action whose result is due. */
    struct instant wake_at;
    bool has_input, has_exited;
};

static struct cluster {
    struct mem mem;
    struct instant now;
    struct machine machines[CLUSTER_SERVERS];
    struct memory_socket sockets[SOCKETS_MAX];
    uint32_t n_sockets, rounds_left;
} cluster, saved_cluster;

/* ---- connections ---- */

static void wake_owner(const struct memory_socket *s)
{
    if (s->owner < CLUSTER_SERVERS) cluster.machines[s->owner].has_input = true;
}

static struct memory_socket *add_socket(uint32_t owner, uint64_t conn, bool is_peer)
{
    struct memory_socket *s = &cluster.sockets[cluster.n_sockets++];

    *s = (struct memory_socket){.unread = buf_new(&cluster.mem),
                                .owner = owner,
                                .conn = {conn},
                                .is_peer = is_peer,
                                .is_open = true};
    wake_owner(s);
    return s;
}

static struct memory_socket *add_connection(uint32_t from, uint64_t conn, uint32_t to, bool is_peer)
{
    check(cluster.n_sockets + 2 <= SOCKETS_MAX);
    struct memory_socket *dialed = add_socket(from, conn, is_peer);

    dialed->other_end = add_socket(to, cluster.n_sockets, is_peer); /* The id is odd. */
    dialed->other_end->other_end = dialed;
    return dialed;
}

struct memory_socket *memory_cluster_connect(uint32_t server, bool is_peer)
{
    return add_connection(CLUSTER_SERVERS, 0, server, is_peer);
}

struct memory_socket *memory_cluster_find_link(uint32_t from, uint32_t to)
{
    for (struct memory_socket *s = cluster.sockets; s < cluster.sockets + cluster.n_sockets; s++)
        if (s->is_open && s->owner == from && s->other_end->owner == to) return s;
    return NULL;
}

static struct memory_socket *find_socket(uint32_t owner, struct conn_id conn)
{
    for (struct memory_socket *s = cluster.sockets; s < cluster.sockets + cluster.n_sockets; s++)
        if (s->is_open && s->owner == owner && s->conn.v == conn.v) return s;
    return NULL;
}

void memory_socket_send(struct memory_socket *from, struct bytes bytes)
{
    buf_put(&from->other_end->unread, bytes.at, bytes.len);
    wake_owner(from->other_end);
}

/* An unknown address never replies. Half of the sockets are left for the caller. */
static void dial(uint32_t from, const struct server_action *a)
{
    for (uint32_t to = 0; to < CLUSTER_SERVERS; to++)
        if (strcmp(a->text, peer_addresses[to]) == 0 && cluster.n_sockets < SOCKETS_MAX / 2)
            add_connection(from, a->conn.v, to, true);
}

/* ---- events ---- */

static void report_input(struct server *server, struct memory_socket *s)
{
    size_t space;
    uint8_t *to = s->is_peer ? server_peer_read_buffer(server, s->conn, &space)
                             : server_get_client_read_buffer(server, s->conn, &space);
    const size_t len = s->unread.len < space ? s->unread.len : space;

    memcpy(to, s->unread.at, len);
    buf_remove_prefix(&s->unread, len);
    (s->is_peer ? server_peer_received : server_on_client_data)(server, s->conn, len);
    wake_owner(s);
}

static void report_socket(struct server *server, struct memory_socket *s)
{
    const struct bytes address = BYTES_OF("127.0.0.1:40000");

    if (!s->is_reported && s->is_peer)
        server_peer_open(server, s->conn, address, s->conn.v % 2 == 0);
    if (!s->is_reported && !s->is_peer) server_on_client_open(server, s->conn, address, false);
    s->is_reported = true;
    if (s->is_paused) return;
    if (s->unread.len > 0) {
        report_input(server, s);
    } else if (!s->other_end->is_open) {
        s->is_open = false;
        server_peer_closed(server, s->conn, "closed by the other end");
    }
}

static void complete_wal_op(struct machine *m, const struct wal_op *op)
{
    struct buf *file = &m->files[op->file % FILES_MAX];
    uint64_t got = 0;

    switch (op->kind) {
    case WAL_OP_CREATE:
        check(file->len == 0);
        memset(buf_extend(file, op->length), 0, op->length);
        break;
    case WAL_OP_READ:
        got = op->offset < file->len ? file->len - op->offset : 0;
        if (got > op->length) got = op->length;
        if (got > 0) memcpy(op->into, file->at + op->offset, got);
        break;
    case WAL_OP_WRITE:
        check(op->offset + op->data.len <= file->len);
        memcpy(file->at + op->offset, op->data.at, op->data.len);
        break;
    case WAL_OP_SYNC: break;
    case WAL_OP_REMOVE: buf_free(file);
    }
    server_on_wal_done(m->server, op->id, 0, got);
}

static void complete_pending(struct machine *m)
{
    const struct server_action *list = (const void *)m->pending.at;

    for (size_t i = 0; i < m->pending.len / sizeof *list; i++) {
        const struct server_action *a = &list[i];
        if (a->kind == SERVER_WAL) complete_wal_op(m, &a->wal_op);
        if (a->kind == SERVER_ROLLBACK) rollback_on_file_written(m->server, a->group);
        if (a->kind == SERVER_JOB)
            server_on_job_done(m->server, a->job, kv_memory_run_job(m->engine, a->job, 0));
    }
    m->pending.len = 0;
}

/* ---- actions ---- */

static void perform_send(struct memory_socket *s, struct bytes bytes)
{
    struct frame f;
    size_t used, want;

    if (s->is_peer && frame_decode(bytes, &used, &want, &f) == FRAME_OK) {
        s->cluster = f.cluster;
        s->incarnation = f.incarnation;
    }
    s->sent_bytes += bytes.len;
    memory_socket_send(s, bytes);
}

static void perform_exit(struct machine *m, const struct server_action *a)
{
    const bool is_expected = a->code == 0 || strstr(a->text, "was removed") != NULL;

    if (!is_expected) fprintf(stderr, "a server has exited: %s\n", a->text);
    check(is_expected);
    m->has_exited = true;
}

static void perform_action(uint32_t server, const struct server_action *a)
{
    struct machine *m = &cluster.machines[server];
    struct memory_socket *s = find_socket(server, a->conn);

    switch (a->kind) {
    case SERVER_SEND:
        if (s != NULL) perform_send(s, a->bytes);
        break;
    case SERVER_CLOSE:
        if (s != NULL) s->is_open = false;
        if (s != NULL) wake_owner(s->other_end);
        break;
    case SERVER_PAUSE:
    case SERVER_RESUME:
        if (s != NULL) s->is_paused = a->kind == SERVER_PAUSE;
        m->has_input = true;
        break;
    case SERVER_CONNECT: dial(server, a); break;
    case SERVER_WAL:
    case SERVER_JOB:
    case SERVER_ROLLBACK:
        buf_put(&m->pending, a, sizeof *a);
        m->has_input = true;
        break;
    case SERVER_EXIT: perform_exit(m, a); break;
    case SERVER_LOG:
    case SERVER_READY:
    case SERVER_FETCH:
    case SERVER_BUSY_NOTICE:
    case SERVER_KEEPALIVE: break;
    }
}

/* ---- running ---- */

static struct wall_time wall_now(void)
{
    return (struct wall_time){INT64_C(1800000000000) + (int64_t)(cluster.now.ns / NS_PER_MS)};
}

void memory_cluster_iterate(uint32_t server)
{
    struct machine *m = &cluster.machines[server];
    struct memory_socket *const end = cluster.sockets + cluster.n_sockets;
    struct server_actions actions;

    if (m->server == NULL || m->has_exited) return;
    m->has_input = false;
    server_set_time(m->server, cluster.now, wall_now());
    complete_pending(m);
    for (struct memory_socket *s = cluster.sockets; s < end; s++)
        if (s->is_open && s->owner == server) report_socket(m->server, s);
    server_end_iteration(m->server, &actions);
    check(m->mem.temporary->used == 0);
    m->wake_at = actions.wake_at;
    for (uint32_t i = 0; i < actions.n; i++)
        perform_action(server, &actions.at[i]);
    for (struct memory_socket *s = cluster.sockets; s < end && !m->has_exited; s++) {
        if (s->owner != server || s->sent_bytes == 0) continue;
        m->has_input |= server_on_sent(m->server, s->conn, s->sent_bytes);
        s->sent_bytes = 0;
    }
}

static void run_until_idle(void)
{
    for (bool is_idle = false; !is_idle && cluster.rounds_left > 0; cluster.rounds_left--) {
        is_idle = true;
        cluster.now.ns += ROUND_NS;
        for (uint32_t i = 0; i < CLUSTER_SERVERS; i++) {
            const struct machine *m = &cluster.machines[i];
            const bool is_due = m->wake_at.ns != 0 && m->wake_at.ns <= cluster.now.ns;
            if (m->server == NULL || m->has_exited || !(m->has_input || is_due)) continue;
            memory_cluster_iterate(i);
            is_idle = false;
        }
    }
}

void memory_cluster_run(uint32_t ms)
{
    run_until_idle();
    cluster.now.ns += ms * NS_PER_MS;
    run_until_idle();
}

/* ---- setup ---- */

static void test_hmac(struct bytes secret, struct bytes message, uint8_t out[32])
{
    for (uint64_t i = 0; i < 4; i++)
        store_u64le(out + i * 8, hash64_pair(secret, message, i + 1));
}

static struct server_limits small_limits(uint32_t wal_segment_bytes)
{
    struct server_limits limits = server_limits_default();

    limits.value_bytes_max = 1 << 20;
    limits.wal_segment_bytes = wal_segment_bytes;
    limits.script_limit_ns = 10 * NS_PER_MS;
    limits.compress = COMPRESS_NO; /* A heap snapshot would miss the state of zstd. */
    return limits;
}

static void start_server(uint32_t i, struct mem mem, uint32_t wal_segment_bytes)
{
    struct machine *m = &cluster.machines[i];

    m->mem = mem;
    m->mem.limit = 128 << 20;
    m->engine = kv_memory_new(&cluster.mem);
    m->pending = buf_new(&cluster.mem);
    for (uint32_t file = 0; file < FILES_MAX; file++)
        m->files[file] = buf_new(&cluster.mem);
    const struct server_config config = {
        .name = bytes_of_str(server_names[i]),
        .advertise_client = bytes_of_str(client_addresses[i]),
        .advertise_peer = bytes_of_str(peer_addresses[i]),
        .join = bytes_of_str(i == 0 ? "" : peer_addresses[0]),
        .version = "0.0.0",
        .client_port = 6379,
        .seed = i + 1,
        .boot_id = 1,
        .limits = small_limits(wal_segment_bytes),
        .kv = kv_memory_as_kv(m->engine),
        .mem = &m->mem,
        .hmac = test_hmac,
    };
    m->server = server_new(&config, cluster.now, wall_now());
    m->has_input = true;
}

static void run_seconds(uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds * 10; i++)
        memory_cluster_run(100);
}

void memory_cluster_execute(struct memory_socket *client, const char *command)
{
    memory_socket_send(client, bytes_of_str(command));
    for (uint32_t i = 0; i < 100 && client->unread.len == 0; i++)
        memory_cluster_run(100);
    const bool is_ok = bytes_equal(buf_bytes(&client->unread), BYTES_OF("+OK\r\n"));
    if (!is_ok) fprintf(stderr, "%s%.*s\n", command, (int)client->unread.len, client->unread.at);
    check(is_ok);
    client->unread.len = 0;
}

void memory_cluster_start(struct mem mem, uint32_t wal_segment_bytes)
{
    static const char *const commands[] = {
        "KEYSPACE CREATE r MODE raft SHARDS 2\n",
        "KEYSPACE CREATE p MODE primary SHARDS 1\n",
        "KEYSPACE CREATE m MODE multi SHARDS 1\n",
        "KEYSPACE CREATE x MODE paxos SHARDS 1\n",
        "KEYSPACE CREATE i MODE raft SHARDS 1 MIRROR yes\n",
        "SET m:a 1\n",
        "SET x:a 1\n",
        "MSET r:a 1 r:b 2 a 3\n",
    };

    cluster = (struct cluster){.mem = mem, .now = {NS_PER_SEC}, .rounds_left = UINT32_MAX};
    for (uint32_t i = 0; i < CLUSTER_SERVERS; i++) {
        start_server(i, mem, wal_segment_bytes);
        run_seconds(1);
    }
    struct memory_socket *client = memory_cluster_connect(0, false);
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        memory_cluster_execute(client, commands[i]);
    run_seconds(3);
}

void memory_cluster_save(void)
{
    saved_cluster = cluster;
}

void memory_cluster_restore(uint32_t rounds_max)
{
    cluster = saved_cluster;
    cluster.rounds_left = rounds_max;
}

struct cluster_id memory_cluster_id(void)
{
    return cluster.machines[0].server->identity.cluster;
}

void memory_cluster_end(void)
{
    for (uint32_t i = 0; i < CLUSTER_SERVERS; i++) {
        struct machine *m = &cluster.machines[i];
        if (!m->has_exited) server_check_invariants(m->server);
        server_free(m->server);
        check(m->mem.used == 0);
        kv_memory_free(m->engine);
        buf_free(&m->pending);
        for (uint32_t file = 0; file < FILES_MAX; file++)
            buf_free(&m->files[file]);
    }
    for (uint32_t i = 0; i < cluster.n_sockets; i++)
        buf_free(&cluster.sockets[i].unread);
    check(cluster.mem.used == 0);
}
