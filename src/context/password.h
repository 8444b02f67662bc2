/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the credentials of clients, for AUTH, HELLO and HTTP. */
#pragma once

#include "context/context.h"

/* Returns whether `user` may log in with `password`. If the server has no password, any
 * password is accepted. The duration of the call reveals nothing about the password. */
bool password_matches(const struct server *s, struct bytes user, struct bytes password);
