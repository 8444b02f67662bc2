/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the command that helps with a health problem. See remedy.h.
 *
 * Each put_*() function returns false if it cannot write a command that would run.
 * remedy_command() then removes the partial output. */
#include "admin/remedy.h"

#include <string.h>

#include "admin/admin.h"
#include "admin/status_state.h"
#include "context/shell_command.h"
#include "context/users.h"
#include "meta/record.h"

enum { PATH_TEXT_MAX = 4096, RAISED_MB_MIN = 64 };

/* Appends the options with which the sennit CLI connects to this server. */
static bool put_connection(struct server *s, struct buf *out)
{
    char path[PATH_TEXT_MAX];

    buf_putf(out, " --server");
    if (!shell_put_operand(out, s->config.advertise_client)) return false;
    shell_put_tls_options(s, out);
    if (s->config.password.len == 0) return true;
    buf_putf(out, " --password-file");
    return status_host_text(s, "password-file", path, sizeof path) &&
           shell_put_operand(out, bytes_of_str(path));
}

/* Appends `command`, so that the command runs on the machine of server `id`. A server with
 * a loopback address can only be on the operator's machine. */
static bool put_on_machine(struct server *s, struct server_id id, struct bytes command,
                           struct buf *out)
{
    struct address at;

    admin_address_of(s, id, &at);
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
    const char *name;    /* The first line of status_profile.launch. */
    const char *start;   /* The command, which the remaining lines follow as arguments. */
    bool stops_hung;     /* The command also helps if the process still exists. */
    const char *execute; /* Runs a command in the container, or NULL without one. */
    const char *execute_end;
} launchers[] = {
    {"command", "env", false, NULL, NULL},
    {"systemd", "sudo systemctl restart", true, NULL, NULL},
    {"systemd-user", "systemctl --user restart", true, NULL, NULL},
    {"docker", "docker restart", true, "docker exec", ""},
    /* Kubernetes restarts the pod by itself, so the useful step is to see why not. */
    {"kubernetes", "kubectl describe pod", true, "kubectl exec", " --"},
};

static struct bytes take_line(struct bytes *text)
{
    const uint8_t *end = text->len > 0 ? memchr(text->at, '\n', text->len) : NULL;
    const struct bytes line = {text->at, end != NULL ? (size_t)(end - text->at) : text->len};

    if (end != NULL)
        *text = (struct bytes){end + 1, text->len - line.len - 1};
    else
        text->len = 0;
    return line;
}

/* Returns the launcher that `*launch` names, or NULL. Leaves its arguments in `*launch`. */
static const struct launcher *take_launcher(struct bytes *launch)
{
    const struct bytes name = take_line(launch);

    for (size_t i = 0; i < sizeof launchers / sizeof *launchers; i++)
        if (bytes_equal(name, bytes_of_str(launchers[i].name))) return &launchers[i];
    return NULL;
}

static bool put_lines_as_words(struct buf *out, struct bytes lines)
{
    bool ok = lines.len > 0;

    while (ok && lines.len > 0) {
        buf_put_u8(out, ' ');
        ok = shell_put_word(out, take_line(&lines));
    }
    return ok;
}

/* ---- the commands ---- */

static bool put_start(struct server *s, const struct gather *g, struct server_id id,
                      struct buf *out)
{
    struct bytes arguments = status_profile_of(s, id).launch;
    const struct launcher *launcher = take_launcher(&arguments);
    const struct gather_part *part = gather_find_part(g, id);

    /* A busy server is executing a long command, and recovers by itself. */
    if (launcher == NULL || part == NULL || part->state == PART_BUSY) return false;
    if (part->state != PART_LOST && !launcher->stops_hung) return false;
    struct buf command = buf_new(s->mem);
    buf_putf(&command, "%s", launcher->start);
    bool ok = put_lines_as_words(&command, arguments);
    if (launcher->execute != NULL)
        buf_put(out, command.at, command.len);
    else
        ok = ok && put_on_machine(s, id, buf_bytes(&command), out);
    buf_free(&command);
    return ok;
}

