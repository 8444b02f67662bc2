core_sources += files(
    'clock.c',
    'clocks.c',
    'links.c',
    'moved.c',
    'peer.c',
    'relay.c',
    'vouch.c',
)
