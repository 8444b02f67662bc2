/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the command that helps with a health problem. See remedy.h.
 *
 * Each put_*() function returns false if it cannot write a command that would run.
 * remedy_append_shell_command() then removes the partial output. */
#include "admin/health/remedy.h"

#include <string.h>

#include "admin/admin.h"
#include "admin/health/facts.h"
#include "admin/health/health_summary.h"
#include "admin/member.h"
#include "context/shell_command.h"
#include "context/users.h"
#include "meta/record.h"
#include "peer/peer.h"

enum { PATH_TEXT_MAX = 4096, RAISED_MB_MIN = 64 };

/* Appends the options with which the sennit CLI connects to the server at `address`. */
static bool put_options_for_address(struct server *s, struct bytes address, struct buf *out)
{
    char path[PATH_TEXT_MAX];

    buf_putf(out, " --server");
    if (!shell_put_operand(out, address)) return false;
    shell_put_tls_options(s, out);
    if (s->config.password.len == 0) return true;
    buf_putf(out, " --password-file");
    return server_read_host_text(s, "password-file", path, sizeof path) &&
           shell_put_operand(out, bytes_of_str(path));
}

/* Appends `command`, so that the command runs on the machine of server `id`. A server with
 * a loopback address can only be on the operator's machine. */
static bool put_command_on_machine(struct server *s, struct server_id id, struct bytes command,
                                   struct buf *out)
{
    struct host_port at;

    admin_client_address(s, id, &at);
    if (strncmp(at.host, "127.", 4) == 0 || strcmp(at.host, "::1") == 0 ||
        strcmp(at.host, "localhost") == 0) {
        buf_put(out, command.at, command.len);
        return true;
    }
    buf_putf(out, "ssh -t");
    return shell_put_operand(out, bytes_of_str(at.host)) && shell_put_operand(out, command);
}

/* ---- how a server was started ---- */

static const struct launcher {
    const char *name;           /* The first line of status_profile.launch. */
    const char *start_command;  /* The command, which the remaining lines follow as arguments. */
    bool restarts_hung_process; /* The command also helps if the process still exists. */
    const char *exec_prefix;    /* Runs a command in the container, or NULL without one. */
    const char *exec_suffix;
} launchers[] = {
    {"command", "env", false, NULL, NULL},
    {"systemd", "sudo systemctl restart", true, NULL, NULL},
    {"systemd-user", "systemctl --user restart", true, NULL, NULL},
    {"docker", "docker restart", true, "docker exec", ""},
    /* Kubernetes restarts the pod by itself, so the useful step is to see why not. */
    {"kubernetes", "kubectl describe pod", true, "kubectl exec", " --"},
};

/* Returns the launcher that `*launch` names, or NULL. Leaves its arguments in `*launch`. */
static const struct launcher *parse_launcher(struct bytes *launch)
{
    const struct bytes name = pop_item(launch, '\n');

    for (size_t i = 0; i < sizeof launchers / sizeof *launchers; i++)
        if (bytes_equal(name, bytes_of_str(launchers[i].name))) return &launchers[i];
    return NULL;
}

static bool put_lines_as_words(struct buf *out, struct bytes lines)
{
    bool ok = lines.len > 0;

    while (ok && lines.len > 0) {
        buf_put_u8(out, ' ');
        ok = shell_put_word(out, pop_item(&lines, '\n'));
    }
    return ok;
}

/* Appends `command`, so that the command sees the files of server `id`. */
static bool put_command_beside_server(struct server *s, struct server_id id, struct bytes command,
                                      struct buf *out)
{
    struct bytes arguments = status_server_profile(s, id).launch;
    const struct launcher *launcher = parse_launcher(&arguments);

    if (launcher == NULL || launcher->exec_prefix == NULL)
        return put_command_on_machine(s, id, command, out);
    buf_putf(out, "%s", launcher->exec_prefix);
    const bool ok = put_lines_as_words(out, arguments);
    buf_putf(out, "%s %.*s", launcher->exec_suffix, BYTES_ARGS(command));
    return ok;
}

/* ---- commands that need a login ---- */

/* Appends `words`, `option` and the admin socket of server `id`, if the reader needs that socket.
 * Otherwise appends nothing and returns false. */
