/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the cluster once, and restores a snapshot of its memory for each input. */
#include "fuzz_cluster.h"

#include "heap_snapshot.h"

enum {
    WAL_SEGMENT_BYTES = 64 << 10,
    ROUNDS_MAX = 500, /* For each input, which could keep the servers busy forever. */
};

int LLVMFuzzerInitialize(int *argc, char ***argv);

/* libFuzzer calls this function before the first input, and without a time limit. */
int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    (void)argc, (void)argv;
    memory_cluster_start(heap_snapshot_mem(), WAL_SEGMENT_BYTES);
    heap_snapshot_save();
    memory_cluster_save();
    memory_cluster_end();
    return 0;
}

void fuzz_cluster_begin(void)
{
    heap_snapshot_restore();
    memory_cluster_restore(ROUNDS_MAX);
}
