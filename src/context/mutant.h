/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the mutants. A mutant is a deliberate bug that breaks one rule. The simulator
 * enables one mutant at a time to prove that its checkers detect the bug. A real server
 * always runs with MUTANT_NONE. mutant.def describes each mutant. */
#pragma once

enum mutant {
    MUTANT_NONE = 0,
#define MUTANT(name_, ...) MUTANT_##name_,
#include "context/mutant.def"
#undef MUTANT
    MUTANT_END,
};
