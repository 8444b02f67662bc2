/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the proxy, the queues and the workers together, on real sockets but without threads.
 * A seed chooses who takes the next step: a client, a worker or the event loop. A thread
 * that has gone to sleep takes no step until its descriptor is readable, so a lost wakeup
 * leaves a connection unfinished.
 *
 * This file replaces the core. It checks that bytes arrive once and in order, that each close
 * is reported once and after the data, and that the limits of protocol.h hold. */
#include "unit.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/prng.h"
#include "host/loop/loop_state.h"
#include "host/os/clock.h"

enum {
    N_WORKERS = 2,
    N_CONNS = 8,
    STREAM_MAX_BYTES = 1 << 20,
    RANDOM_STEPS = 3000,
    N_SEEDS = 200,
};

static const char WRONG_INPUT[] = "the core received wrong bytes";
static const char WRONG_OUTPUT[] = "a client received wrong bytes";
static const char INPUT_LOST[] = "a close overtook the input";
static const char OUTPUT_LOST[] = "a close overtook the output";
static const char AFTER_CLOSE[] = "the core received an event after the close";
static const char WHILE_PAUSED[] = "the core received data during a pause";
static const char INPUT_LIMIT[] = "too much input is between the threads";
static const char OUTPUT_LIMIT[] = "too much output is between the threads";
static const char STUCK[] = "all threads sleep, but a connection is unfinished";

enum ending {
    CLIENT_SHUTS_DOWN, /* The client sends all its input, and reads until the close. */
    CLIENT_ABORTS,     /* The client closes its socket after its input. */
    CORE_CLOSES,       /* The core closes the connection after its output. */
    N_ENDINGS,
};

struct test_conn {
    struct conn_id id; /* 0 until the client connects. */
    enum ending ending;
    struct bytes input, output; /* The complete streams. */

    /* The client. `fd` is -1 after the client has closed its socket. */
    int fd, server_fd;
    size_t written, read;
    bool has_shut_down;
    uint32_t read_per_thousand;

    /* The core. */
    size_t received, sent;
    uint8_t *sending; /* A copy of the bytes that await server_on_sent(). */
    size_t sending_len;
    bool is_blocked, is_paused, is_closed;
};

enum thread_phase { PREPARES, SLEEPS, ENDS_ITERATION };

struct server {
    struct prng prng;
    struct loop loop;
    enum thread_phase loop_phase, worker_phases[N_WORKERS];
    bool loop_has_work;
    struct io_wait waits[N_WORKERS];
    struct test_conn conns[N_CONNS];
    /* The run is ending, so nobody pauses and no timer wakes the event loop. */
    bool is_ending;
    uint8_t scratch[64 << 10];
    const char *violation;
};

static uint8_t pattern[2 * STREAM_MAX_BYTES];

static void require(struct server *s, bool holds, const char *violation)
{
    if (!holds && s->violation == NULL) s->violation = violation;
}

/* Returns a size from 1 to `size_max`. Small sizes are more likely. */
static size_t random_size(struct server *s, size_t size_max)
{
    const size_t size = prng_range(&s->prng, 1, (size_t)1 << prng_range(&s->prng, 4, 20));

    return size < size_max ? size : size_max;
}

static bool is_readable(int fd)
{
    return poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 0) == 1;
}

static size_t unread_bytes(int fd)
{
    int n = 0;

    assert_int_equal(ioctl(fd, FIONREAD, &n), 0);
    return (size_t)n;
}

/* ---- replacements for the rest of the host ---- */

/* The clock stands still, so that a closing connection never times out. */
uint64_t clock_monotonic_ns(void)
{
    return 1;
}

bool loop_begin_event(struct loop *loop, const char *what, uint64_t a, uint64_t b)
{
    (void)what, (void)a, (void)b;
    loop->has_pending_work = true;
    return !loop->is_exiting;
}

void tls_count_open_conn(struct loop *loop, enum conn_kind kind, bool uses_tls, bool is_open)
{
    (void)loop, (void)kind, (void)is_open;
    assert_false(uses_tls);
}

void tls_report_failure(struct loop *loop, struct conn_id id, enum conn_kind kind,
                        const char *address, const struct tls_error *error)
{
    (void)loop, (void)id, (void)kind, (void)address, (void)error;
    fail();
}

/* ---- the core's events ---- */

static struct test_conn *expect_open_conn(struct server *s, struct conn_id id)
{
    struct test_conn *c = &s->conns[id.v / 2];

