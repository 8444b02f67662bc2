# Agreement on groups of keys without a leader.
core_sources += files('acceptor.c', 'message.c', 'paxos.c', 'proposer.c', 'survey.c')
