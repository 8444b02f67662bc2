/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the non-local exit of unwind.h. */
#include "base/unwind.h"

#include <setjmp.h>
#include <stddef.h>

#include "base/check.h"

struct unwind_point {
    struct unwind_point *outer;
    jmp_buf jump;
};

bool unwind_try(struct unwind *u, void (*run)(const void *arg), const void *arg)
{
    struct unwind_point point;

    point.outer = u->innermost;
    u->innermost = &point;
    if (setjmp(point.jump) != 0) {
        u->innermost = point.outer;
        return false;
    }
    run(arg);
    u->innermost = point.outer;
    return true;
}

void unwind_throw(struct unwind *u)
{
    check(u->innermost != NULL);
    longjmp(u->innermost->jump, 1);
}