    require(s, !c->is_closed, AFTER_CLOSE);
    return c;
}

void server_on_client_open(struct server *s, struct conn_id conn, struct bytes address,
                           bool is_local_socket)
{
    (void)address, (void)is_local_socket;
    assert_int_equal(expect_open_conn(s, conn)->id.v, 0);
    s->conns[conn.v / 2].id = conn;
}

void server_on_client_port(struct server *s, struct conn_id conn, enum client_port port)
{
    (void)s, (void)conn, (void)port;
    fail();
}

void server_on_client_tls(struct server *s, struct conn_id conn, struct bytes certificate_user)
{
    (void)s, (void)conn, (void)certificate_user;
    fail();
}

void server_prefetch_client_keys(const struct server *s, const struct bytes *inputs, uint32_t n)
{
    (void)s, (void)inputs, (void)n;
}

uint8_t *server_get_client_read_buffer(struct server *s, struct conn_id conn, size_t *capacity)
{
    (void)expect_open_conn(s, conn);
    *capacity = random_size(s, sizeof s->scratch);
    return s->scratch;
}

void server_on_client_data(struct server *s, struct conn_id conn, size_t len)
{
    struct test_conn *c = expect_open_conn(s, conn);

    require(s, !c->is_paused, WHILE_PAUSED);
    require(s,
            len <= c->written - c->received &&
                memcmp(s->scratch, c->input.at + c->received, len) == 0,
            WRONG_INPUT);
    c->received += len;
}

/* Overwrites the bytes, so that a worker that still uses them sends wrong output. */
bool server_on_sent(struct server *s, struct conn_id conn, size_t n_sent)
{
    struct test_conn *c = &s->conns[conn.v / 2];

    assert_non_null(c->sending);
    assert_true(n_sent <= c->sending_len);
    c->sent += n_sent;
    c->is_blocked = n_sent < c->sending_len;
    explicit_bzero(c->sending, c->sending_len);
    free(c->sending);
    c->sending = NULL;
    return true;
}

void server_on_writable(struct server *s, struct conn_id conn)
{
    struct test_conn *c = expect_open_conn(s, conn);

    assert_true(c->is_blocked);
    c->is_blocked = false;
}

void server_on_client_read_progress(struct server *s, struct conn_id conn)
{
    (void)expect_open_conn(s, conn);
}

void server_on_client_closed(struct server *s, struct conn_id conn)
{
    struct test_conn *c = expect_open_conn(s, conn);

    assert_null(c->sending);
    require(s, c->ending == CLIENT_ABORTS || (c->has_shut_down && c->received == c->written),
            INPUT_LOST);
    c->is_closed = true;
}

/* ---- the steps; each returns whether it did anything ---- */

static void core_send(struct server *s, struct test_conn *c)
{
    c->sending_len = random_size(s, c->output.len - c->sent);
    c->sending = malloc(c->sending_len);
    assert_non_null(c->sending);
    memcpy(c->sending, c->output.at + c->sent, c->sending_len);
    (void)io_proxy_send(s->loop.io, c->id, (struct bytes){c->sending, c->sending_len});
}

static void core_act(struct server *s, struct test_conn *c)
{
    const bool must_pause = !s->is_ending && c->is_paused != (bool)prng_chance(&s->prng, 100);

    if (c->id.v == 0 || c->is_closed) return;
    if (c->sending == NULL && !c->is_blocked && c->sent < c->output.len) core_send(s, c);
    if (must_pause != c->is_paused) {
        c->is_paused = must_pause;
        io_proxy_set_paused(s->loop.io, c->id, must_pause);
    }
    /* A close during a send may drop the bytes of that send, but no earlier bytes. */
    if (c->ending == CORE_CLOSES &&
        c->sent + (c->sending != NULL ? c->sending_len : 0) == c->output.len) {
        c->is_closed = true;
        io_proxy_close(s->loop.io, c->id);
    }
}

static bool step_loop(struct server *s)
{
    struct loop *loop = &s->loop;
    uint64_t times;

    switch (s->loop_phase) {
    case PREPARES:
        s->loop_has_work = loop->has_pending_work || !io_proxy_may_sleep(loop->io);
        break;
    case SLEEPS:
        if (read(loop->io_fd, &times, sizeof times) < 0 && !s->loop_has_work &&
            (s->is_ending || !prng_chance(&s->prng, 200)))
            return false;
        io_proxy_receive(loop->io);
        break;
    case ENDS_ITERATION:
        for (size_t i = 0; i < N_CONNS; i++)
            core_act(s, &s->conns[i]);
        io_proxy_publish(loop->io);
        loop->has_pending_work = io_proxy_report_sent(loop->io);
        break;
    }
    s->loop_phase = s->loop_phase == ENDS_ITERATION ? PREPARES : s->loop_phase + 1;
    return true;
}

