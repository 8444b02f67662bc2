/* SPDX-License-Identifier: Apache-2.0 */
/* The list of configuration errors and warnings. See config_problems.h. */
#include "host/config/config_problems.h"

#include <stdarg.h>
#include <stdio.h>

PRINTF_LIKE(3, 0)
static void add_config_problem(struct config_problems *p, bool is_error, const char *format,
                               va_list args)
{
    if (p->n_listed == CONFIG_PROBLEMS_MAX) return;
    struct config_problem *problem = &p->listed[p->n_listed++];

    problem->is_error = is_error;
    vsnprintf(problem->text, sizeof problem->text, format, args);
    for (char *c = problem->text; *c != 0; c++)
        if ((uint8_t)*c < ' ' || *c == 0x7f) *c = '?';
}

void config_add_error(struct config_problems *p, const char *format, ...)
{
    va_list args;

    p->n_errors++;
    va_start(args, format);
    add_config_problem(p, true, format, args);
    va_end(args);
}

void config_add_warning(struct config_problems *p, const char *format, ...)
{
    va_list args;

    if (++p->n_warnings > CONFIG_WARNINGS_MAX) return;
    va_start(args, format);
    add_config_problem(p, false, format, args);
    va_end(args);
}
