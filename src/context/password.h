/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the credentials of clients, for AUTH, HELLO and HTTP. */
#pragma once

#include "acl/user.h"
#include "context/users.h"

/* Returns the user with this `name` if `password` is correct, or else NULL. Sets `hash` to the hash
 * of the password. A nopass user accepts any password, but only if `is_trusted` is set. The check
 * does the same hashing and comparison for an unknown user as for a wrong password. */
const struct user_entry *password_check(const struct server *s, struct bytes name,
                                        struct bytes password, bool is_trusted,
                                        uint8_t hash[ACL_HASH_BYTES]);
/* Returns whether `address` ("host:port") is a loopback address. */
bool address_is_loopback(const char *address);
/* Returns why password_check() has refused the user, for the server's log. The text never
 * contains the name, which may be a password that was typed into the wrong field. */
const char *password_failure_text(const struct server *s, struct bytes name);
/* Returns the user name of a failed login, or REDACTED if there is no such user. An unknown name
 * may be a password, which the client has sent in the wrong place. */
struct bytes password_loggable_name(const struct server *s, struct bytes name);
