/* SPDX-License-Identifier: Apache-2.0 */
/* Texts for status output that explain why a shard refuses writes and what the operator
 * can do. */
#include "route/stats/report.h"

#define REFUSAL_OVER_LIMIT "the data size limit is reached, and no key can be evicted"

/* For each reason why a shard refuses writes, `why` explains the reason and `help` advises the
 * operator. `why` is part of the protocol between servers: a server's report on a replica carries
 * only this text, and the receiver looks the text up to find `help`. A new text therefore needs a
 * new feature level (protocol version). `legacy_why` is the older wording, which servers below
 * feature level 4 send and recognize. */
static const struct {
    enum shard_refusal refusal;
    const char *why, *legacy_why, *help;
} refusals[] = {
    {SHARD_NOT_READY, "the leader was just elected and is not ready yet",
     "it leads since just now, and is not ready yet", "wait a few seconds, then check again"},
    {SHARD_TOO_FEW_REPLICAS, "fewer followers are reachable than ACK requires",
     "fewer followers answer than ACK asks for",
     "start or add servers, or lower ACK: sennit keyspace alter --help"},
    {SHARD_BACKLOG_FULL, "too many writes are waiting for a majority or for a slow disk",
     "too many writes wait for a majority, or for a slow disk",
     "check the disks and the network of the shard's servers; writes resume "
     "automatically"},
    {SHARD_BACKLOG_FULL, REFUSAL_DISK_HUNG, REFUSAL_DISK_HUNG,
     "check the disk of that server; writes resume automatically"},
    {SHARD_BACKLOG_FULL, REFUSAL_QUORUM_FULL, REFUSAL_QUORUM_FULL,
     "free some space on the servers for which SHARD LIST shows a problem; writes resume "
     "automatically"},
    {SHARD_DISK_FULL, "its disk has no free space; writes are refused",
     "its disk has no room; writes are refused",
     "free some space on that server: its log shows whether the disk, its inodes, a quota or a "
     "limit is exhausted; writes resume automatically"},
    {SHARD_NO_MEMORY, "the memory limit is reached; writes are refused",
     "the memory bound is reached; writes are refused",
     "delete keys, or raise the limit: CONFIG SET maxmemory applies immediately, and a "
     "larger --memory keeps it after a restart"},
    {SHARD_OVER_LIMIT, REFUSAL_OVER_LIMIT, REFUSAL_OVER_LIMIT,
     "delete keys, or change MAXMEMORY or EVICT: sennit keyspace alter --help"},
    {SHARD_CLOCK_SKEWED, "its clock is off, and the keyspace uses last-writer-wins",
     "its clock is off, and the latest write is kept",
     "correct the clock of that machine; writes resume automatically"},
    {SHARD_LOG_CORRUPT, "its log is damaged, and no other server can repair it",
     "its log is damaged, and no other server can repair it",
     "sennit recover --help explains how to continue with the data before the corrupt "
     "entry"},
};
enum { N_REFUSALS = sizeof refusals / sizeof refusals[0] };

const char *refusal_text(enum shard_refusal refusal)
{
    for (size_t i = 0; i < N_REFUSALS; i++)
        if (refusals[i].refusal == refusal) return refusals[i].why;
    return NULL;
}

const char *refusal_report_text(enum shard_refusal refusal, uint32_t feature)
{
    for (size_t i = 0; feature < ERROR_TEXTS_FEATURE && i < N_REFUSALS; i++)
        if (refusals[i].refusal == refusal) return refusals[i].legacy_why;
    return refusal_text(refusal);
}

/* Returns the index of the refusal whose explanation is `text`, or N_REFUSALS if there is none. */
static size_t find_refusal_by_text(struct bytes text)
{
    size_t i = 0;

    while (i < N_REFUSALS && !bytes_equal(text, bytes_of_str(refusals[i].why)) &&
           !bytes_equal(text, bytes_of_str(refusals[i].legacy_why)))
        i++;
    return i;
}

const char *refusal_advice(struct bytes text)
{
    const size_t i = find_refusal_by_text(text);

    return i < N_REFUSALS ? refusals[i].help : "see the log of that server for details";
}

enum shard_refusal refusal_of_text(struct bytes text)
{
    const size_t i = find_refusal_by_text(text);

    return i < N_REFUSALS ? refusals[i].refusal : SHARD_ACCEPTED;
}
