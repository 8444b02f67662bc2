/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for MODE multi collections, with one client at each server. All clients
 * write to the same few keys. The clients do not check their replies, because the checker
 * in sites.h compares each replica with the logged writes. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct crdt_clients *crdt_clients_new(struct world *w);
/* Starts the clients. They stop when the faults have ended. */
void crdt_clients_begin(struct world *w);
