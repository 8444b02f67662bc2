# The Raft core, which MODE raft and MODE primary use.
core_sources += files(
    'detached_log.c',
    'election.c',
    'postpone.c',
    'follower.c',
    'idle.c',
    'log.c',
    'membership.c',
    'memory_limits.c',
    'message.c',
    'quorum.c',
    'raft.c',
    'raft_health.c',
    'read.c',
    'replicate.c',
    'restore.c',
    'trust.c',
)
