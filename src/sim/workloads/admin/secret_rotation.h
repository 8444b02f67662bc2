/* SPDX-License-Identifier: Apache-2.0 */
/* The cluster secrets of the machines, and a workload (workload.h) that rotates them while
 * clients write. Secrets are numbered; every cluster starts with secret 0.
 *
 * The operator follows docs/operations/security.md, one machine at a time: add the
 * new secret as the second, exchange the two, and remove the old one. In a plan with
 * faults, the operator sometimes forgets a machine until after the rotation.
 *
 *   SR1  A server has no connection with a process that has never had one of the secrets
 *        that the server accepts now. This is checked in every plan with PLAN_SECRET.
 *   SR2  Without faults, a rotation causes no client error, election or refusal. */
#pragma once

#include "sim/world/world.h"

/* Sets the secrets with which the machine's new process starts. */
void secret_rotation_configure(struct machine *m, struct server_config *config);
/* Checks that the machine's server has no connection with a process that has never had one of the
 * accepted secrets (rule SR1). */
void secret_rotation_check(struct machine *m);
