/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FAULT_RESHARD, which waits until a resharding reaches a step (enum
 * reshard_step). The fault then picks a victim, such as the leader of a source, and turns
 * into an ordinary fault or into a command of the operator (enum reshard_action). */
#pragma once

#include "sim/world/world.h"

/* Returns the state of the waiting faults, or NULL if the plan does not reshard. */
struct reshard_faults *reshard_faults_new(struct world *w);
/* Arms a FAULT_RESHARD, which then triggers when a resharding reaches the fault's step. */
void reshard_fault_arm(struct world *w, uint64_t fault_index);
/* Records that the resharding has reached `step`, and triggers one fault that waits for that
 * step. */
void reshard_faults_on_step(struct world *w, enum reshard_step step);
/* Calls reshard_faults_on_step() if the machine's replicas show that the resharding has reached its
 * next step. `newest` is the newest resharding record that any server has applied. */
void reshard_faults_detect_step(const struct machine *m, const struct meta_reshard *newest);
