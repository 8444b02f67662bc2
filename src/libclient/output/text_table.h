/* SPDX-License-Identifier: Apache-2.0 */
/* Prints text tables. Each column is as wide as its widest cell, and a column whose cells are all
 * empty is omitted.
 *
 * If the terminal is too narrow, the optional columns are omitted first. Then the table is split
 * into sections: the columns that do not fit form a second table below, which repeats the columns
 * that identify a row. If those identifying columns leave too little space, each cell gets its own
 * line. No cell is truncated. Output to a pipe or file is never split. */
#pragma once

#include <stdio.h>

#include "base/bytes.h"

enum { TEXT_TABLE_COLUMNS_MAX = 20 };

/* The colour of a cell or text. */
enum text_style {
    STYLE_PLAIN = 0,
    STYLE_HEADER,
    STYLE_WARNING, /* Yellow. */
    STYLE_ERROR,   /* Red: the operator must act. */
};

/* Flags that describe a column. */
enum text_column_flags {
    COLUMN_TEXT = 0,
    COLUMN_NUMBER = 1, /* The column is right-aligned. */
    /* The column is omitted if the table is too wide, unless text_table.show_all is set. */
    COLUMN_OPTIONAL = 2,
};

struct text_column {
    const char *header;
    unsigned flags;
};

struct text_cell {
    char *text; /* Escaped, and without a terminating zero. */
    size_t len;
    enum text_style style;
};

struct text_table {
    const struct text_column *columns;
    uint32_t n_columns, n_cells, cells_cap;
    /* Number of leading columns that identify a row, and that are repeated when a wide
     * table is split into sections. The default is 1. */
    uint32_t n_id_columns;
    /* Width that the table must fit into, first by omitting optional columns, and then by splitting
     * the table into sections. 0 means no limit. */
    uint32_t width_max;
    /* A second width limit, which applies even if the output is a pipe. Optional columns are
     * omitted to fit this width, but the table is never split into sections for this limit. 0 means
     * no limit. */
    uint32_t optional_width_max;
    /* Print the optional columns even if the table is too wide. */
    bool show_all;
    struct text_cell *cells;
};

/* Returns an empty table with n columns. The `columns` array must outlive the table. */
struct text_table text_table_new(const struct text_column *columns, uint32_t n);
/* Appends a cell with a copy of `text`. Cells are added left to right, row by row. */
void text_table_add(struct text_table *table, struct bytes text, enum text_style style);
/* Appends a cell with printf-style text of at most 255 bytes. */
PRINTF_LIKE(3, 4)
void text_table_addf(struct text_table *table, enum text_style style, const char *format, ...);
/* Prints the table. Returns false if an optional column was omitted for lack of space. */
bool text_table_print(const struct text_table *table, FILE *out, bool coloured);
/* Frees the table's cells. */
void text_table_free(struct text_table *table);

/* Returns the width of the terminal on stdout, or 0 if stdout is not a terminal. */
uint32_t terminal_width(void);
/* Prints `text` with control characters and invalid UTF-8 as \xNN, because the text may
 * come from a client or a server. Tables and print_wrapped() escape in the same way. */
void print_escaped(FILE *out, struct bytes text);
/* Prints `text`, wrapped between words at `width` columns (0 disables wrapping).
 * Continuation lines are indented by `indent` spaces. */
void print_wrapped(FILE *out, uint32_t width, uint32_t indent, const char *text);

/* Sets the colour of subsequent output, if `coloured` is true. STYLE_PLAIN resets the
 * colour. */
void set_text_style(FILE *out, bool coloured, enum text_style style);
