core_sources += files(
    'changed_keys.c',
    'commands.c',
    'deliver.c',
    'list.c',
    'match_queue.c',
    'monitor.c',
    'notify.c',
    'peer_messages.c',
    'pubsub.c',
    'channel_table.c',
    'sync.c',
    'tracking.c',
)