static bool put_start_any(struct server *s, const struct gather *g,
                          const struct server_set *servers, struct buf *out)
{
    const size_t start = out->len;

    for (uint32_t i = 0; i < servers->n; i++) {
        if (put_start(s, g, servers->all[i], out)) return true;
        out->len = start;
    }
    return false;
}

static bool put_show_disk(struct server *s, struct server_id id, struct buf *out)
{
    const struct status_profile profile = status_profile_of(s, id);
    struct bytes arguments = profile.launch;
    const struct launcher *launcher = take_launcher(&arguments);
    struct buf command = buf_new(s->mem);

    buf_putf(&command, "df -h");
    bool ok = shell_put_operand(&command, profile.data_directory);
    if (launcher != NULL && launcher->execute != NULL) {
        buf_putf(out, "%s", launcher->execute);
        ok = ok && put_lines_as_words(out, arguments);
        buf_putf(out, "%s %.*s", launcher->execute_end, (int)command.len, (const char *)command.at);
    } else {
        ok = ok && put_on_machine(s, id, buf_bytes(&command), out);
    }
    buf_free(&command);
    return ok;
}

/* Returns a higher memory limit for a server in MB: twice the limit, but at most three
 * quarters of the machine's memory. Returns 0 if that would gain less than a tenth. */
static uint64_t raised_limit_mb(const struct status_profile *p)
{
    const uint64_t limit = p->memory_limit >> 20, most = (p->memory_available >> 20) / 4 * 3;
    const uint64_t wanted = 2 * limit > RAISED_MB_MIN ? 2 * limit : RAISED_MB_MIN;
    const uint64_t raised = wanted < most ? wanted : most;

    return p->memory_limit != 0 && raised > limit + limit / 10 ? raised : 0;
}

/* Every replica stores the same data, so the followers need the memory too. */
static bool put_raise_memory(struct server *s, const struct server_set *servers, struct buf *out)
{
    const size_t start = out->len;

    for (uint32_t i = 0; i < servers->n; i++) {
        const struct status_profile profile = status_profile_of(s, servers->all[i]);
        const uint64_t mb = raised_limit_mb(&profile);
        struct address at;
        /* Raising the other limits is useless unless the first server's can be raised. */
        if (mb == 0 && i == 0) return false;
        if (mb == 0) continue;
        admin_address_of(s, servers->all[i], &at);
        buf_putf(out, "%sredis-cli -h", out->len > start ? " && " : "");
        if (!shell_put_operand(out, bytes_of_str(at.host))) return false;
        buf_putf(out, " -p %lld", (long long)at.port);
        shell_put_tls_options(s, out);
        buf_putf(out, "%s CONFIG SET maxmemory %llumb", users_require_login(s) ? " --askpass" : "",
                 (unsigned long long)mb);
    }
    return true;
}

static bool put_remedy(struct server *s, const struct gather *g, const struct meta_keyspace *k,
                       const struct remedy *r, struct buf *out)
{
    const struct server_id first = r->servers.all[0];

    switch (r->kind) {
    case REMEDY_NONE: return false;
    case REMEDY_START: return put_start_any(s, g, &r->servers, out);
    case REMEDY_RAISE_MEMORY: return put_raise_memory(s, &r->servers, out);
    case REMEDY_SHOW_DISK: return put_show_disk(s, first, out);
    case REMEDY_REMOVE:
        buf_putf(out, "sennit cluster remove");
        return shell_put_operand(out, bytes_of_str(meta_server_name(&s->meta, first))) &&
               put_connection(s, out);
    case REMEDY_ADD_REPLICAS:
        buf_putf(out, "sennit keyspace alter");
        if (!shell_put_operand(out, meta_text_bytes(&k->name))) return false;
        buf_putf(out, " REPLICAS 3");
        return put_connection(s, out);
    case REMEDY_EXPLAIN_RECOVER: buf_putf(out, "sennit recover --help"); return true;
    case REMEDY_INIT: buf_putf(out, "sennit cluster init"); return put_connection(s, out);
    }
    return false;
}

void remedy_command(struct server *s, const struct gather *g, const struct meta_keyspace *k,
                    const struct remedy *remedy, struct buf *out)
{
    const size_t start = out->len;

    if (!put_remedy(s, g, k, remedy, out)) out->len = start;
}
