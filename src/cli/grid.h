/* SPDX-License-Identifier: Apache-2.0 */
/* Prints text tables. Each column is as wide as its widest cell, and a column whose cells
 * are all empty is omitted.
 *
 * If the terminal is too narrow, the optional (GRID_EXTRA) columns are omitted first.
 * Then the table is folded: the columns that do not fit form a second table below, which
 * repeats the columns that identify a row. If those identifying columns leave too little
 * space, each cell gets its own line. No cell is truncated. Output to a pipe or file is
 * never folded. */
#pragma once

#include <stdio.h>

#include "base/bytes.h"

enum { GRID_COLUMNS_MAX = 20 };

/* The colour of a cell or text. */
enum grid_tone {
    TONE_PLAIN = 0,
    TONE_HEAD,
    TONE_WARN, /* Yellow: a warning. */
    TONE_BAD,  /* Red: the operator must act. */
};

/* Flags that describe a column. */
enum grid_kind {
    GRID_TEXT = 0,
    GRID_NUMBER = 1, /* The column is right-aligned. */
    /* The column is optional: it is omitted if the table is too wide, unless grid.all is
     * set. */
    GRID_EXTRA = 2,
};

struct grid_column {
    const char *head;
    unsigned kind;
};

struct grid_cell {
    size_t at, len; /* Offset and length of the cell's text within grid.text. */
    enum grid_tone tone;
};

struct grid {
    const struct grid_column *columns;
    uint32_t n_columns, n_cells, cells_cap;
    /* Number of leading columns that identify a row, and that are repeated when a wide
     * table is split into sections. The default is 1. */
    uint32_t n_names;
    /* Width that the table must fit into, first by omitting optional (GRID_EXTRA)
     * columns, and then by moving columns to a second table below (folding). 0 means no
     * limit. */
    uint32_t width;
    /* A second width limit, which applies even if the output is a pipe. Optional
     * (GRID_EXTRA) columns are omitted to fit this width, but the table is never split
     * into sections for this limit. 0 means no limit. */
    uint32_t extras_width;
    /* True if the optional (GRID_EXTRA) columns are printed even when the table is too
     * wide. */
    bool all;
    struct grid_cell *cells;
    char *text;
    size_t text_len, text_cap;
};

/* Returns an empty table with n columns. The `columns` array must outlive the table. */
struct grid grid_new(const struct grid_column *columns, uint32_t n);
/* Appends a cell with a copy of `text`. Cells are added left to right, row by row. */
void grid_put(struct grid *g, struct bytes text, enum grid_tone tone);
/* Appends a cell with printf-style text of at most 255 bytes. */
PRINTF_LIKE(3, 4)
void grid_putf(struct grid *g, enum grid_tone tone, const char *format, ...);
/* Prints the table. Returns false if any GRID_EXTRA column was omitted for lack of
 * space. */
bool grid_print(const struct grid *g, FILE *out, bool coloured);
/* Frees the table's cells. */
void grid_free(struct grid *g);

/* Returns the width of the terminal on stdout, or 0 if stdout is not a terminal. */
uint32_t screen_width(void);
/* Prints `text` with control characters and invalid UTF-8 as \xNN, because the text may
 * come from a client or a server. Tables and print_wrapped() escape in the same way. */
void print_escaped(FILE *out, struct bytes text);
/* Prints `text`, wrapped between words at `width` columns (0 disables wrapping).
 * Continuation lines are indented by `indent` spaces. */
void print_wrapped(FILE *out, uint32_t width, uint32_t indent, const char *text);

/* Sets the colour of subsequent output, if `coloured` is true. TONE_PLAIN resets the
 * colour. */
void tone_set(FILE *out, bool coloured, enum grid_tone tone);
