/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces the ACL rules max-clients and max-rate on this server. The admin socket and connections
 * that have not logged in have no such limits.
 *
 * max-clients: AUTH and HELLO fail at the limit. A login by certificate or as the passwordless user
 * `default` has no reply that could fail, and the client may be about to send AUTH. Such a
 * connection is therefore "over the limit" and not counted. It may log in as another user. Any
 * other command closes it with an error, as does auth-timeout, unless a place has become free. A
 * lowered limit closes no connection.
 *
 * max-rate: the connections of a user share a token bucket that holds the commands of one second.
 * Once the bucket is half empty, the connections take turns in the order in which they began to
 * wait, so that a long pipeline cannot starve the others. A client waits with DELAY_RATE before its
 * command starts, and the usual backpressure (client.c) limits its input meanwhile. */
#pragma once

#include "context/users.h"

struct client;
struct command;

struct client_user_limits {
    struct user_usage *usage; /* NULL if no user's limits apply to the connection. */
    bool is_counted;          /* The connection is part of usage->n_clients. */
    bool is_paid;             /* The token for the next command is already taken. */
    uint32_t turn_commands;   /* How many more tokens the client may take in its current turn. */
    struct dlist_link link;   /* In usage->waiting. */
    /* When the client began to wait for its turn, or logged in over the limit. */
    struct instant waiting_since;
};

/* Makes the connection one of those of `usage`, which may be NULL. Call this after each change of
 * client_ctx.user. */
void user_limits_attach(struct server *s, struct client *c, struct user_usage *usage);
/* Replies with an error and returns true if max-clients prevents a login as this user. */
bool user_limits_refuse_login(struct server *s, struct client *c, const struct user_entry *entry,
                              const char *command);
/* Returns whether the client's commands must pass user_limits_admit(). */
bool user_limits_apply(const struct client *c);
/* Returns whether the command, which is NULL if unknown, may start now. Otherwise delays the client
 * or marks the connection for closing. */
bool user_limits_admit(struct server *s, struct client *c, const struct command *command);
/* Resumes the waiting clients whose turn has come, and schedules a wake-up for the others. */
void user_limits_on_iteration(struct server *s);
/* Closes the connections that are still over the limit after auth-timeout. */
void user_limits_run_periodic_check(struct server *s);
