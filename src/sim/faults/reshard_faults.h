/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FAULT_RESHARD, which waits until a resharding reaches a step (enum
 * reshard_step). The fault then picks a victim, such as the leader of a source, and turns
 * into an ordinary fault or into a command of the operator (enum reshard_action). */
#pragma once

#include "sim/world/world.h"

/* Returns the state of the waiting faults, or NULL if the plan does not reshard. */
struct reshard_faults *reshard_faults_new(struct world *w);
/* Makes the fault with this index in the schedule wait for its step. */
void reshard_fault_arm(struct world *w, uint64_t fault_index);
/* Reports a step that the metadata shows, and triggers a fault that waits for the step. */
void reshard_faults_on_step(struct world *w, enum reshard_step step);
/* Reports the steps that the machine's replicas show. `newest` is the newest record that
 * any server has applied. */
void reshard_faults_detect_step(const struct machine *m, const struct meta_reshard *newest);
