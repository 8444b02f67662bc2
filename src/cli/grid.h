/* SPDX-License-Identifier: Apache-2.0 */
/* grid - rows of text in columns as wide as their widest cell.  A column in which no cell says
 * anything is left out.
 *
 * On a terminal that is too narrow the table is folded: columns without room come below,
 * behind those that name a row once more, and where names take most of the room each cell
 * gets a line.  So nothing is cut, and no line wraps.  Elsewhere a table is as wide as it
 * is. */
#pragma once

#include <stdio.h>

#include "base/bytes.h"

enum { GRID_COLUMNS_MAX = 20 };

enum grid_tone {
    TONE_PLAIN = 0,
    TONE_HEAD,
    TONE_WARN, /* look at it */
    TONE_BAD,  /* do something */
};

enum grid_kind { /* of a column */
                 GRID_TEXT = 0,
                 GRID_NUMBER = 1, /* to the right */
                 GRID_EXTRA = 2,  /* left out, rather than folded, unless `all` */
};

struct grid_column {
    const char *head;
    unsigned kind;
};

struct grid_cell {
    size_t at, len; /* in `text` */
    enum grid_tone tone;
};

struct grid {
    const struct grid_column *columns;
    uint32_t n_columns, n_cells, cells_cap;
    uint32_t n_names; /* columns, the first, that name a row: 1 */
    uint32_t width;   /* of the terminal; 0: there is none */
    /* Extra columns are omitted to fit this width too, even in a pipe. 0 means no limit. */
    uint32_t extras_width;
    bool all;
    struct grid_cell *cells;
    char *text;
    size_t text_len, text_cap;
};

struct grid grid_new(const struct grid_column *columns, uint32_t n);   /* borrowed */
void grid_put(struct grid *g, struct bytes text, enum grid_tone tone); /* row by row */
PRINTF_LIKE(3, 4)
void grid_putf(struct grid *g, enum grid_tone tone, const char *format, ...);
/* False: extra columns had no room. */
bool grid_print(const struct grid *g, FILE *out, bool coloured);
void grid_free(struct grid *g);

uint32_t screen_width(void); /* columns of stdout's terminal; 0: it is none */
/* A text of any length, with a line break between words where the terminal ends; all but the first
 * line are indented by so many columns. */
void print_wrapped(FILE *out, uint32_t width, uint32_t indent, const char *text);

/* The text that follows is of this tone, until TONE_PLAIN. */
void tone_set(FILE *out, bool coloured, enum grid_tone tone);
