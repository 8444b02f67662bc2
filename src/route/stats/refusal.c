/* SPDX-License-Identifier: Apache-2.0 */
/* refusal - why a shard takes no writes, in words, and what to do about it. */
#include "route/route.h"
#include "route/stats/report.h"

static const struct {
    enum shard_refusal refusal;
    const char *why, *help;
} refusals[] = {
    {SHARD_NOT_READY, "it leads since just now, and is not ready yet",
     "this takes some seconds; ask again"},
    {SHARD_LONELY, "fewer followers answer than ACK asks for",
     "start the servers that are missing, or ask for less: sennit keyspace alter --help"},
    {SHARD_FULL, "too many writes wait for a majority, or for a slow disk",
     "look at the disks and the network of its servers; writes go on by themselves"},
    {SHARD_NO_ROOM, "its disk has no room; writes are refused",
     "make room there: its log says whether the disk, a quota or a limit is used up; "
     "writes go on by themselves"},
    {SHARD_NO_MEMORY, "the memory bound is reached; writes are refused",
     "delete keys, or start the server with a larger --memory"},
    {SHARD_CLOCK_OFF, "its clock is off, and the latest write is kept",
     "set the clock of that machine; writes go on by themselves"},
    {SHARD_DAMAGED, "its log is damaged, and no other server can repair it",
     "sennit recover --help tells how to go on with what lies before the damage"},
};
enum { REFUSALS = sizeof refusals / sizeof refusals[0] };

const char *refusal_text(enum shard_refusal refusal)
{
    for (size_t i = 0; i < REFUSALS; i++)
        if (refusals[i].refusal == refusal) return refusals[i].why;
    return NULL;
}

const char *refusal_help(struct bytes text)
{
    for (size_t i = 0; i < REFUSALS; i++)
        if (bytes_equal(text, bytes_of_str(refusals[i].why))) return refusals[i].help;
    return "the log of that server tells more";
}
