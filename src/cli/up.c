/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit up`, which runs a local cluster, with each server in a child
 * process.
 *
 *    1. Start the servers, and wait until each is connected to all the others.
 *    2. Create the example keyspaces.
 *    3. Wait until every shard has its voters.
 *    4. Print the summary and wait for a signal.
 *    5. On Ctrl-C, send SIGTERM to all servers, and SIGKILL after UP_STOP_MS.
 *
 * Each server has its own process group, so that Ctrl-C reaches only this process. If
 * this process is killed, the kernel sends SIGTERM to the servers (PR_SET_PDEATHSIG). */
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/cli.h"
#include "cli/grid.h"
#include "cli/link.h"
#include "host/net/port_offer.h"
#include "host/os/clock.h"

enum {
    UP_NODES_MAX = 32,
    UP_READY_MS = 60000,
    UP_WHOLE_MS = 30000,
    UP_STOP_MS = 10000,
    UP_POLL_MS = 50,
    UP_LOST_MS = 1000,
    UP_ASK_MS = 2000,
    UP_PATH_MAX = 3000,
    /* Buffer size for a shell-quoted path. Quoting can turn one character into 4
     * bytes. */
    PROGRAM_WORD = 4 * PATH_MAX + 4,
    LOG_TAIL_BYTES = 1500,
};

static const char help[] =
    "usage: sennit up [--nodes N] [--dir DIR] [--port P] [--http P|off]\n"
    "\n"
    "  Runs a local cluster in the foreground. Ctrl-C stops all servers cleanly.\n"
    "  Run the command again with the same directory to keep the data.\n"
    "\n"
    "  --nodes N    number of servers (default 3)\n"
    "  --dir DIR    directory for data and logs: DIR/s1, DIR/s1.log, ...\n"
    "               (default ./sennit-cluster)\n"
    "  --port P     client ports are P, P+1, ...; peer ports are 10000 higher\n"
    "               (default 6379)\n"
    "  --http P     HTTP ports for the dashboard and metrics are P, P+1, ...; or off\n"
    "               (default: 2000 above the client ports, if those are free)\n"
    "\n"
    "example:\n"
    "  sennit up --nodes 3 --dir ./data\n"
    "  redis-cli -p 6379 SET greeting hello\n";

struct up_server {
    pid_t pid;  /* Process id, or 0 if not running. */
    int status; /* Exit status from waitpid(). */
    uint16_t port;
    uint16_t http_port; /* 0 if the server runs without HTTP. */
    bool had_data;
    /* True if the server started without data while other servers had data. Such a server
     * must first join the cluster, so it does not count as a member until it is connected
     * to all running members. */
    bool joins;
    /* When the server first appeared to be a member that lost its data, or 0. */
    uint64_t lost_ns;
    char name[8];
};

struct up {
    uint32_t n;
    uint16_t port;
    uint16_t http_port; /* The value of --http, or 0 for the default or off. */
    bool http_off;
    char dir[UP_PATH_MAX];
    char program[PATH_MAX];
    /* The signals that this process waits for, and the original signal mask, which is
     * restored in the children. */
    sigset_t signals, before;
    struct up_server servers[UP_NODES_MAX];
};

/* The example keyspaces, which cover every replication mode. If a server refuses to
 * create a keyspace, the summary omits that keyspace. */
static const struct {
    const char *name, *key, *what;
    const char *policy[6];
} example_keyspaces[] = {
    {"default", "greeting", "raft: on a majority, linearizable", {NULL}},
    {"cache",
     "cache:page",
     "primary, ACK async: on the leader's disk",
     {"MODE", "primary", "ACK", "async"}},
    {"orders",
     "orders:1",
     "primary, ACK 1: on two servers' disks",
     {"MODE", "primary", "ACK", "1"}},
    {"bank", "bank:alice", "raft: for data that must not be lost", {"MODE", "raft"}},
    {"config", "config:flag", "paxos: on a majority, no leader", {"MODE", "paxos"}},
    {"cart", "cart:42", "multi: write on any server, merge later", {"MODE", "multi"}},
};
enum { EXAMPLE_KEYSPACES = sizeof example_keyspaces / sizeof example_keyspaces[0] };

/* ---- processes ---- */

static void data_path(const struct up *up, const struct up_server *s, const char *suffix,
                      char out[PATH_MAX])
{
    snprintf(out, PATH_MAX, "%.2900s/%s%s", up->dir, s->name, suffix);
}

_Noreturn static void become_server(const struct up *up, const struct up_server *s,
                                    const struct up_server *join, pid_t parent)
{
    char data[PATH_MAX], log[PATH_MAX], client[32], peer[32], member[32];
    char http[32] = "off";

    data_path(up, s, "", data);
    data_path(up, s, ".log", log);
    snprintf(client, sizeof client, "127.0.0.1:%u", (unsigned)s->port);
    snprintf(peer, sizeof peer, "127.0.0.1:%u", (unsigned)s->port + CONFIG_PEER_OFFSET);
    const char *args[16] = {"sennit", "server",   "--name", s->name,  "--data",
                            data,     "--client", client,   "--peer", peer};
    size_t n = 10;

    /* Without the flag, a server gives up its HTTP port if another server needs it. */
    if (s->http_port == 0 || up->http_port != 0) {
        if (s->http_port != 0)
            snprintf(http, sizeof http, "127.0.0.1:%u", (unsigned)s->http_port);
        args[n++] = "--http";
        args[n++] = http;
    }
    if (join != NULL) {
        snprintf(member, sizeof member, "127.0.0.1:%u",
                 (unsigned)join->port + CONFIG_PEER_OFFSET);
        args[n++] = "--join";
        args[n++] = member;
    }

    setpgid(0, 0);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    /* The parent may have died before PR_SET_PDEATHSIG took effect. */
    if (getppid() != parent) _exit(1);
    const int fd = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0 || dup2(fd, STDOUT_FILENO) < 0 || dup2(fd, STDERR_FILENO) < 0) _exit(1);
    sigprocmask(SIG_SETMASK, &up->before, NULL);
    execv(up->program, (char *const *)(uintptr_t)args);
    _exit(127);
}

static bool start_server(struct up *up, struct up_server *s, const struct up_server *join)
{
    const pid_t parent = getpid();
    const pid_t pid = fork();

    if (pid == 0) become_server(up, s, join, parent);
    if (pid < 0) {
        problem("up: cannot start a process: %s", strerror(errno));
        return false;
    }
    s->pid = pid;
    return true;
}

static void print_log_tail(const struct up *up, const struct up_server *s)
{
    char path[PATH_MAX], text[LOG_TAIL_BYTES + 1];

    data_path(up, s, ".log", path);
    FILE *f = fopen(path, "re");
    if (f == NULL) return;
    if (fseek(f, -LOG_TAIL_BYTES, SEEK_END) != 0) rewind(f);
    const size_t len = fread(text, 1, LOG_TAIL_BYTES, f);
    text[len] = 0;
    fclose(f);
    const char *line = len == LOG_TAIL_BYTES ? strchr(text, '\n') : NULL;
    fprintf(stderr, "last lines of %s:\n%s", path, line != NULL ? line + 1 : text);
}

/* Reaps the servers that have exited, and returns their number. If `told` is set, reports
 * each exit, with the end of the server's log after a failure. */
static uint32_t collect(struct up *up, bool told)
{
    uint32_t ended = 0;

    for (uint32_t i = 0; i < up->n; i++) {
        struct up_server *s = &up->servers[i];
        if (s->pid == 0 || waitpid(s->pid, &s->status, WNOHANG) != s->pid) continue;
        if (told && WIFSIGNALED(s->status))
            problem("%s (process %ld) was killed by signal %d", s->name, (long)s->pid,
                    WTERMSIG(s->status));
        else if (told && s->status == 0)
            problem("%s (process %ld) was shut down", s->name, (long)s->pid);
        else if (told)
            problem("%s (process %ld) exited with code %d", s->name, (long)s->pid,
                    WEXITSTATUS(s->status));
        s->pid = 0;
        if (told && s->status != 0) print_log_tail(up, s);
        ended++;
    }
    return ended;
}

static uint32_t running(const struct up *up)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < up->n; i++)
        n += up->servers[i].pid != 0;
    return n;
}

static bool is_member(const struct up_server *s)
{
    return s->pid != 0 && !s->joins;
}

static uint32_t members(const struct up *up)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < up->n; i++)
        n += is_member(&up->servers[i]);
    return n;
}

/* Returns the first running member (or the first server if there is none), to which
 * queries about the cluster are sent. */
static const struct up_server *first_member(const struct up *up)
{
    for (uint32_t i = 0; i < up->n; i++)
        if (is_member(&up->servers[i])) return &up->servers[i];
    return &up->servers[0];
}

static void signal_all(const struct up *up, int number)
{
    for (uint32_t i = 0; i < up->n; i++)
        if (up->servers[i].pid != 0) kill(up->servers[i].pid, number);
}

/* Waits up to `ms` for a signal. Returns the signal number, or 0 on timeout. */
static int wait_signal(const struct up *up, uint64_t ms)
{
    const struct timespec limit = {(time_t)(ms / 1000), (long)(ms % 1000) * 1000000};
    const int number = sigtimedwait(&up->signals, NULL, &limit);

    return number > 0 ? number : 0;
}

static bool is_stop(int number)
{
    return number == SIGINT || number == SIGTERM || number == SIGHUP;
}

static bool all_exited_cleanly(const struct up *up)
{
    for (uint32_t i = 0; i < up->n; i++)
        if (up->servers[i].status != 0) return false;
    return true;
}

static int stop_all(struct up *up)
{
    const uint64_t give_up_ns = clock_monotonic_ns() + UP_STOP_MS * MS_NS;
    bool clean = true;

    /* Clear the exit status of servers that exited before this shutdown. Those exits were
     * already reported, and must not affect the exit code of `sennit up`. */
    for (uint32_t i = 0; i < up->n; i++)
        if (up->servers[i].pid == 0) up->servers[i].status = 0;
    signal_all(up, SIGTERM);
    while (running(up) > 0 && clock_monotonic_ns() < give_up_ns) {
        wait_signal(up, UP_POLL_MS);
        collect(up, false);
    }
    if (running(up) > 0) {
        problem("up: killing %u servers that did not stop within %d s; acknowledged "
                "writes are on their disks",
                running(up), UP_STOP_MS / 1000);
        clean = false;
        signal_all(up, SIGKILL);
        while (running(up) > 0) {
            wait_signal(up, UP_POLL_MS);
            collect(up, false);
        }
    }
    return clean && all_exited_cleanly(up) ? 0 : 1;
}

/* ---- the directory ---- */

/* Returns whether the server's directory has a write-ahead log file. A server that has
 * not yet joined a cluster has a directory, but no log. */
static bool has_data(const struct up *up, const struct up_server *s)
{
    char path[PATH_MAX];
    bool found = false;

    data_path(up, s, "/wal", path);
    DIR *dir = opendir(path);
    if (dir == NULL) return false;
    for (struct dirent *e; !found && (e = readdir(dir)) != NULL;)
        found = strncmp(e->d_name, "wal-", 4) == 0;
    closedir(dir);
    return found;
}

/* Returns whether a directory entry is a hidden file or was created by `sennit up`, such
 * as "s1" or "s1.log". */
static bool is_ours(const char *name)
{
    const size_t digits = name[0] == 's' ? strspn(name + 1, "0123456789") : 0;

    return name[0] == '.' || (digits > 0 && (name[1 + digits] == 0 ||
                                             strcmp(name + 1 + digits, ".log") == 0));
}

/* Writes a .gitignore, so that the logs are not committed by accident when sennit is
 * tried inside a Git repository. Each server already does this for its own data
 * directory. A directory that contains unrelated files is left alone. */
static void hide_from_git(const struct up *up)
{
    char path[PATH_MAX];
    DIR *dir = opendir(up->dir);
    bool ours = dir != NULL;

    for (struct dirent *e; ours && (e = readdir(dir)) != NULL;)
        ours = is_ours(e->d_name);
    if (dir != NULL) closedir(dir);
    snprintf(path, sizeof path, "%.2900s/.gitignore", up->dir);
    FILE *f = ours ? fopen(path, "wxe") : NULL;
    if (f == NULL) return;
    fputs("*\n", f);
    fclose(f);
}

/* Returns whether a loopback port is free. The check is made here because a server's own
 * error would mention flags that `sennit up` does not have. */
static bool port_is_free(uint16_t port)
{
    const struct sockaddr_in at = {.sin_family = AF_INET,
                                   .sin_port = htons(port),
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const int one = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    /* Without a socket the port cannot be tested, so assume that the port is free. The
     * servers will report the error if they cannot create sockets either. */
    if (fd < 0) return true;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    const bool taken = bind(fd, (const struct sockaddr *)&at, sizeof at) != 0 &&
                       errno == EADDRINUSE;
    close(fd);
    return !taken;
}

/* Returns whether a port is free, or has been freed by the server that used the port as
 * its default HTTP port. */
static bool port_is_available(uint16_t port)
{
    return port_is_free(port) || (port_offer_request(port) && port_is_free(port));
}

/* Sets the HTTP port of each server. A server whose default port is in use runs without
 * HTTP. Returns false if a port of --http is in use. */
static bool choose_http_ports(struct up *up)
{
    for (uint32_t i = 0; i < up->n && !up->http_off; i++) {
        struct up_server *s = &up->servers[i];

        if (up->http_port == 0) {
            const uint16_t port = (uint16_t)(s->port + CONFIG_HTTP_OFFSET);
            s->http_port = port_is_free(port) ? port : 0;
            continue;
        }
        s->http_port = (uint16_t)(up->http_port + i);
        if (port_is_available(s->http_port)) continue;
        problem("up: port %u is in use; choose other HTTP ports with --http",
                (unsigned)s->http_port);
        return false;
    }
    return true;
}

static bool ports_are_free(const struct up *up)
{
    for (uint32_t i = 0; i < 2 * up->n; i++) {
        const uint16_t port = (uint16_t)(up->port + i / 2 + i % 2 * CONFIG_PEER_OFFSET);
        if (port_is_available(port)) continue;
        problem("up: port %u is in use; stop the program that uses it, or choose other "
                "ports with --port (%u servers need that many consecutive client ports, "
                "and peer ports %d higher)",
                port, up->n, CONFIG_PEER_OFFSET);
        return false;
    }
    return true;
}

/* ---- querying the servers ---- */

static bool open_server(const struct up_server *s, struct client *c)
{
    struct endpoint to = {"127.0.0.1", s->port};

    if (client_open(c, &to, UP_ASK_MS, NULL)) {
        /* Fail at the timeout instead of waiting longer. The callers retry, and a long
         * wait would delay the handling of Ctrl-C. */
        c->strict_timeout = true;
        return true;
    }
    client_close(c);
    return false;
}

/* Returns whether server `s` is ready, which means that it is connected to all running
 * members. */
static bool is_ready(const struct up *up, const struct up_server *s)
{
    static const char *const nodes[] = {"CLUSTER", "NODES"};
    const struct value *reply;
    struct client c;
    uint32_t seen = 0;

    if (!open_server(s, &c)) return false;
    if (client_call(&c, 2, nodes, &reply) && reply->kind == VALUE_BULK)
        for (size_t at = 0; at + 10 <= reply->text.len; at++)
            seen += memcmp(reply->text.at + at, " connected", 10) == 0;
    client_close(&c);
    return seen >= members(up);
}

/* Returns whether the cluster already has a member with the name of server `s`. */
static bool is_known(const struct up *up, const struct up_server *s)
{
    static const char *const list[] = {"SERVER", "LIST"};
    const struct value *reply;
    struct client c;
    bool found = false;

    if (!open_server(first_member(up), &c)) return false;
    if (client_call(&c, 2, list, &reply))
        for (uint32_t i = 0; !found && i < reply->n; i++)
            found = bytes_equal(value_text(value_of(value_at(reply, i), "name")),
                                bytes_of_str(s->name));
    client_close(&c);
    return found;
}

/* Returns whether `s` is a member whose data directory has been lost. Such a server waits
 * for `sennit cluster replace`, because the cluster relies on its data. A joining server
 * is also briefly a member without data, so the condition must hold for UP_LOST_MS. */
static bool has_lost_data(const struct up *up, struct up_server *s)
{
    const uint64_t now_ns = clock_monotonic_ns();

    if (!s->joins || has_data(up, s) || !is_known(up, s))
        s->lost_ns = 0;
    else if (s->lost_ns == 0)
        s->lost_ns = now_ns;
    return s->lost_ns != 0 && now_ns >= s->lost_ns + UP_LOST_MS * MS_NS;
}

/* Returns whether startup can continue after some servers have exited. This requires a
 * running majority of servers with existing data. A new cluster must start completely. */
static bool can_continue(const struct up *up)
{
    uint32_t back = 0;

    for (uint32_t i = 0; i < up->n; i++)
        back += up->servers[i].pid != 0 && up->servers[i].had_data;
    return back > up->n / 2;
}

/* Waits until every server is ready, has exited or has lost its data. Returns 0 on
 * success, 1 on timeout or if too many servers exited, and 2 if the user interrupted the
 * wait. */
static int wait_ready(struct up *up)
{
    const uint64_t give_up_ns = clock_monotonic_ns() + UP_READY_MS * MS_NS;
    uint32_t ready = 0;

    while (ready < up->n) {
        struct up_server *s = &up->servers[ready];
        const bool opened = s->pid != 0 && is_ready(up, s);
        if (opened) s->joins = false;
        if (opened || s->pid == 0 || has_lost_data(up, s)) {
            ready++;
            continue;
        }
        if (is_stop(wait_signal(up, UP_POLL_MS))) return 2;
        if (collect(up, true) > 0 && !can_continue(up)) return 1;
        if (clock_monotonic_ns() < give_up_ns) continue;
        problem("up: %s was not ready after %d s", s->name, UP_READY_MS / 1000);
        print_log_tail(up, s);
        return 1;
    }
    return 0;
}

/* Waits until the founding server accepts connections, so that the other servers can
 * join. The return values are those of wait_ready(). */
static int wait_open(struct up *up, const struct up_server *s)
{
    const uint64_t give_up_ns = clock_monotonic_ns() + UP_READY_MS * MS_NS;
    struct client c;

    while (!open_server(s, &c)) {
        if (is_stop(wait_signal(up, UP_POLL_MS))) return 2;
        if (collect(up, true) > 0) return 1;
        if (clock_monotonic_ns() < give_up_ns) continue;
        problem("up: %s did not open its port within %d s", s->name, UP_READY_MS / 1000);
        return 1;
    }
    client_close(&c);
    return 0;
}

static bool has_keyspace(const struct up *up, const char *name)
{
    const char *const args[] = {"KEYSPACE", "INFO", name};
    const struct value *reply;
    struct client c;

    if (!open_server(first_member(up), &c)) return false;
    const bool found = client_call(&c, 3, args, &reply) && reply->kind == VALUE_ARRAY;
    client_close(&c);
    return found;
}

/* Creates an example keyspace if it is missing, and returns whether the keyspace exists
 * afterwards. Retries temporary errors, because a new cluster may briefly have no
 * leader. */
static bool make_keyspace(const struct up *up, size_t which)
{
    const char *args[16] = {"KEYSPACE", "CREATE", example_keyspaces[which].name};
    const struct value *reply;
    struct client c;
    int n = 3;

    if (has_keyspace(up, example_keyspaces[which].name)) return true;
    if (example_keyspaces[which].policy[0] == NULL) return false;
    for (size_t i = 0; i < 6 && example_keyspaces[which].policy[i] != NULL; i++)
        args[n++] = example_keyspaces[which].policy[i];
    for (int i = 0; i < 10; i++) {
        if (!open_server(first_member(up), &c)) return false;
        const bool answered = client_call(&c, n, args, &reply);
        const bool made = answered && reply->kind != VALUE_ERROR;
        const bool refused = answered && reply->kind == VALUE_ERROR &&
                             strncmp((const char *)reply->text.at, "NO", 2) != 0 &&
                             strncmp((const char *)reply->text.at, "UNCERTAIN", 9) != 0;
        client_close(&c);
        if (made) return true;
        if (refused) break;
        const int number = wait_signal(up, UP_POLL_MS * 10);
        if (is_stop(number)) {
            /* Raise the signal again. The signal is blocked, so it stays pending until
             * the caller waits for signals. */
            raise(number);
            return false;
        }
        if (has_keyspace(up, example_keyspaces[which].name)) return true;
    }
    return false;
}

/* ---- shards ---- */

/* Returns the number of voters to expect with this many servers. Two servers have one
 * voter, because a majority of two voters would need both. */
static uint32_t voters_of(uint32_t servers)
{
    return servers >= 3 ? 3 : 1;
}

/* Returns the keyspace's REPLICAS option, limited to the number of servers. Returns the
 * number of servers if the query fails. */
static uint32_t replicas_wanted(const struct up *up, struct bytes keyspace)
{
    char name[CONFIG_NAME_MAX + 1];
    const char *const args[] = {"KEYSPACE", "INFO", name};
    const struct value *reply;
    struct client c;
    uint32_t wanted = up->n;

    snprintf(name, sizeof name, "%.*s", (int)keyspace.len, (const char *)keyspace.at);
    if (!open_server(first_member(up), &c)) return wanted;
    if (client_call(&c, 3, args, &reply)) {
        const struct value *replicas = value_of(reply, "replicas");
        if (replicas != NULL && replicas->kind == VALUE_INTEGER &&
            replicas->integer >= 0 && replicas->integer < wanted)
            wanted = (uint32_t)replicas->integer;
    }
    client_close(&c);
    return wanted;
}

static bool is_voter(const struct value *replica)
{
    return row_is_authoritative(replica) ||
           bytes_equal(value_text(value_of(replica, "role")), BYTES_OF("follower"));
}

/* Returns whether every shard in a SHARD LIST reply has its expected number of voters.
 * The reply has one row per replica, and the rows of a shard are consecutive. */
static bool shards_have_voters(const struct up *up, const struct value *rows)
{
    uint32_t i = 0;

    if (rows->kind != VALUE_ARRAY || rows->n == 0) return false;
    while (i < rows->n) {
        const struct value *first = value_at(rows, i);
        const struct bytes shard = value_text(value_of(first, "shard"));
        uint32_t voters = 0;
        for (; i < rows->n; i++) {
            const struct value *replica = value_at(rows, i);
            if (!bytes_equal(value_text(value_of(replica, "shard")), shard)) break;
            voters += is_voter(replica);
        }
        if (voters >= voters_of(up->n)) continue;
        const struct bytes keyspace = value_text(value_of(first, "keyspace"));
        if (voters < voters_of(replicas_wanted(up, keyspace))) return false;
    }
    return true;
}

static bool is_replicated(const struct up *up)
{
    static const char *const list[] = {"SHARD", "LIST"};
    const struct value *reply;
    struct client c;

    if (!open_server(first_member(up), &c)) return false;
    const bool whole = client_call(&c, 2, list, &reply) && shards_have_voters(up, reply);
    client_close(&c);
    return whole;
}

/* Waits until every shard has its voters, and sets *whole if so. The return values are
 * those of wait_ready(), except that a timeout only prints a warning and returns 0.
 *
 * Two consecutive checks must pass. A new replica reports the follower role as soon as it
 * receives the membership change, but that change takes two more round trips to commit.
 * Until then the shard still depends on its previous voters. */
static int wait_replicated(struct up *up, bool *whole)
{
    const uint64_t give_up_ns = clock_monotonic_ns() + UP_WHOLE_MS * MS_NS;
    uint32_t looks = 0;

    while (looks < 2) {
        /* Stop waiting if a server is missing from the cluster, because the shards then
         * cannot get all their voters. */
        if (members(up) < up->n) return 0;
        looks = is_replicated(up) ? looks + 1 : 0;
        if (is_stop(wait_signal(up, UP_POLL_MS))) return 2;
        if (collect(up, true) > 0 && !can_continue(up)) return 1;
        if (clock_monotonic_ns() < give_up_ns) continue;
        problem("up: after %d s some shards still have too few voters, and may become "
                "unavailable if a server stops; `sennit status` shows them",
                UP_WHOLE_MS / 1000);
        break;
    }
    *whole = looks == 2;
    return 0;
}

/* ---- the summary screen ---- */

static void print_servers(const struct up *up, bool coloured)
{
    static const struct grid_column columns[] = {{"SERVER", GRID_TEXT},
                                                 {"ADDRESS", GRID_TEXT},
                                                 {"PID", GRID_NUMBER},
                                                 {"LOG", GRID_TEXT}};
    struct grid g = grid_new(columns, 4);

    for (uint32_t i = 0; i < up->n; i++) {
        const struct up_server *s = &up->servers[i];
        char log[PATH_MAX];

        if (!is_member(s)) continue;
        data_path(up, s, ".log", log);
        grid_put(&g, bytes_of_str(s->name), TONE_PLAIN);
        grid_putf(&g, TONE_PLAIN, "127.0.0.1:%u", (unsigned)s->port);
        grid_putf(&g, TONE_PLAIN, "%ld", (long)s->pid);
        grid_put(&g, bytes_of_str(log), TONE_PLAIN);
    }
    grid_print(&g, stdout, coloured);
    grid_free(&g);
}

static void print_keyspaces(const struct up *up, const bool there[EXAMPLE_KEYSPACES],
                            bool coloured)
{
    static const struct grid_column columns[] = {
        {"KEYSPACE", GRID_TEXT}, {"REPLICATION", GRID_TEXT}, {"TRY", GRID_TEXT}};
    struct grid g = grid_new(columns, 3);

    for (size_t i = 0; i < EXAMPLE_KEYSPACES; i++) {
        if (!there[i]) continue;
        /* Vary the port in the examples, to show that any server accepts any command. */
        const struct up_server *s = &up->servers[i % up->n];
        if (!is_member(s)) s = first_member(up);
        grid_put(&g, bytes_of_str(example_keyspaces[i].name), TONE_PLAIN);
        grid_put(&g, bytes_of_str(example_keyspaces[i].what), TONE_PLAIN);
        grid_putf(&g, TONE_PLAIN, "redis-cli -p %u SET %s hello", (unsigned)s->port,
                  example_keyspaces[i].key);
    }
    grid_print(&g, stdout, coloured);
    grid_free(&g);
}

/* Returns the name of this executable for use in printed commands. This is "sennit" if
 * PATH resolves that name to this executable. Otherwise it is the full path, shell-quoted
 * if necessary. */
static const char *program_word(const struct up *up, char out[PROGRAM_WORD])
{
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
        "/._-+,:@%";
    const char *path = getenv("PATH");
    size_t len = 0;

    while (path != NULL && *path != 0) {
        char name[PATH_MAX], real[PATH_MAX];
        const size_t n = strcspn(path, ":");
        snprintf(name, sizeof name, "%.*s/sennit", (int)(n < 3000 ? n : 3000), path);
        if (n > 0 && access(name, X_OK) == 0) {
            if (path[0] == '/' && realpath(name, real) != NULL &&
                strcmp(real, up->program) == 0)
                return "sennit";
            /* The first sennit in PATH is not known to be this executable, so print the
             * full path. */
            break;
        }
        path += n + (path[n] == ':');
    }
    if (up->program[strspn(up->program, plain)] == 0) return up->program;
    out[len++] = '\'';
    for (const char *at = up->program; *at != 0; at++)
        if (*at == '\'')
            len += (size_t)snprintf(out + len, 5, "'\\''");
        else
            out[len++] = *at;
    out[len++] = '\'';
    out[len] = 0;
    return out;
}

static void print_missing(const struct up *up)
{
    char word[PROGRAM_WORD];
    const char *program = program_word(up, word);

    for (uint32_t i = 0; i < up->n; i++) {
        const struct up_server *s = &up->servers[i];
        if (is_member(s)) continue;
        if (s->pid != 0) {
            printf(
                "%s is missing: its data is gone, and the other servers continue without "
                "it.\nIf the data is permanently lost, let the server rejoin with an "
                "empty disk:\n  %s cluster replace %s --server 127.0.0.1:%u\n\n",
                s->name, program, s->name, (unsigned)first_member(up)->port);
            continue;
        }
        printf("%s is missing, and the other servers continue without it; see its "
               "log.\nIf its data is lost, run this command and restart `sennit up`; %s "
               "then rejoins:\n  %s cluster remove %s --shrink --server 127.0.0.1:%u\n\n",
               s->name, s->name, program, s->name, (unsigned)first_member(up)->port);
    }
}

static void print_dashboard(const struct up *up, bool coloured)
{
    if (up->http_off) return;
    for (uint32_t i = 0; i < up->n; i++) {
        const struct up_server *s = &up->servers[i];
        if (!is_member(s) || s->http_port == 0) continue;
        printf("  %sDashboard: http://127.0.0.1:%u/%s\n\n", coloured ? "\033[1m" : "",
               (unsigned)s->http_port, coloured ? "\033[0m" : "");
        return;
    }
    printf("  No dashboard: the HTTP ports are in use; choose others with --http.\n\n");
}

static void print_screen(const struct up *up, const bool there[EXAMPLE_KEYSPACES],
                         bool whole)
{
    const bool coloured = color_is_supported();
    const uint32_t n = members(up);
    char word[PROGRAM_WORD];

    printf("sennit %s: %u server%s ready, data in %s\n\n", SENNIT_VERSION, n,
           n == 1 ? " is" : "s are", up->dir);
    print_dashboard(up, coloured);
    print_missing(up);
    print_servers(up, coloured);
    putchar('\n');
    print_keyspaces(up, there, coloured);
    printf("\n  Show the cluster status:\n    %s status --server 127.0.0.1:%u\n",
           program_word(up, word), (unsigned)first_member(up)->port);
    if (whole && voters_of(up->n) >= 3)
        printf("  Test a failover: kill a server, then connect to another port:\n    "
               "kill -9 %ld\n",
               (long)up->servers[0].pid);
    printf("  Ctrl-C stops the cluster. Restart with the same --dir to keep the data.\n");
    fflush(stdout);
}

/* ---- startup and main loop ---- */

static bool prepare(struct up *up)
{
    const uint32_t asked = up->n;
    const ssize_t len = readlink("/proc/self/exe", up->program, sizeof up->program - 1);

    if (len <= 0) {
        problem("up: cannot find this program in /proc: %s", strerror(errno));
        return false;
    }
    up->program[len] = 0;
    if (mkdir(up->dir, 0700) != 0 && errno != EEXIST) {
        problem("up: cannot create --dir %s: %s", up->dir, strerror(errno));
        return false;
    }
    for (uint32_t i = 0; i < UP_NODES_MAX; i++) {
        struct up_server *s = &up->servers[i];
        s->port = (uint16_t)(up->port + i);
        snprintf(s->name, sizeof s->name, "s%u", i + 1);
        s->had_data = has_data(up, s);
        if (s->had_data && i >= up->n) up->n = i + 1;
    }
    /* Start every server that has data, even if that is more than --nodes asks for. Fewer
     * servers might not form a majority. */
    if (up->n > asked)
        printf("%s holds the data of %u servers; starting all of them\n", up->dir, up->n);
    hide_from_git(up);
    return ports_are_free(up) && choose_http_ports(up);
}

static void catch_signals(struct up *up)
{
    sigemptyset(&up->signals);
    sigaddset(&up->signals, SIGINT);
    sigaddset(&up->signals, SIGTERM);
    sigaddset(&up->signals, SIGHUP);
    sigaddset(&up->signals, SIGCHLD);
    sigprocmask(SIG_BLOCK, &up->signals, &up->before);
}

/* Returns the index of the first server at or after `from` that had data, or up->n if
 * there is none. */
static uint32_t with_data(const struct up *up, uint32_t from)
{
    while (from < up->n && !up->servers[from].had_data)
        from++;
    return from;
}

/* Starts all servers and waits for them. The return values are those of wait_ready().
 *
 * Servers with data serve no client until a majority is running, so they all start
 * without waiting for each other. A server without data joins a server that has data. If
 * no server has data, the first server founds the cluster, and the others start once its
 * port is open. The first server with data also gets --join, because an interrupted first
 * start may have left a log without any membership. */
static int start_all(struct up *up)
{
    const uint32_t first = with_data(up, 0);
    const uint32_t founder = first < up->n ? first : 0;
    const uint32_t second = with_data(up, founder + 1);

    if (!start_server(up, &up->servers[founder],
                      second < up->n ? &up->servers[second] : NULL))
        return 1;
    if (first == up->n) {
        const int waited = wait_open(up, &up->servers[founder]);
        if (waited != 0) return waited;
    }
    for (uint32_t i = 0; i < up->n; i++) {
        if (i == founder) continue;
        up->servers[i].joins = first < up->n && !up->servers[i].had_data;
        if (!start_server(up, &up->servers[i], &up->servers[founder])) return 1;
    }
    return wait_ready(up);
}

static int run(struct up *up)
{
    bool there[EXAMPLE_KEYSPACES], whole = false;
    int started = start_all(up);

    for (size_t i = 0; started == 0 && i < EXAMPLE_KEYSPACES; i++)
        there[i] = make_keyspace(up, i);
    if (started == 0) started = wait_replicated(up, &whole);
    if (started != 0) {
        stop_all(up);
        return started == 2 ? 0 : 1;
    }
    print_screen(up, there, whole);
    for (;;) {
        const int number = wait_signal(up, 1000);
        if (is_stop(number)) break;
        if (collect(up, true) > 0 && running(up) > 0)
            problem("up: %u of %u servers are still running; restart `sennit up` to "
                    "start all of them",
                    running(up), up->n);
        if (running(up) > 0) continue;
        return all_exited_cleanly(up) ? 0 : problem("up: all servers have exited");
    }
    printf("\nstopping %u servers\n", running(up));
    fflush(stdout);
    return stop_all(up);
}

static bool parse_number(const char *text, int64_t lo, int64_t hi, int64_t *out)
{
    return parse_i64(bytes_of_str(text), out) && *out >= lo && *out <= hi;
}

/* Removes the SENNIT_* variables that describe one particular server, such as its
 * addresses or password, so that the local servers do not inherit them. The settings that
 * CONFIG SET can change, such as SENNIT_LOG_LEVEL, apply to every local server, unless they are about
 * credentials. */
static void unset_server_variables(void)
{
    char name[CONFIG_VARIABLE_MAX];

    for (enum setting_id id = 0; id < SETTINGS; id++) {
        config_variable(id, name);
        const bool is_shared = settings[id].may_set &&
                               settings[id].reloads == RELOAD_NONE;
        if (!settings[id].is_flag || is_shared || getenv(name) == NULL) continue;
        problem("up: ignoring %s, which applies only to `sennit server`", name);
        unsetenv(name);
    }
}

int command_up(int n, const char *const *args)
{
    struct up up = {.n = 0};
    const char *nodes_text = "3", *port_text = "6379", *dir = "./sennit-cluster";
    const char *http_text = NULL;
    const struct option options[] = {
        {"--nodes", .value = &nodes_text, .wants = "a value"},
        {"--dir", .value = &dir, .wants = "a value"},
        {"--http", .value = &http_text, .wants = "a port, or off"},
        {"--port", .value = &port_text, .wants = "a value"}};
    const struct grammar grammar = {"up", options, 4, NULL};
    struct words words;
    int64_t nodes, port, http_port = 0;

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    const int wrong = read_words(&grammar, n, args, &words);
    if (wrong != 0) return wrong;
    if (words.n > 0) return usage_error("up: unknown argument '%s'", words.all[0]);
    unset_server_variables();
    if (!parse_number(nodes_text, 1, UP_NODES_MAX, &nodes))
        return usage_error("up: --nodes must be from 1 to %d", UP_NODES_MAX);
    if (strlen(dir) > 2900)
        return usage_error("up: --dir is too long: at most 2900 bytes");
    if (!parse_number(port_text, 1, 65535 - CONFIG_PEER_OFFSET - UP_NODES_MAX, &port))
        return usage_error("up: --port must be from 1 to %d",
                           65535 - CONFIG_PEER_OFFSET - UP_NODES_MAX);
    up.http_off = http_text != NULL && strcmp(http_text, "off") == 0;
    if (http_text != NULL && !up.http_off &&
        !parse_number(http_text, 1, 65535 - UP_NODES_MAX, &http_port))
        return usage_error("up: --http must be off, or a port from 1 to %d",
                           65535 - UP_NODES_MAX);
    up.http_port = (uint16_t)http_port;
    snprintf(up.dir, sizeof up.dir, "%s", dir);
    up.n = (uint32_t)nodes;
    up.port = (uint16_t)port;
    catch_signals(&up);
    if (!prepare(&up)) return 1;
    return run(&up);
}
