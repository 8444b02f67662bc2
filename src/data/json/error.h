/* SPDX-License-Identifier: Apache-2.0 */
/* The reason why a JSON text or a path was refused. */
#pragma once

struct json_error {
    bool is_out_of_memory; /* The input may be valid, but exceeds the limit of the allocator. */
    /* One line of printable ASCII without an error code, for example "expected value at line 1
     * column 1". */
    char text[160];
};
