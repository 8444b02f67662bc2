core_sources += files(
    'clock.c',
    'clocks.c',
    'connection.c',
    'handshake.c',
    'idle_heartbeat.c',
    'links.c',
    'membership.c',
    'moved.c',
    'peer.c',
    'receive.c',
    'relay.c',
    'send.c',
)
