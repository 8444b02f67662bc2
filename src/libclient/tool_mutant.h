/* SPDX-License-Identifier: Apache-2.0 */
/* The switch for the mutants of the tools (context/mutant.def). Only the simulator sets the switch,
 * and code reads it only through MUTATED(). */
#pragma once

#include "base/mutation.h"
#include "context/mutant.h"

/* The definition is weak, so that a test can link any subset of the tools' files. */
__attribute__((weak)) enum mutant tool_mutant;
