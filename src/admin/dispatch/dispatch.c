/* SPDX-License-Identifier: Apache-2.0 */
/* Dispatches the administrative commands, and implements ROLE. */
#include "admin/admin.h"
#include "admin/hotkeys.h"
#include "admin/status/registration_status.h"
#include "controller/bootstrap.h"
#include "route/request/authorize.h"

static void reply_role_replica(const struct server *s, const struct presented_role *role,
                               uint64_t position, struct reply *r)
{
    struct host_port at;

    address_as_master(s, role->master, role->port, &at);
    reply_array(r, 5);
    reply_bulk_str(r, "slave");
    reply_bulk_str(r, at.host);
    reply_int(r, at.port);
    reply_bulk_str(r, admin_is_server_up(s, role->master) ? "connected" : "connect");
    reply_int(r, (int64_t)position);
}

static void reply_role(const struct server *s, const struct client_ctx *c, struct reply *r)
{
    const struct presented_role role = presentation_role_for_client(s, c);
    struct admin_replica *all;
    uint64_t position;

    if (role.port == PORT_SENTINEL) {
        admin_sentinel_role(s, r);
        return;
    }
    const uint32_t n = admin_list_replicas(s, role.port, &all, &position);
    if (role.is_replica) {
        reply_role_replica(s, &role, position, r);
        admin_replicas_free(s, all);
        return;
    }
    reply_array(r, 3);
    reply_bulk_str(r, "master");
    reply_int(r, (int64_t)position);
    /* Under --present cluster every server appears as a master, so ROLE lists no
     * replicas. */
    const uint32_t n_listed = role.divides_slots ? 0 : n;
    reply_array(r, n_listed);
    for (uint32_t i = 0; i < n_listed; i++) {
        reply_array(r, 3);
        reply_bulk_str(r, all[i].address.host);
        reply_bulk_int(r, all[i].address.port);
        reply_bulk_int(r, (int64_t)(position - all[i].lag_entries));
    }
    admin_replicas_free(s, all);
}

static void server_list_command(struct server *s, struct client_ctx *c, struct reply *r)
{
    c->expects_server_names = true;
    admin_server_list_command(s, r);
}

void admin_execute_command(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args, struct reply *r)
{
    const char *refusal = presentation_check_command(s, c, command);

    if (refusal != NULL) {
        reply_error(r, refusal);
        return;
    }
    s->admin->current_client = c;
    switch ((int)command->id) {
#define COMMAND(...)
#define ADMIN_COMMAND(id, name, arity, keys, handler, ...)                                         \
    case COMMAND_##id: handler; return;
#include "data/commands/command.def"
#undef COMMAND
    }
    reply_errorf(r, "ERR '%s' is not supported by this server", command->name);
}
