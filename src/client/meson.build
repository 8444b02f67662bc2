core_sources += files(
    'client.c',
    'multi.c',
    'observe.c',
    'database.c',
    'session.c',
    'session_client.c',
    'session_tracking.c',
    'token.c',
    'unknown.c',
    'wait.c',
    'watch.c',
)