static bool step_worker(struct server *s, size_t i)
{
    struct io_worker *w = io_proxy_get_worker(s->loop.io, i);

    if (s->worker_phases[i] == PREPARES) {
        s->waits[i] = io_worker_prepare_wait(w);
        s->worker_phases[i] = SLEEPS;
        return true;
    }
    if (s->waits[i].timeout_ms != 0 && !is_readable(s->waits[i].fd)) return false;
    assert_true(io_worker_run_once(w, (struct io_wait){s->waits[i].fd, 0}));
    s->worker_phases[i] = PREPARES;
    return true;
}

static struct bytes random_stream(struct server *s)
{
    const uint8_t *at = pattern + prng_below(&s->prng, STREAM_MAX_BYTES);

    return (struct bytes){at, prng_chance(&s->prng, 100) ? STREAM_MAX_BYTES
                                                         : random_size(s, STREAM_MAX_BYTES)};
}

static void client_connect(struct server *s, struct test_conn *c)
{
    const int server_buffer_bytes = (int)random_size(s, 128 << 10);
    int pair[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    assert_int_equal(setsockopt(pair[1], SOL_SOCKET, SO_SNDBUF, &server_buffer_bytes, sizeof(int)),
                     0);
    assert_int_equal(setsockopt(pair[0], SOL_SOCKET, SO_SNDBUF, &(int){200 << 10}, sizeof(int)), 0);
    c->fd = pair[0];
    c->server_fd = pair[1];
    c->ending = (enum ending)prng_below(&s->prng, N_ENDINGS);
    c->input = random_stream(s);
    c->output = random_stream(s);
    c->read_per_thousand = (uint32_t)random_size(s, 1000);
    io_proxy_add_client(s->loop.io, (struct conn_id){(uint64_t)(c - s->conns) * 2 + 1}, pair[1],
                        "client", PORT_MAIN);
}

static bool client_write(struct server *s, struct test_conn *c)
{
    if (c->written < c->input.len) {
        const ssize_t done = send(c->fd, c->input.at + c->written,
                                  random_size(s, c->input.len - c->written), 0);
        c->written += done > 0 ? (size_t)done : 0;
        return done > 0;
    }
    if (c->has_shut_down || c->ending == CORE_CLOSES) return false;
    c->has_shut_down = true;
    (void)shutdown(c->fd, SHUT_WR);
    if (c->ending == CLIENT_ABORTS) {
        close(c->fd);
        c->fd = -1;
    }
    return true;
}

static bool client_read(struct server *s, struct test_conn *c)
{
    const ssize_t done = recv(c->fd, s->scratch, random_size(s, sizeof s->scratch), 0);

    if (done < 0 && errno == EAGAIN) return false;
    if (done <= 0) {
        require(s, c->is_closed, STUCK);
        close(c->fd);
        c->fd = -1;
        return true;
    }
    require(s,
            (size_t)done <= c->output.len - c->read &&
                memcmp(s->scratch, c->output.at + c->read, (size_t)done) == 0,
            WRONG_OUTPUT);
    c->read += (size_t)done;
    return true;
}

static bool step_client(struct server *s, struct test_conn *c)
{
    if (c->id.v == 0) {
        /* The event loop accepts clients only while it is awake. */
        if (s->loop_phase != ENDS_ITERATION) return false;
        client_connect(s, c);
        return true;
    }
    const bool has_written = c->fd >= 0 && client_write(s, c);
    const bool reads = s->is_ending || prng_chance(&s->prng, c->read_per_thousand);
    return (c->fd >= 0 && reads && client_read(s, c)) || has_written;
}

/* ---- a run ---- */

static void check_limits(struct server *s, const struct test_conn *c)
{
    if (c->id.v == 0 || c->is_closed || c->fd < 0) return;
    require(s,
            c->written - c->received <=
                unread_bytes(c->server_fd) + IO_INPUT_MAX_BYTES + NET_SLICE_BYTES,
            INPUT_LIMIT);
    require(s, c->sent <= c->read + unread_bytes(c->fd) + IO_COPY_BYTES + CLIENT_SEND_COPY_MAX,
            OUTPUT_LIMIT);
}

enum { N_ACTORS = 1 + N_WORKERS + N_CONNS };

static bool step_actor(struct server *s, size_t actor)
{
    if (actor == 0) return step_loop(s);
    if (actor <= N_WORKERS) return step_worker(s, actor - 1);
    struct test_conn *c = &s->conns[actor - 1 - N_WORKERS];
    check_limits(s, c);
    return step_client(s, c);
}

/* Each seed gives the actors different speeds, so that each queue fills in some runs. */
static void take_random_steps(struct server *s)
{
    uint32_t speeds[N_ACTORS];

    for (size_t i = 0; i < N_ACTORS; i++)
        speeds[i] = (uint32_t)prng_range(&s->prng, 50, 1000);
    for (int i = 0; i < RANDOM_STEPS && s->violation == NULL; i++) {
        const size_t actor = prng_below(&s->prng, N_ACTORS);
        if (prng_chance(&s->prng, speeds[actor])) (void)step_actor(s, actor);
    }
}

/* Runs until nobody can take a step, and then checks that all connections have ended. */
static void run_to_completion(struct server *s)
{
    s->is_ending = s->loop.has_pending_work = s->loop_has_work = true;
    for (bool has_moved = true; has_moved && s->violation == NULL;) {
        has_moved = false;
        for (size_t actor = 0; actor < N_ACTORS; actor++)
            has_moved = step_actor(s, actor) || has_moved;
    }
    require(s, io_proxy_socket_count(s->loop.io) == 0, STUCK);
    for (const struct test_conn *c = s->conns; c < s->conns + N_CONNS; c++) {
        require(s, c->is_closed && c->fd < 0 && c->sending == NULL, STUCK);
        require(s, c->ending == CLIENT_ABORTS || c->read >= c->sent, OUTPUT_LOST);
    }
}

/* Returns the first violation of a run, or NULL. */
static const char *run_seed(uint64_t seed, enum io_mutant mutant)
{
    struct server *s = calloc(1, sizeof *s);
    const struct config config = {.io_threads = 1 + N_WORKERS};

    assert_non_null(s);
    s->prng = prng_seed(seed);
    s->loop.server = s;
    s->loop.io_fd = eventfd(0, EFD_NONBLOCK);
    s->loop.io = io_proxy_new(&s->loop, &config, NULL, s->loop.io_fd, mutant);
    assert_non_null(s->loop.io);
    take_random_steps(s);
    run_to_completion(s);

    const char *violation = s->violation;
    io_proxy_free(s->loop.io);
    close(s->loop.io_fd);
    for (struct test_conn *c = s->conns; c < s->conns + N_CONNS; c++) {
        if (c->id.v != 0 && c->fd >= 0) close(c->fd);
        free(c->sending);
    }
    free(s);
    return violation;
}

static void random_thread_schedules_keep_proxy_invariants(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(N_SEEDS); seed++) {
        const char *violation = run_seed(seed, IO_MUTANT_NONE);
        if (violation != NULL) fail_msg("seed %d: %s", (int)seed, violation);
    }
}