static bool put_admin_socket_command(struct server *s, enum remedy_reader reader,
                                     struct server_id id, struct bytes words, const char *option,
                                     struct buf *out)
{
    const struct status_profile profile = status_server_profile(s, id);
    const size_t start = out->len;

    if (reader == READER_CLI || !users_require_login(s) || s->config.password.len > 0) return false;
    struct buf command = buf_new(s->mem);
    buf_putf(&command, "%s%.*s %s", bytes_start_with(profile.launch, "systemd\n") ? "sudo " : "",
             BYTES_ARGS(words), option);
    bool ok = shell_put_operand(&command, profile.data_directory);
    buf_putf(&command, "/admin.sock");
    ok = ok && put_command_beside_server(s, id, buf_bytes(&command), out);
    buf_free(&command);
    if (!ok) out->len = start;
    return ok;
}

/* Appends the sennit command `words`, with the options that connect to server `id`. */
static bool put_sennit_command(struct server *s, enum remedy_reader reader, struct server_id id,
                               struct bytes words, struct buf *out)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    if (put_admin_socket_command(s, reader, id, words, "--server", out)) return true;
    buf_put(out, words.at, words.len);
    if (id.v == s->identity.server.v)
        return put_options_for_address(s, s->config.advertise_client, out);
    return server != NULL &&
           put_options_for_address(s, meta_text_bytes(&server->client_address), out);
}

void remedy_append_redis_cli(struct server *s, struct buf *out)
{
    put_admin_socket_command(s, READER_DASHBOARD, s->identity.server, BYTES_OF("redis-cli"), "-s",
                             out);
}

static bool put_redis_cli(struct server *s, enum remedy_reader reader, struct server_id id,
                          struct buf *out)
{
    struct host_port at;

    if (put_admin_socket_command(s, reader, id, BYTES_OF("redis-cli"), "-s", out)) return true;
    admin_client_address(s, id, &at);
    buf_putf(out, "redis-cli -h");
    if (!shell_put_operand(out, bytes_of_str(at.host))) return false;
    buf_putf(out, " -p %lld", (long long)at.port);
    shell_put_tls_options(s, out);
    if (users_require_login(s)) buf_putf(out, " --askpass");
    return true;
}

/* ---- the commands ---- */

static bool put_start_command(struct server *s, const struct gather *g, struct server_id id,
                              struct buf *out)
{
    struct bytes arguments = status_server_profile(s, id).launch;
    const struct launcher *launcher = parse_launcher(&arguments);
    const struct gather_part *part = gather_find_part(g, id);

    /* A busy server is executing a long command, and recovers by itself. */
    if (launcher == NULL || part == NULL || part->state == PART_BUSY) return false;
    const struct peer *p = peer_find(s, id);
    const bool has_exited = part->state == PART_LOST &&
                            (p == NULL || (p->send_conn == NULL && p->was_refused));
    if (!has_exited && !launcher->restarts_hung_process) return false;
    struct buf command = buf_new(s->mem);
    buf_putf(&command, "%s", launcher->start_command);
    bool ok = put_lines_as_words(&command, arguments);
    if (launcher->exec_prefix != NULL)
        buf_put(out, command.at, command.len);
    else
        ok = ok && put_command_on_machine(s, id, buf_bytes(&command), out);
    buf_free(&command);
    return ok;
}

/* Appends one line for each server that has a start command. The commands are not joined, because
 * a server's own command line runs in the foreground. */
static bool put_start_commands(struct server *s, const struct gather *g,
                               const struct server_set *servers, struct buf *out)
{
    const size_t start = out->len;

    for (uint32_t i = 0; i < servers->n; i++) {
        const size_t before = out->len;
        if (before > start) buf_put_u8(out, '\n');
        if (!put_start_command(s, g, servers->ids[i], out)) out->len = before;
    }
    return out->len > start;
}

static bool put_show_disk_command(struct server *s, struct server_id id, struct buf *out)
{
    struct buf command = buf_new(s->mem);

    buf_putf(&command, "df -h");
    const bool ok = shell_put_operand(&command, status_server_profile(s, id).data_directory) &&
                    put_command_beside_server(s, id, buf_bytes(&command), out);
    buf_free(&command);
    return ok;
}

