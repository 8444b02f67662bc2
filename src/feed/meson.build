core_sources += files(
    'command.c',
    'feed.c',
    'id.c',
    'info.c',
    'job.c',
    'log.c',
    'multi.c',
    'outcome.c',
    'read.c',
    'reshard.c',
    'snapshot.c',
    'transaction.c',
)
