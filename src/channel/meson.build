core_sources += files(
    'channel.c',
    'commands.c',
    'feed.c',
    'monitor.c',
    'notify.c',
    'roster.c',
    'spread.c',
    'tracking.c',
)
