/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out how far this server must catch up to have the current cluster metadata. */
#pragma once

#include "route/request/request.h"

/* Returns a new request for the meta leader's log position. A server that has applied
 * that position has every change that was acknowledged before the request. The position is 0
 * if the request has failed at the leader, which then replies with an error text. */
struct request *meta_position_request(struct server *s);
