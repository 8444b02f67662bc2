/* SPDX-License-Identifier: Apache-2.0 */
/* Marks the exemptions of the checkers. tests/exemptions.def defines the term and lists them. */
#pragma once

/* Returns `condition`, under which the exemption `name` applies. tools/exemptions.py checks the
 * name instead of the compiler, so that a new row rebuilds nothing. */
#define EXEMPT(name, condition) ((bool)(condition))
