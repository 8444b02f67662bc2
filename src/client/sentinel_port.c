/* SPDX-License-Identifier: Apache-2.0 */
/* Restricts the connections of the Sentinel port to the commands of a Redis Sentinel, so that the
 * port serves no application data. */
#include "client/client.h"

bool sentinel_port_executes(const struct command *command)
{
    static const enum command_id allowed[] = {COMMAND_PING,
                                              COMMAND_AUTH,
                                              COMMAND_HELLO,
                                              COMMAND_QUIT,
                                              COMMAND_RESET,
                                              COMMAND_ROLE,
                                              COMMAND_INFO,
                                              COMMAND_SUBSCRIBE,
                                              COMMAND_UNSUBSCRIBE,
                                              COMMAND_PSUBSCRIBE,
                                              COMMAND_PUNSUBSCRIBE,
                                              COMMAND_COMMAND,
                                              COMMAND_CLIENT_ID,
                                              COMMAND_CLIENT_GETNAME,
                                              COMMAND_CLIENT_SETNAME,
                                              COMMAND_CLIENT_SETINFO,
                                              COMMAND_CLIENT_INFO,
                                              COMMAND_CLIENT_REPLY,
                                              COMMAND_CLIENT_NO_EVICT,
                                              COMMAND_CLIENT_NO_TOUCH,
                                              COMMAND_ACL_WHOAMI};

    if (command == NULL || command_is_subcommand_of(command, "sentinel") ||
        command_is_subcommand_of(command, "command"))
        return true;
    for (size_t i = 0; i < sizeof allowed / sizeof *allowed; i++)
        if (command->id == allowed[i]) return true;
    return false;
}

void sentinel_port_reply(struct server *s, struct client *c, const struct command *command)
{
    if (!c->client_ctx.authenticated)
        client_reply_error_code(s, &c->client_ctx, ERROR_NOAUTH);
    else if (command->id == COMMAND_CLIENT_TRACKING)
        /* Some libraries enable tracking on every connection, and fail if that is refused. Tracking
         * stays off, because invalidations would reveal the names of keys. */
        client_reply_simple(s, &c->client_ctx, "OK");
    else
        client_reply_errorf(s, &c->client_ctx,
                            "ERR unknown command '%s' on a Sentinel port; connect to the address "
                            "from SENTINEL GET-MASTER-ADDR-BY-NAME",
                            command->name);
}