static void every_io_mutant_is_caught(void **state)
{
    static const char *const expected[IO_MUTANTS] = {
        [IO_MUTANT_CLOSE_OVERTAKES_INPUT] = INPUT_LOST,
        [IO_MUTANT_CLOSE_OVERTAKES_OUTPUT] = OUTPUT_LOST,
        [IO_MUTANT_LOST_WAKEUP] = STUCK,
        [IO_MUTANT_DELIVER_WHILE_PAUSED] = WHILE_PAUSED,
        [IO_MUTANT_IGNORE_INPUT_LIMIT] = INPUT_LIMIT,
        [IO_MUTANT_IGNORE_OUTPUT_LIMIT] = OUTPUT_LIMIT,
    };

    (void)state;
    for (enum io_mutant mutant = 1; mutant < IO_MUTANTS; mutant++) {
        uint64_t seed = 1;

        while (seed <= N_SEEDS && run_seed(seed, mutant) != expected[mutant])
            seed++;
        if (seed > N_SEEDS) fail_msg("no seed shows that %s", expected[mutant]);
        print_message("seed %d: %s\n", (int)seed, expected[mutant]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_thread_schedules_keep_proxy_invariants),
        cmocka_unit_test(every_io_mutant_is_caught),
    };
    struct prng prng = prng_seed(1);

    signal(SIGPIPE, SIG_IGN);
    for (size_t i = 0; i < sizeof pattern; i++)
        pattern[i] = (uint8_t)prng_next(&prng);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
