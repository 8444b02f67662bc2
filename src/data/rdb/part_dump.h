/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the operations that split a stored collection into parts for a backup. Each part is a
 * complete DUMP payload (dump.h). store/readers/export_dump.c calls the operations. */
#pragma once

#include "data/rdb/stream_dump.h"

struct part_dump {
    const struct collection *c;
    enum item_type type;
    union { /* The state that a type keeps between two parts. */
        struct stream_dump stream;
        struct {
            stream_dump_load_fn *load_value;
            void *ctx;
        } json;
    } as;
};

struct dump_part {
    uint64_t n_done; /* The number of elements in this part and all earlier parts. */
    /* The number and total size of the elements that the caller must append with
     * dump_put_element(). Both are 0 if the type has written the elements itself. */
    uint64_t n_elements, element_bytes;
    enum rdb_kind footer_kind; /* The argument of dump_put_footer(). */
};

/* Chooses and measures the elements of the part that follows `n_done` elements. This extra pass is
 * needed because a backup stores the length before the data. Leaves `footer_kind` unset. */
struct dump_part dump_measure_part(const struct part_dump *d, uint64_t n_done);

/* Keeps the pages on the path of `iter`, and the record that contains `value`, in memory. */
typedef void dump_pin_fn(void *ctx, const struct tree_iter *iter, const void *value);

/* `open`, `close` and `pin` are NULL for a type that keeps no state between two parts. */
struct backup_type {
    void (*open)(struct part_dump *d, stream_dump_load_fn *load_value, void *ctx);
    void (*close)(struct part_dump *d);
    /* Calls `pin` for each iterator in the state. A type may have at most four. */
    void (*pin)(const struct part_dump *d, dump_pin_fn *pin, void *ctx);
    /* Writes the start of the part that follows `n_done` elements to the empty buffer `out`. */
    struct dump_part (*next_part)(struct part_dump *d, uint64_t n_done, struct buf *out);
};
