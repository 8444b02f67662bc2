/* SPDX-License-Identifier: Apache-2.0 */
/* mutant - the safety rules that the simulator has a server break on purpose, one at a time.
 * The product is none of them. */
#pragma once

enum mutant {
    MUTANT_NONE = 0,
#define MUTANT(name_, ...) MUTANT_##name_,
#include "context/mutant.def"
#undef MUTANT
    MUTANT_END,
};
