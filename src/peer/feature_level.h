/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the feature level that this server announces to the other servers.
 *
 * The cluster's level rises to the lowest level that its members announce. A server announces the
 * highest level that it supports, unless the setting max-feature-level is lower. That setting has
 * no effect below the cluster's level, so a forgotten setting never keeps a member from starting.
 *
 * HELLO carries the level. A later change is announced on the open connections (ping.c), because
 * closing them would interrupt requests and start elections. */
#pragma once

#include "context/context.h"

/* Returns the highest level to which this server lets the cluster rise. */
uint32_t peer_allowed_feature_level(const struct server *s);
/* Returns whether the cluster has a level above `level`, or all members allow such a level. */
bool peers_have_passed_feature_level(const struct server *s, uint32_t level);
/* Announces a change of max-feature-level on all connections. */
void peers_announce_feature_level(struct server *s);
