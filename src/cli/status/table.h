/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the tables of `sennit status`. Each cell names its column, so the first row defines the
 * columns, and every row must add the same cells. A negative number is an empty cell, and a column
 * of empty cells is omitted. */
#pragma once

#include "libclient/output/text_table.h"
#include "libclient/output/units.h"
#include "libclient/resp_client.h"

/* Runs the next statement with `row` set to each element of the array `rows`, which may be NULL. */
#define FOR_EACH_ROW(row, rows)                                                                    \
    for (const struct resp_value *row##_all = (rows),                                              \
                                 *row = row##_all == NULL ? NULL : row##_all + 1;                  \
         row != NULL && row != row##_all + row##_all->span; row += row->span)

/* Returns whether a text field of a reply's row has the value `text`. */
static inline bool row_is(const struct resp_value *row, const char *field, const char *text)
{
    return bytes_equal(row_get_text(row, field), bytes_of_str(text));
}

/* The `flags` of a cell combine these with enum text_column_flags. */
enum { CELL_WARNING = 4, CELL_ERROR = 8 };
#define WARN_IF(condition) ((condition) ? (unsigned)CELL_WARNING : 0u)
#define ERROR_IF(condition) ((condition) ? (unsigned)CELL_ERROR : 0u)

struct screen {
    FILE *out;
    bool coloured;
    bool all;     /* Shows all rows and columns. */
    bool compact; /* Omits optional columns to fit 100 characters, even in a pipe. */
};

struct cell_table {
    struct text_table text;
    struct text_column columns[TEXT_TABLE_COLUMNS_MAX];
};

/* Returns an empty table whose first `n_id_columns` columns identify a row. */
struct cell_table cell_table_new(uint32_t n_id_columns);
void cell_text(struct cell_table *t, const char *header, unsigned flags, struct bytes text);
PRINTF_LIKE(4, 5)
void cell_printf(struct cell_table *t, const char *header, unsigned flags, const char *format, ...);
/* Each of these functions adds a right-aligned number. `format` is from output/units.h. */
void cell_number(struct cell_table *t, const char *header, unsigned flags, int64_t v);
void cell_with_unit(struct cell_table *t, const char *header, unsigned flags, int64_t v,
                    const char *format(uint64_t, char[UNIT_TEXT_MAX]));
/* Formats a number of events in a minute, for cell_with_unit(). */
const char *format_per_minute(uint64_t n, char text[UNIT_TEXT_MAX]);
/* Prints `before` and the table unless it has no rows, and frees the table. */
void cell_table_finish(struct cell_table *t, const char *before, struct screen *screen);

/* Returns a number whose cell is empty instead of 0. */
static inline int64_t unless_zero(int64_t v)
{
    return v == 0 ? -1 : v;
}
