/* SPDX-License-Identifier: Apache-2.0 */
/* The switch for the mutants of the tools (sim/mutant.def). Only the simulator sets the switch,
 * and code reads it only through IS_MUTANT(). */
#pragma once

#include "base/mutation.h"

/* The definition is weak, so that a test can link any subset of the tools' files. */
__attribute__((weak)) const char *tool_mutant;
