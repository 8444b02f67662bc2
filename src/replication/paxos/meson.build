# The core of MODE paxos: leaderless consensus for each hash slot.
core_sources += files(
    'acceptor.c',
    'backlog.c',
    'disk_wait.c',
    'history.c',
    'in_doubt.c',
    'message.c',
    'paxos.c',
    'proposer.c',
    'survey.c',
    'round_robin.c',
    'witness.c',
)
