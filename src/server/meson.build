core_sources += files(
    'lost_disk.c',
    'recover.c',
    'role_log.c',
    'server.c',
    'start.c',
)
