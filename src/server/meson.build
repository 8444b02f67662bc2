core_sources += files(
    'lost_disk.c',
    'recover.c',
    'server.c',
    'start.c',
)