/* Returns a higher memory limit for a server in MB: twice the limit, but at most three
 * quarters of the machine's memory. Returns 0 if that would gain less than a tenth. */
static uint64_t raised_limit_mb(const struct status_profile *p)
{
    const uint64_t limit = p->memory_limit >> 20, max_mb = (p->memory_available >> 20) / 4 * 3;
    const uint64_t wanted = 2 * limit > RAISED_MB_MIN ? 2 * limit : RAISED_MB_MIN;
    const uint64_t raised = wanted < max_mb ? wanted : max_mb;

    return p->memory_limit != 0 && raised > limit + limit / 10 ? raised : 0;
}

/* Every replica stores the same data, so the followers need the memory too. */
static bool put_raise_memory_command(struct server *s, enum remedy_reader reader,
                                     const struct server_set *servers, struct buf *out)
{
    const size_t start = out->len;

    for (uint32_t i = 0; i < servers->n; i++) {
        const struct status_profile profile = status_server_profile(s, servers->ids[i]);
        const uint64_t mb = raised_limit_mb(&profile);
        /* Raising the other limits is useless unless the first server's can be raised. */
        if (mb == 0 && i == 0) return false;
        if (mb == 0) continue;
        if (out->len > start) buf_putf(out, " && ");
        if (!put_redis_cli(s, reader, servers->ids[i], out)) return false;
        buf_putf(out, " CONFIG SET maxmemory %llumb", (unsigned long long)mb);
    }
    return true;
}

/* Appends the sennit command that consists of `before`, the quoted `name` if any, and `after`. */
static bool put_command_with_name(struct server *s, enum remedy_reader reader, struct server_id id,
                                  const char *before, const char *name, const char *after,
                                  struct buf *out)
{
    struct buf words = buf_new(s->mem);

    buf_putf(&words, "sennit %s", before);
    bool ok = name == NULL || shell_put_operand(&words, bytes_of_str(name));
    buf_putf(&words, "%s", after);
    ok = ok && put_sennit_command(s, reader, id, buf_bytes(&words), out);
    buf_free(&words);
    return ok;
}

static bool put_remedy_command(struct server *s, enum remedy_reader reader, const struct gather *g,
                               const struct meta_keyspace *k, const struct remedy *r,
                               struct buf *out)
{
    const struct server_id first = r->servers.ids[0], self = s->identity.server;

    switch (r->kind) {
    case REMEDY_NONE: return false;
    case REMEDY_START: return put_start_commands(s, g, &r->servers, out);
    case REMEDY_RAISE_MEMORY: return put_raise_memory_command(s, reader, &r->servers, out);
    case REMEDY_SHOW_DISK: return put_show_disk_command(s, first, out);
    case REMEDY_REMOVE:
        return put_command_with_name(s, reader, self, "cluster remove",
                                     meta_server_name(&s->meta, first), "", out);
    case REMEDY_ADD_REPLICAS:
        return put_command_with_name(s, reader, self, "keyspace alter", k->name.at, " REPLICAS 3",
                                     out);
    case REMEDY_EXPLAIN_RECOVER: buf_putf(out, "sennit recover --help"); return true;
    /* Only the replicas of the server that gets the command accept the loss. */
    case REMEDY_ACCEPT_LOG_LOSS:
        return put_command_with_name(s, reader, first, "cluster failover", k->name.at, " --force",
                                     out);
    case REMEDY_INIT: return put_command_with_name(s, reader, self, "cluster init", NULL, "", out);
    }
    return false;
}

void remedy_append_advice(struct server *s, enum remedy_reader reader, const char *advice,
                          struct buf *out)
{
    const size_t start = out->len, len = health_find_advice_command(advice);

    buf_putf(out, "%.*s", (int)len, advice);
    if (advice[len] == 0 ||
        put_sennit_command(s, reader, s->identity.server, bytes_of_str(advice + len), out))
        return;
    out->len = start;
    buf_putf(out, "%s", advice);
}

void remedy_append_shell_command(struct server *s, enum remedy_reader reader,
                                 const struct gather *g, const struct meta_keyspace *k,
                                 const struct remedy *remedy, struct buf *out)
{
    const size_t start = out->len;

    if (!put_remedy_command(s, reader, g, k, remedy, out)) out->len = start;
}
