core_sources += files(
    'clock.c',
    'clocks.c',
    'idle_heartbeat.c',
    'links.c',
    'moved.c',
    'peer.c',
    'relay.c',
)
